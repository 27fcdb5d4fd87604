//! Detects that a node was started from an old disk snapshot, by comparing the disk with what peers remember
//! about it.

use sojourn_model::internal::is_older_than_retention;
use tokio::sync::watch;

use super::Maintenance;
use crate::engine::checkpoint::data_loss::{DataLoss, request_rebuild_of_snapshot};
use crate::engine::error::EngineError;
use crate::store::keys::{DiskRollbackMarker, Incarnation, MetaKey, StoreKey, StoreMetadataValue};
use crate::store::{Batch, Store, StoreError, Tree};

/// Counters that show how recent the data on a node's disk is. They never decrease, even after a power loss,
/// so a lower value reveals that the disk was restored from an old snapshot.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DiskHighWaterMark {
    /// The incarnation (restart counter) of the node's most recent startup on this disk.
    pub incarnation: u32,
    /// The number of the first log block that is not yet synced. All earlier blocks are synced.
    pub first_unsynced_block: u64,
}

/// The action that a node must take after it has started from an old disk snapshot. The variants are ordered
/// by severity.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum RollbackAction {
    /// Fetch the missing writes from peers, as after any other downtime.
    CatchUpFromPeers,
    /// The node must restart with a higher incarnation (restart counter). The restored disk made it reuse an
    /// old incarnation, so peers may reject its writes.
    RestartWithHigherIncarnation {
        /// The node's incarnation (restart counter) as its peers remember it. The next startup must use a
        /// higher one.
        incarnation_known_to_peers: u32,
    },
    /// Stop permanently. The snapshot is older than the tombstone retention period, so it could resurrect
    /// deleted keys whose tombstones the peers have already removed.
    StopNodePermanently,
}

/// Detects that the node was started from an old disk snapshot, and reports whether the node must then catch
/// up, restart or stop permanently.
pub(in crate::engine) struct DiskRollbackDetector {
    disk_high_water_mark_at_startup: DiskHighWaterMark,
    /// Whether the data on disk was so old at startup that peers may have deleted the tombstones written
    /// since.
    is_disk_past_tombstone_retention: bool,
    /// Whether peers may have collected sessions that expired after the disk's last write. The disk could have a
    /// Redis key from just before it got its TTL, so the node must replace its records with those of its peers.
    is_disk_past_lapse_retention: bool,
    required_action_sender: watch::Sender<Option<RollbackAction>>,
}

impl DiskRollbackDetector {
    pub(in crate::engine) fn new(
        disk_high_water_mark_at_startup: DiskHighWaterMark,
        last_used_ms: u64,
        now_ms: u64,
        rollback: Option<RollbackAction>,
    ) -> Self {
        Self {
            disk_high_water_mark_at_startup,
            is_disk_past_tombstone_retention: is_older_than_retention(last_used_ms, now_ms),
            is_disk_past_lapse_retention: DataLoss::OldSnapshot.withholds(last_used_ms, now_ms),
            required_action_sender: watch::Sender::new(rollback),
        }
    }
}

/// The error message for a disk snapshot that is too old to use, including the remedy.
const OUTDATED_SNAPSHOT_MESSAGE: &str = "it was restored from a snapshot that is older than the tombstone retention period, \
    so it could resurrect deleted keys; empty the data directory and run `sojourn node replace` with this \
    node's name";

/// Reads and clears the on-disk flag that marks the disk as restored from a snapshot. Fails if the flag marks
/// the snapshot as too old to use.
///
/// A node detects a restore by comparing its disk with what its peers remember. This works only once, because
/// the peers then remember the restored state. The flag preserves the result if the node has to restart.
pub(in crate::engine) fn take_rollback_marker(
    store: &dyn Store,
) -> Result<Option<RollbackAction>, StoreError> {
    let Some(DiskRollbackMarker { is_snapshot_too_old_to_use }) = DiskRollbackMarker::get(store)? else {
        return Ok(None);
    };
    if is_snapshot_too_old_to_use {
        return Err(outdated_snapshot_error());
    }
    let mut batch = Batch::default();
    batch.remove(Tree::Meta, MetaKey::DiskRollbackMarker.encode());
    store.apply(batch)?;
    Ok(Some(RollbackAction::CatchUpFromPeers))
}

fn outdated_snapshot_error() -> StoreError {
    StoreError::Unusable { detail: OUTDATED_SNAPSHOT_MESSAGE.into() }
}

impl Maintenance {
    /// Returns the current incarnation (restart counter) and how far the log is synced. Peers remember these
    /// values, so that a later restore of this disk from an old snapshot can be detected.
    #[must_use]
    pub fn disk_watermark(&self) -> DiskHighWaterMark {
        DiskHighWaterMark {
            incarnation: self.shared.incarnation,
            first_unsynced_block: self.shared.log.first_unsynced_block(),
        }
    }

    /// Checks whether this node was started from an old disk snapshot.
    ///
    /// `remembered` is this node's log position before the restart, as a peer last saw it. If the disk was
    /// behind that position at startup, [`Self::subscribe_disk_rollbacks`] reports a rollback.
    pub fn check_for_disk_rollback(&self, remembered: DiskHighWaterMark) {
        let detector = &self.shared.rollback_detector;
        if remembered.incarnation <= detector.disk_high_water_mark_at_startup.incarnation
            && remembered.first_unsynced_block
                <= detector.disk_high_water_mark_at_startup.first_unsynced_block
        {
            return;
        }
        let detected = Some(if detector.is_disk_past_tombstone_retention {
            RollbackAction::StopNodePermanently
        } else if remembered.incarnation >= self.shared.incarnation || detector.is_disk_past_lapse_retention {
            RollbackAction::RestartWithHigherIncarnation {
                incarnation_known_to_peers: remembered.incarnation.max(self.shared.incarnation),
            }
        } else {
            RollbackAction::CatchUpFromPeers
        });
        // Peers can remember different marks. Keep the most severe action, and notify subscribers only when
        // it escalates.
        detector
            .required_action_sender
            .send_if_modified(|known| std::mem::replace(known, detected.max(*known)) < detected);
    }

    /// Subscribes to rollback detection. The value is `Some` once this node is known to have started from an
    /// old disk snapshot.
    #[must_use]
    pub fn subscribe_disk_rollbacks(&self) -> watch::Receiver<Option<RollbackAction>> {
        self.shared.rollback_detector.required_action_sender.subscribe()
    }

    /// Saves a marker that tells the next startup that this node's disk was restored from an old snapshot.
    /// Does nothing if catching up from peers is enough to recover.
    ///
    /// # Errors
    /// Fails if the disk fails. Always fails for [`RollbackAction::StopNodePermanently`], with the same error
    /// that every later startup will report.
    pub async fn record_start_from_old_snapshot(&self, rollback: RollbackAction) -> Result<(), EngineError> {
        let mut batch = Batch::default();
        match rollback {
            RollbackAction::CatchUpFromPeers => return Ok(()),
            RollbackAction::RestartWithHigherIncarnation { incarnation_known_to_peers } => {
                Incarnation(incarnation_known_to_peers).put(&mut batch);
                if self.shared.rollback_detector.is_disk_past_lapse_retention {
                    request_rebuild_of_snapshot(&mut batch);
                }
            }
            RollbackAction::StopNodePermanently => {}
        }
        let is_snapshot_too_old_to_use = rollback == RollbackAction::StopNodePermanently;
        DiskRollbackMarker { is_snapshot_too_old_to_use }.put(&mut batch);
        let stored = self.shared.run_store_operation(move |shared| {
            shared.store.apply(batch)?;
            shared.store.sync()?;
            if is_snapshot_too_old_to_use { Err(outdated_snapshot_error()) } else { Ok(()) }
        });
        stored.await
    }
}
