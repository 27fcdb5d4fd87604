//! Detects a start from an old snapshot of the disk, by comparing the disk with what peers remember of it.

use tokio::sync::watch;

use crate::engine::Engine;
use crate::engine::error::EngineError;
use crate::store::keys::{Incarnation, MetaKey, MetaValue, RestoredSnapshot, StoreKey};
use crate::store::{Batch, Store, StoreError, Tree};

/// How far a disk has come. Both numbers survive a power loss, so they go back only if the disk does.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DiskMark {
    /// Of the latest start.
    pub incarnation: u32,
    /// All log blocks below this one are synced.
    pub synced_block: u64,
}

/// What a node that has started from an old snapshot must do.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Rollback {
    /// Catch up from its peers, as after any absence.
    CatchUp,
    /// Start again: a lost start had this incarnation or a higher one, so peers may have retired it.
    Restart {
        /// The next start must get a higher one.
        known_incarnation: u32,
    },
    /// Stop for good: the snapshot may hold keys whose tombstones the peers have already removed.
    Outdated,
}

/// The disk as this start found it.
pub(in crate::engine) struct Opened {
    mark: DiskMark,
    is_outdated: bool,
    rollback: watch::Sender<Option<Rollback>>,
}

impl Opened {
    pub(super) fn new(mark: DiskMark, is_outdated: bool, rollback: Option<Rollback>) -> Self {
        Self { mark, is_outdated, rollback: watch::Sender::new(rollback) }
    }
}

/// The remedy for [`Rollback::Outdated`].
const OUTDATED: &str = "it was restored from a snapshot that is older than the tombstone retention period, \
    so it could resurrect deleted keys; empty the data directory and run `sojourn node replace` with this \
    node's name";

/// What the previous start has left to do about a rollback. Peers know that start, so they report nothing any more.
pub(super) fn take_stored_rollback(store: &dyn Store) -> Result<Option<Rollback>, StoreError> {
    let Some(RestoredSnapshot { is_outdated }) = RestoredSnapshot::get(store)? else { return Ok(None) };
    if is_outdated {
        return Err(outdated());
    }
    let mut batch = Batch::default();
    batch.remove(Tree::Meta, MetaKey::RestoredSnapshot.encode());
    store.apply(batch)?;
    Ok(Some(Rollback::CatchUp))
}

fn outdated() -> StoreError {
    StoreError::Unusable { detail: OUTDATED.into() }
}

impl Engine {
    /// How far the disk has come now.
    #[must_use]
    pub fn disk_mark(&self) -> DiskMark {
        DiskMark { incarnation: self.shared.incarnation, synced_block: self.shared.log.synced_below() }
    }

    /// A peer remembers this of earlier starts. If the disk lacked any of it, [`Self::rollbacks`] reports that.
    pub fn compare_with_remembered(&self, remembered: DiskMark) {
        let opened = &self.shared.opened;
        if remembered.incarnation <= opened.mark.incarnation
            && remembered.synced_block <= opened.mark.synced_block
        {
            return;
        }
        let found = Some(if opened.is_outdated {
            Rollback::Outdated
        } else if remembered.incarnation >= self.shared.incarnation {
            Rollback::Restart { known_incarnation: remembered.incarnation }
        } else {
            Rollback::CatchUp
        });
        opened.rollback.send_if_modified(|known| std::mem::replace(known, found.max(*known)) < found);
    }

    /// Reports whether this node has started from an old snapshot.
    #[must_use]
    pub fn rollbacks(&self) -> watch::Receiver<Option<Rollback>> {
        self.shared.opened.rollback.subscribe()
    }

    /// Stores what the next start must know of a rollback.
    ///
    /// # Errors
    /// The disk fails. After [`Rollback::Outdated`], the error with which each later start fails too.
    pub async fn store_rollback(&self, rollback: Rollback) -> Result<(), EngineError> {
        let mut batch = Batch::default();
        match rollback {
            Rollback::CatchUp => return Ok(()),
            Rollback::Restart { known_incarnation } => Incarnation(known_incarnation).put(&mut batch),
            Rollback::Outdated => {}
        }
        let is_outdated = rollback == Rollback::Outdated;
        RestoredSnapshot { is_outdated }.put(&mut batch);
        let stored = self.shared.on_disk(move |shared| {
            shared.store.apply(batch)?;
            shared.store.sync()?;
            if is_outdated { Err(outdated()) } else { Ok(()) }
        });
        stored.await
    }
}
