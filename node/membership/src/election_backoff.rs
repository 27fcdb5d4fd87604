//! Adds a random delay between election attempts, to prevent repeated split votes.
//!
//! openraft picks its election timeout once per process and checks the clock only once per tick, so two nodes
//! could keep becoming candidates at the same time. This task pauses for a random time after each candidacy,
//! as the Raft paper recommends. During the pause the node still votes, but does not start an election.

use std::sync::Arc;
use std::time::Duration;

use sojourn_base::env::Rng;

use super::core::MembershipCore;

/// Prevents repeated split votes: each time this node becomes a Raft candidate, waits for a random time
/// before the node may start another election. Runs until the node shuts down.
pub(super) async fn run_election_backoff(core: Arc<MembershipCore>) {
    let mut metrics = core.raft.metrics();
    let mut last_candidate_term = 0;
    loop {
        let candidacy =
            metrics.wait_for(|now| now.state.is_candidate() && now.current_term > last_candidate_term).await;
        match candidacy.map(|now| now.current_term) {
            Ok(term) => last_candidate_term = term,
            Err(_) => return,
        }
        let pause_ms = core.env.rng.with(|rng| rng.random_range(0..=core.config.election_timeout_ms_max));
        core.raft.runtime_config().elect(false);
        tokio::time::sleep(Duration::from_millis(pause_ms)).await;
        // Do not enable elections for a node that must still abstain after a restore.
        core.raft.runtime_config().elect(!core.is_abstaining_from_elections());
    }
}
