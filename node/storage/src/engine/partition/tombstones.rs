//! Keeps cold tombstones out of memory.
//!
//! A tombstone is the record of a session that was revoked or has lapsed. It is kept for up to 90 days but is
//! rarely read, so it is evicted as soon as a checkpoint has stored it. If a request loads it again, the sweep
//! evicts it once it is no longer used.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use sojourn_model::session::{Key, SessionView};

use super::PartitionState;

/// What a partition must remember about a tombstone after evicting it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::engine) struct Tombstone {
    /// When the session expired, in milliseconds since the Unix epoch, or 0 if it was revoked.
    expired_at_ms: u64,
}

impl Tombstone {
    /// Returns `None` if the session has not ended, or if this replica lacks the writes that determine when it
    /// expired.
    pub(in crate::engine) fn from_record(view: &SessionView<'_>) -> Option<Self> {
        if view.revocation().is_some() {
            return Some(Self { expired_at_ms: 0 });
        }
        (view.has_ended() && view.has_full_session_state())
            .then(|| Self { expired_at_ms: view.expires_at_ms() })
    }
}

/// A summary of the tombstones that are only on disk. It lets a scan for live sessions skip the disk.
#[derive(Debug, Default)]
pub(super) struct EvictedTombstones {
    /// A lower bound for the number of tombstones that are only on disk. It omits those from before the last
    /// restart. That is safe, because a count that is too low only makes scans read the disk.
    count: u64,
    /// No counted tombstone expired after this time, in milliseconds since the Unix epoch.
    latest_expiry_ms: u64,
}

impl EvictedTombstones {
    pub(super) fn count(&self) -> u64 {
        self.count
    }

    /// Counts a tombstone that leaves the cache. It was passed to `on_loaded` or `on_stored` before.
    pub(super) fn on_evicted(&mut self) {
        self.count += 1;
    }

    pub(super) fn on_loaded(&mut self, tombstone: Tombstone) {
        self.count = self.count.saturating_sub(1);
        self.on_stored(tombstone);
    }

    fn on_stored(&mut self, tombstone: Tombstone) {
        self.latest_expiry_ms = self.latest_expiry_ms.max(tombstone.expired_at_ms);
    }
}

impl PartitionState {
    /// Evicts the tombstones that a checkpoint has just written, except for those that have changed again.
    pub(in crate::engine) fn evict_stored_tombstones(&mut self, tombstones: Vec<(Key, Tombstone)>) {
        for (key, tombstone) in tombstones {
            let Some(slot) = self.cache_slots.get_mut(&key).filter(|slot| !slot.is_pinned) else { continue };
            slot.is_tombstone = true;
            self.evicted_tombstones.on_stored(tombstone);
            self.evict_cached_record(&key);
        }
    }

    /// Evicts a tombstone that a request has loaded from disk, unless it was used since the previous call.
    pub(in crate::engine) fn evict_tombstone_if_unused(&mut self, key: &Key) {
        let Some(slot) = self.cache_slots.get_mut(key).filter(|slot| slot.is_tombstone) else { return };
        if !std::mem::take(&mut slot.is_recently_used) {
            self.evict_cached_record(key);
        }
    }

    /// Returns whether every record that is only on disk was revoked, or expired no later than `expired_by_ms`.
    pub(in crate::engine) fn has_only_tombstones_on_disk(&self, expired_by_ms: u64) -> bool {
        self.digest.records <= self.cached_record_count + self.evicted_tombstones.count
            && self.evicted_tombstones.latest_expiry_ms <= expired_by_ms
    }
}
