//! Scans partitions to delete records that have expired on every node, and to find idle sessions for the
//! `idle` module.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use sojourn_model::session::{Key, Partition, SessionView};

use crate::engine::error::EngineError;
use crate::engine::partition::deltas::Changed;
use crate::engine::partition::{Lookup, PartitionState};
use crate::engine::population::{Counts, Tally, add};
use crate::engine::shared::{Cell, Shared};

/// The action that the sweep takes for a record.
enum Verdict {
    Keep,
    /// The session has passed its idle deadline here, so ask whether another replica knows of a later touch.
    Idle,
    /// Delete the record, because its retention period has ended on every node.
    Remove,
}

/// The number of records that the sweep reads per page.
const PAGE_ITEMS: usize = 256;

impl Shared {
    /// Scans a partition once, deleting expired records and reporting idle sessions. Also recounts the
    /// namespace usage and rebuilds the stored key filter.
    ///
    /// Deadlines are compared with `began_ms`, the scheduled start of this sweep. That time is the same on
    /// all replicas, so they all delete the same records.
    pub(in crate::engine) async fn sweep(
        self: &Arc<Self>,
        partition: Partition,
        began_ms: u64,
    ) -> Result<(), EngineError> {
        let Some(cell) = self.cell(partition) else { return Ok(()) };
        let (mut after, mut live) = (None, Counts::new());
        self.with(cell, PartitionState::begin_key_count);
        loop {
            let page = self.scan(partition, after, PAGE_ITEMS).await?;
            self.with(cell, |state| state.count_keys(&page));
            let Some(now_ms) = self.removal_wall_ms() else { return Ok(()) };
            let now_ms = now_ms.min(began_ms);
            for (key, state) in &page {
                let Ok(view) = SessionView::open(state, &self.decode) else { continue };
                match self.judge(&view, now_ms) {
                    Verdict::Remove => self.remove(cell, *key, now_ms).await?,
                    Verdict::Idle => self.idle_keys.push(*key),
                    Verdict::Keep if view.has_ended() => {}
                    Verdict::Keep => {
                        let one = Tally { sessions: 1, bytes: state.len() as u64 };
                        add(&mut live, view.namespace(), one);
                    }
                }
            }
            match page.last().filter(|_| page.len() == PAGE_ITEMS) {
                Some((key, _)) => after = Some(*key),
                None => break,
            }
        }
        self.with(cell, PartitionState::end_key_count);
        // Skip the last partition. It is the global partition, which stores principals and policies instead
        // of sessions.
        if usize::from(partition.0) + 1 < self.cells.len() {
            self.population.lock().counted(partition, live);
        }
        Ok(())
    }

    fn judge(&self, view: &SessionView<'_>, now_ms: u64) -> Verdict {
        let is_revoked_and_swept =
            sojourn_model::injected_bug!(RevokedIsSweptAtOnce) && view.revocation().is_some();
        if self.is_past(view.head().retained_until_ms(), now_ms) || is_revoked_and_swept {
            Verdict::Remove
        } else if view.is_complete() && !view.has_ended() && self.is_past(view.expires_at_ms(), now_ms) {
            Verdict::Idle
        } else {
            Verdict::Keep
        }
    }

    fn is_unended(&self, state: &Bytes) -> bool {
        SessionView::open(state, &self.decode).is_ok_and(|view| !view.has_ended())
    }

    /// Returns the session's expiry time in milliseconds since the Unix epoch, or `None` if it was revoked.
    fn expired_ms(&self, state: &Bytes) -> Option<u64> {
        let view = SessionView::open(state, &self.decode).ok()?;
        view.revocation().is_none().then(|| view.expires_at_ms())
    }

    fn is_to_remove(&self, state: &Bytes, now_ms: u64) -> bool {
        SessionView::open(state, &self.decode)
            .is_ok_and(|view| matches!(self.judge(&view, now_ms), Verdict::Remove))
    }

    /// Deletes an expired record. Checks the deadline again under the lock, because a touch of an open-ended
    /// session may have arrived since the scan.
    async fn remove(self: &Arc<Self>, cell: &Cell, key: Key, now_ms: u64) -> Result<(), EngineError> {
        self.wait_for_room().await?;
        let mut loaded = None;
        loop {
            let remove = |partition: &mut PartitionState| match partition.look_up(&key, loaded.as_ref()) {
                Lookup::Cold { evictions } => Some(evictions),
                Lookup::Absent | Lookup::Quarantined => None,
                Lookup::Held(held) if !self.is_to_remove(&held, now_ms) => None,
                Lookup::Held(held) => {
                    partition.replace(key, Some(&held), None, false, Changed::More);
                    let expired_sessions = &self.counters.expired_sessions;
                    expired_sessions.fetch_add(u64::from(self.is_unended(&held)), Ordering::Relaxed);
                    if let Some(expired_ms) = self.expired_ms(&held) {
                        // A lapsed session has already lost its content, so prefer the cached state from
                        // before the lapse.
                        let before = self.ended_cache.get(&key).unwrap_or(held);
                        self.ended_cache.remember(key, before, Some(expired_ms));
                    }
                    None
                }
            };
            match self.with(cell, remove) {
                Some(evictions) => loaded = Some(self.load(key, evictions).await?),
                None => return Ok(()),
            }
        }
    }
}
