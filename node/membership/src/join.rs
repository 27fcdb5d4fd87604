//! Joins a cluster by sending join requests to seed nodes.

use std::time::Duration;

use sojourn_base::env::Environment;
use sojourn_model::session::ReplicaId;

use super::core::Backoff;
use super::peers::{Peers, is_passing};
use super::{Candidate, ClusterState, MembershipConfig, MembershipError};

/// Tries the seeds repeatedly until one admits this node, one rejects it permanently, or `join_timeout_ms`
/// expires. Returns the assigned replica ID and the seed's cluster state.
pub(super) async fn join(
    seeds: &[String],
    candidate: &Candidate,
    peers: &Peers,
    config: &MembershipConfig,
    env: &Environment,
) -> Result<(ReplicaId, ClusterState), MembershipError> {
    if seeds.is_empty() {
        return Err(MembershipError::NoCluster);
    }
    let deadline = env.clock.monotonic() + Duration::from_millis(config.join_timeout_ms);
    let mut pause = Backoff::new(config);
    loop {
        let mut unreachable = Vec::new();
        let error = match ask_in_turn(seeds, candidate, peers, |seed| unreachable.push(seed)).await {
            Err(error) if is_passing(&error) => error,
            settled => return settled,
        };
        let detail = if unreachable.is_empty() {
            error.to_string()
        } else {
            format!("{error}; unreachable seeds: {}", unreachable.join(", "))
        };
        let next = pause.next(env);
        if env.clock.monotonic() + next >= deadline {
            return Err(MembershipError::JoinTimedOut { timeout_ms: config.join_timeout_ms, detail });
        }
        sojourn_base::info!(error = %detail, "cannot join the cluster yet; retrying");
        tokio::time::sleep(next).await;
    }
}

/// Sends one join request to each seed in turn, and stops at the first success or permanent rejection.
pub(super) async fn ask_each(
    seeds: &[String],
    candidate: &Candidate,
    peers: &Peers,
) -> Result<(ReplicaId, ClusterState), MembershipError> {
    ask_in_turn(seeds, candidate, peers, |_| {}).await
}

async fn ask_in_turn<'s>(
    seeds: &'s [String],
    candidate: &Candidate,
    peers: &Peers,
    mut on_unreachable: impl FnMut(&'s str),
) -> Result<(ReplicaId, ClusterState), MembershipError> {
    let mut last = MembershipError::NoCluster;
    for seed in seeds {
        let answer = peers.join(seed, candidate, false).await;
        if matches!(answer, Err(MembershipError::Unreachable { .. })) {
            on_unreachable(seed);
        }
        match answer {
            // An unreachable seed must not replace an earlier, more informative error, such as a cluster
            // without a leader.
            Err(MembershipError::Unreachable { .. }) if !matches!(last, MembershipError::NoCluster) => {}
            Err(error) if is_passing(&error) => last = error,
            settled => return settled,
        }
    }
    Err(last)
}
