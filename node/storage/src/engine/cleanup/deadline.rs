//! Decides when a session has expired on every node, so that its record can be deleted.
//!
//! If one replica deleted a record while another still served the session, the next merge would bring the
//! record back.

use std::sync::atomic::Ordering;

use bytes::Bytes;
use sojourn_model::internal::vacancy::{MARKER_RETENTION_MS, vacant_until_ms};
use sojourn_model::session::{Key, Session, SessionView};

use crate::engine::maintenance::Maintenance;
use crate::engine::shared::EngineShared;

impl Maintenance {
    /// Allows collecting the records of Redis keys and open-ended sessions only until the wall clock
    /// reaches `until_ms`. Replication extends this while all replicas keep up. Without replication, there is no limit.
    pub fn allow_tombstone_collection_until(&self, until_ms: u64) {
        self.shared.tombstone_collection_until_ms.store(until_ms, Ordering::Relaxed);
    }

    /// Returns whether all replicas have recently had each other's writes.
    #[must_use]
    pub fn may_collect_tombstones(&self, now_ms: u64) -> bool {
        self.shared.may_collect_tombstones(now_ms)
    }

    /// Records that this node has tombstones for the sessions of all logouts whose records expire before
    /// `until_ms`. Any later record of the global partition is kept past its expiry.
    pub fn mark_logouts_applied_until(&self, until_ms: u64) {
        self.shared.logouts_applied_until_ms.store(until_ms, Ordering::Relaxed);
    }

    /// Records that all nodes have written the tombstones for the Redis logouts before `until_ms`, so that
    /// their markers may be collected.
    pub fn mark_renamed_keys_ended_until(&self, until_ms: u64) {
        self.shared.renamed_keys_ended_until_ms.store(until_ms, Ordering::Relaxed);
    }

    /// Returns whether a logout that has expired at `now_ms` may still have to end a session.
    #[must_use]
    pub fn keeps_expired_logouts(&self, now_ms: u64) -> bool {
        !self.shared.has_applied_logouts_until(now_ms)
    }
}

impl EngineShared {
    /// Returns whether the session's record can be deleted, because its retention period has ended on every
    /// node's clock. Deletion is irreversible, so this returns `false` until this node's clock has been
    /// verified against its peers' clocks, and while an absent replica may still have a live copy.
    pub(in crate::engine) fn can_delete_record(&self, key: Key, session: &Session, now_ms: u64) -> bool {
        self.has_deadline_passed_on_all_nodes(session.retained_until_ms(), now_ms)
            && self.wall_ms_if_safe_for_deletion().is_some()
            && (!session.needs_all_replicas_for_collection() || self.may_collect_tombstones(now_ms))
            && (!key.is_global() || self.has_applied_logouts_until(session.retained_until_ms()))
    }

    /// Returns whether a record is an empty session list or a Redis logout's marker, and is no longer needed.
    pub(in crate::engine) fn can_delete_vacant_record(
        &self,
        key: Key,
        view: &SessionView<'_>,
        now_ms: u64,
    ) -> bool {
        // A marker cannot be told from a list whose entries were erased, so both wait for the scans.
        let has_no_effect = || {
            view.last_seen_ms() < self.renamed_keys_ended_until_ms.load(Ordering::Relaxed)
                || sojourn_model::injected_bug!(MarkerGoesBeforeScan)
        };
        self.is_old_enough_to_be_vacant(key, view.last_seen_ms(), now_ms)
            && self.wall_ms_if_safe_for_deletion().is_some()
            && self.may_collect_tombstones(now_ms)
            && (key.is_list_shard() || has_no_effect())
            && vacant_until_ms(key, view).is_some_and(|ms| self.has_deadline_passed_on_all_nodes(ms, now_ms))
    }

    /// Like [`Self::can_delete_vacant_record`], for a state that has arrived from a peer.
    pub(in crate::engine) fn can_discard_vacant_state(&self, key: Key, state: &Session, now_ms: u64) -> bool {
        state.body().is_some_and(|body| self.is_old_enough_to_be_vacant(key, body.last_seen_ms, now_ms))
            && state.complete
            && SessionView::open(&state.encode(), &self.decode_limits)
                .is_ok_and(|view| self.can_delete_vacant_record(key, &view, now_ms))
    }

    /// Rules out most records without counting their entries.
    fn is_old_enough_to_be_vacant(&self, key: Key, last_seen_ms: u64, now_ms: u64) -> bool {
        !key.is_session()
            && self.has_deadline_passed_on_all_nodes(last_seen_ms.saturating_add(MARKER_RETENTION_MS), now_ms)
    }

    pub(in crate::engine) fn is_vacant(&self, key: Key, record: &Bytes) -> bool {
        !key.is_session()
            && SessionView::open(record, &self.decode_limits)
                .is_ok_and(|view| vacant_until_ms(key, &view).is_some())
    }

    /// Returns whether a record should be kept only on disk. Logouts and policies are not, because requests for
    /// other sessions read them.
    pub(in crate::engine) fn is_rarely_read(&self, key: Key, record: &Bytes) -> bool {
        key.is_session() && SessionView::open(record, &self.decode_limits).is_ok_and(|view| view.has_ended())
            || self.is_vacant(key, record)
    }

    fn may_collect_tombstones(&self, now_ms: u64) -> bool {
        now_ms < self.tombstone_collection_until_ms.load(Ordering::Relaxed)
    }

    fn has_applied_logouts_until(&self, expiry_ms: u64) -> bool {
        let has_no_peers = self.tombstone_collection_until_ms.load(Ordering::Relaxed) == u64::MAX;
        has_no_peers || expiry_ms < self.logouts_applied_until_ms.load(Ordering::Relaxed)
    }

    /// Returns whether `deadline_ms` has passed on every node's clock, allowing for the maximum clock offset
    /// and a safety margin.
    pub(super) fn has_deadline_passed_on_all_nodes(&self, deadline_ms: u64, now_ms: u64) -> bool {
        if sojourn_model::injected_bug!(RemovalHasNoMargin) {
            return now_ms > deadline_ms;
        }
        let margin_ms = self.config.removal_margin_ms.saturating_add(self.config.clock_spread_max_ms());
        now_ms > deadline_ms.saturating_add(margin_ms)
    }
}
