//! Decides when a session has expired on every node, so that its record can be deleted.
//!
//! If one replica deleted a record while another still served the session, the next merge would bring the
//! record back.

use std::sync::atomic::Ordering;

use sojourn_model::session::{Key, Session};

use crate::engine::Engine;
use crate::engine::shared::EngineShared;

impl Engine {
    /// Unstable. Allows collecting the records of Redis keys and open-ended sessions only until the wall clock
    /// reaches `until_ms`. Replication extends this while all replicas keep up. Without replication, there is no limit.
    #[doc(hidden)]
    pub fn allow_tombstone_collection_until(&self, until_ms: u64) {
        self.shared.tombstone_collection_until_ms.store(until_ms, Ordering::Relaxed);
    }

    /// Unstable. Returns whether all replicas have recently had each other's writes.
    #[doc(hidden)]
    #[must_use]
    pub fn may_collect_tombstones(&self, now_ms: u64) -> bool {
        self.shared.may_collect_tombstones(now_ms)
    }

    /// Unstable. Records that this node has tombstones for the sessions of all logouts whose records expire before
    /// `until_ms`. Any later record of the global partition is kept past its expiry.
    #[doc(hidden)]
    pub fn mark_logouts_applied_until(&self, until_ms: u64) {
        self.shared.logouts_applied_until_ms.store(until_ms, Ordering::Relaxed);
    }

    /// Unstable. Returns whether a logout that has expired at `now_ms` may still have to end a session.
    #[doc(hidden)]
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
            && (!session.may_be_outlived_by_stale_copy() || self.may_collect_tombstones(now_ms))
            && (!self.is_global(key) || self.has_applied_logouts_until(session.retained_until_ms()))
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
