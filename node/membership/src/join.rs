//! Joins a cluster by sending join requests to seed nodes.

use std::time::Duration;

use sojourn_base::env::Environment;
use sojourn_model::session::ReplicaId;

use super::core::Backoff;
use super::peers::{PeerClients, is_transient_error};
use super::{ClusterState, JoinCandidate, MembershipConfig, MembershipError};

/// Joins the cluster through the seed nodes. Retries until a seed admits this node, a seed rejects it
/// permanently, or `join_timeout_ms` expires. Returns the assigned replica ID and the cluster state that the
/// seed sent.
pub(super) async fn join_with_retries(
    seeds: &[String],
    candidate: &JoinCandidate,
    peers: &PeerClients,
    config: &MembershipConfig,
    env: &Environment,
) -> Result<(ReplicaId, ClusterState), MembershipError> {
    if seeds.is_empty() {
        return Err(MembershipError::NoCluster);
    }
    let deadline = env.clock.monotonic() + Duration::from_millis(config.join_timeout_ms);
    let mut backoff = Backoff::new(config);
    loop {
        let mut unreachable = Vec::new();
        let error =
            match try_join_through_each_seed(seeds, candidate, peers, |seed| unreachable.push(seed)).await {
                Err(error) if is_transient_error(&error) => error,
                final_result => return final_result,
            };
        let detail = if unreachable.is_empty() {
            error.to_string()
        } else {
            format!("{error}; unreachable seeds: {}", unreachable.join(", "))
        };
        let delay = backoff.next_delay(env);
        if env.clock.monotonic() + delay >= deadline {
            return Err(MembershipError::JoinTimedOut { timeout_ms: config.join_timeout_ms, detail });
        }
        sojourn_base::info!(error = %detail, "cannot join the cluster yet; retrying");
        tokio::time::sleep(delay).await;
    }
}

/// Sends one join request to each seed node in turn, and stops at the first success or permanent rejection.
pub(super) async fn try_join_once(
    seeds: &[String],
    candidate: &JoinCandidate,
    peers: &PeerClients,
) -> Result<(ReplicaId, ClusterState), MembershipError> {
    try_join_through_each_seed(seeds, candidate, peers, |_| {}).await
}

async fn try_join_through_each_seed<'s>(
    seeds: &'s [String],
    candidate: &JoinCandidate,
    peers: &PeerClients,
    mut on_unreachable: impl FnMut(&'s str),
) -> Result<(ReplicaId, ClusterState), MembershipError> {
    let mut last_error = MembershipError::NoCluster;
    for seed in seeds {
        let response = peers.send_join_request(seed, candidate, false).await;
        if matches!(response, Err(MembershipError::Unreachable { .. })) {
            on_unreachable(seed);
        }
        match response {
            // An unreachable seed must not replace an earlier, more informative error, such as a cluster
            // without a leader.
            Err(MembershipError::Unreachable { .. }) if !matches!(last_error, MembershipError::NoCluster) => {
            }
            Err(error) if is_transient_error(&error) => last_error = error,
            final_result => return final_result,
        }
    }
    Err(last_error)
}
