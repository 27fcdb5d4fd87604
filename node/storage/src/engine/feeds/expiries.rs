//! Tracks which expiries the change feed can no longer report, because their records are gone.
//!
//! After a transfer, a rebuild or an upgrade from data format 11 or earlier, the node does not know what was
//! deleted. It then assumes everything that had expired more than `engine.removal_margin_ms` earlier.

use bytes::Bytes;
use sojourn_model::session::{Key, Partition, Session, SessionView};

use super::Feeds;
use crate::engine::partition::PartitionState;
use crate::engine::partition::vectors::ReceivedDots;
use crate::engine::shared::EngineShared;

impl Feeds {
    /// Returns the time after which `recently_expired_sessions` lists every expired session, in milliseconds
    /// since the Unix epoch. Sessions that expired at or before that time may be missing.
    #[must_use]
    pub fn expirations_known_since_ms(&self) -> u64 {
        let shared = &self.shared;
        shared.config.partitions().map(|it| shared.expiries_forgotten_until_ms(it, None)).max().unwrap_or(0)
    }

    /// Returns an upper bound on the expiry times of the unrevoked sessions that are neither stored nor in
    /// [`Self::recently_expired_sessions`], or 0 if there are none. Call this after reading those two sources.
    #[must_use]
    pub fn expiries_forgotten_until_ms(&self, partition: Partition, namespace: &str) -> u64 {
        self.shared.expiries_forgotten_until_ms(partition, Some(namespace))
    }
}

impl EngineShared {
    fn expiries_forgotten_until_ms(&self, partition: Partition, namespace: Option<&str>) -> u64 {
        let Some(cell) = self.partition_cell(partition) else { return 0 };
        let mut state = cell.state.lock();
        self.bound_unknown_expiries(&mut state);
        let deleted = &state.deleted_expiries;
        let unknown_ms =
            if deleted.has_unknown { self.latest_deletable_expiry_ms(self.env.clock.wall_ms()) } else { 0 };
        let evicted_ms = self.ended_session_cache.latest_evicted_expiry_ms(partition, namespace);
        deleted.never_cached.get(namespace).max(evicted_ms).max(unknown_ms)
    }

    /// A node also waits for the maximum clock skew before it deletes a record, so this applies to peers too.
    fn latest_deletable_expiry_ms(&self, now_ms: u64) -> u64 {
        now_ms.saturating_sub(self.config.removal_margin_ms)
    }

    pub(in crate::engine) fn bound_unknown_expiries(&self, state: &mut PartitionState) {
        if state.deleted_expiries.has_unknown
            && let Some(now_ms) = self.wall_ms_if_safe_for_deletion()
        {
            state.deleted_expiries.has_unknown = false;
            state.deleted_expiries.add_uncached(None, self.latest_deletable_expiry_ms(now_ms));
            state.mark_metadata_changed();
        }
    }

    /// Records that a peer may have deleted records whose expiry times this node does not know.
    pub(in crate::engine) fn record_unknown_deletions(&self, state: &mut PartitionState) {
        state.deleted_expiries.has_unknown = true;
        state.mark_metadata_changed();
        self.bound_unknown_expiries(state);
    }

    /// Runs `adopt`, which may count writes as received because a peer's records contain them. The peer may have
    /// deleted some of those records.
    pub(in crate::engine) fn adopt_writes_without_entries<T>(
        &self,
        state: &mut PartitionState,
        adopt: impl FnOnce(&mut ReceivedDots) -> T,
    ) -> T {
        let count = |dots: &ReceivedDots| -> u128 {
            dots.gap_free_version_vector().dots.values().copied().map(u128::from).sum()
        };
        let count_before = count(&state.received_dots);
        let result = adopt(&mut state.received_dots);
        if count(&state.received_dots) != count_before {
            self.record_unknown_deletions(state);
        }
        result
    }

    /// Records that a replicated state or fragment has arrived too late to be stored.
    pub(in crate::engine) fn record_discarded_state(
        &self,
        state: &mut PartitionState,
        key: Key,
        session: &Session,
    ) {
        if session.body().is_none() || self.ended_session_cache.has_expiry(&key) {
            return;
        }
        // A fragment may lack the last touch.
        let expired_at_ms =
            if session.complete { session.expires_at_ms() } else { session.birth.absolute_deadline_ms };
        state.deleted_expiries.add_uncached(Some(&session.birth.namespace), expired_at_ms);
        state.mark_metadata_changed();
    }

    /// Records that the sweep has deleted `record`.
    pub(in crate::engine) fn record_deletion(&self, state: &mut PartitionState, key: Key, record: &Bytes) {
        let view = SessionView::open(record, &self.decode_limits).ok();
        let Some(view) = view.filter(|view| view.revocation().is_none()) else { return };
        let expired_at_ms =
            if view.has_full_session_state() { view.expires_at_ms() } else { view.absolute_deadline_ms() };
        state.deleted_expiries.all.add(Some(view.namespace()), expired_at_ms);
        // A lapsed session has lost its content, so prefer the cached state from before the lapse.
        if !(view.has_ended() && self.ended_session_cache.try_mark_expired(&key, expired_at_ms)) {
            self.ended_session_cache.insert(key, record.clone(), Some(expired_at_ms));
        }
    }
}
