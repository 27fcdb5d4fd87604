//! A node that has started from an old snapshot has forgotten log entries that it acknowledged. If it took part in an
//! election, it could help to elect a leader that lacks a committed change. So it abstains until it has caught up.

use std::time::Duration;

use super::Members;
use super::core::Core;
use super::raft_types::LogId;

/// Without a leader nobody can update the node. If most voters were restored, they must elect one from what they have.
const ABSTENTION_MAX: Duration = Duration::from_secs(60);

impl Members {
    /// Keeps this node out of elections until its Raft log has all committed entries, for a minute at most.
    pub fn abstain_until_caught_up(&self) {
        let core = &self.core;
        *core.abstains_until.lock() = core.env.clock.monotonic() + ABSTENTION_MAX;
        core.raft.runtime_config().elect(false);
        let core = core.clone();
        self.spawn("membership abstention", async move {
            tokio::time::sleep(ABSTENTION_MAX).await;
            core.raft.runtime_config().elect(true);
        });
    }
}

impl Core {
    pub(super) fn is_abstaining(&self) -> bool {
        self.env.clock.monotonic() < *self.abstains_until.lock()
    }

    /// A leader has reported its commit index.
    pub(super) fn review_abstention(&self, committed: Option<LogId>) {
        if self.is_abstaining()
            && committed.is_some()
            && self.raft.metrics().borrow().last_applied >= committed
        {
            *self.abstains_until.lock() = Duration::ZERO;
            self.raft.runtime_config().elect(true);
        }
    }
}
