//! Keeps a node that was restored from an old disk snapshot out of Raft elections until it has caught up.
//!
//! Such a node has lost log entries that it once acknowledged. If it voted, it could help to elect a leader
//! that lacks a committed change.

use std::time::Duration;

use super::MembershipHandle;
use super::core::MembershipCore;
use super::raft_types::LogId;

/// The longest time that a node stays out of Raft elections after it was restored from an old disk snapshot.
/// Without a limit, a cluster in which most voters were restored could never elect a leader, and the nodes
/// need a leader to catch up.
const ELECTION_ABSTENTION_DURATION_MAX: Duration = Duration::from_secs(60);

impl MembershipHandle {
    /// Keeps this node out of Raft elections until its log has all committed entries, or for at most one
    /// minute. A node that was restored from an old disk snapshot needs this, because its vote could elect a
    /// leader that lacks a committed change.
    pub fn avoid_elections_until_caught_up(&self) {
        let core = &self.membership_core;
        *core.abstain_from_elections_until.lock() =
            core.env.clock.monotonic() + ELECTION_ABSTENTION_DURATION_MAX;
        core.raft.runtime_config().elect(false);
        let core = core.clone();
        self.spawn_background_task("membership abstention", async move {
            tokio::time::sleep(ELECTION_ABSTENTION_DURATION_MAX).await;
            core.raft.runtime_config().elect(true);
        });
    }
}

impl MembershipCore {
    pub(super) fn is_abstaining_from_elections(&self) -> bool {
        self.env.clock.monotonic() < *self.abstain_from_elections_until.lock()
    }

    /// Lets this node take part in Raft elections again if it has applied the log up to `committed`, which is
    /// the leader's commit index.
    pub(super) fn resume_elections_if_caught_up(&self, committed: Option<LogId>) {
        if self.is_abstaining_from_elections()
            && committed.is_some()
            && self.raft.metrics().borrow().last_applied >= committed
        {
            *self.abstain_from_elections_until.lock() = Duration::ZERO;
            self.raft.runtime_config().elect(true);
        }
    }
}
