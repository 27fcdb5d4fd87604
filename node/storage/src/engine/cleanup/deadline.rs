//! Decides when a session has expired on every node, so that its record can be deleted.
//!
//! If one replica deleted a record while another still served the session, the next merge would bring the
//! record back.

use sojourn_model::session::Session;

use crate::engine::shared::EngineShared;

impl EngineShared {
    /// Returns whether the session's record can be deleted, because its retention period has ended on every
    /// node's clock. Deletion is irreversible, so this returns `false` until this node's clock has been
    /// verified against its peers' clocks.
    pub(in crate::engine) fn can_delete_record(&self, session: &Session, now_ms: u64) -> bool {
        self.has_deadline_passed_on_all_nodes(session.retained_until_ms(), now_ms)
            && self.wall_ms_if_safe_for_deletion().is_some()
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
