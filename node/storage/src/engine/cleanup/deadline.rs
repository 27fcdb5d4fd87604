//! When a session is over on every node, so that its record can be removed.
//!
//! A record that one replica removes while another still serves the session would come back with
//! the next merge.

use sojourn_model::session::Session;

use crate::engine::shared::Shared;

impl Shared {
    /// True if a session is past its retention on all nodes, so that its record can be
    /// removed. Never true while no peer has confirmed this node's clock.
    pub(in crate::engine) fn is_removable(&self, session: &Session, now_ms: u64) -> bool {
        self.is_past(session.retained_until_ms(), now_ms) && self.removal_wall_ms().is_some()
    }

    /// True if a deadline has passed by the clocks of all nodes: by more than they can differ.
    pub(super) fn is_past(&self, deadline_ms: u64, now_ms: u64) -> bool {
        if sojourn_model::injected_bug!(RemovalHasNoMargin) {
            return now_ms > deadline_ms;
        }
        let margin_ms = self.config.removal_margin_ms.saturating_add(self.config.clock_offset_max_ms);
        now_ms > deadline_ms.saturating_add(margin_ms)
    }
}
