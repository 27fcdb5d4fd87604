//! Obtains a replica ID for a new node, by joining a cluster or bootstrapping one.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::stream::{FuturesUnordered, StreamExt};
use sojourn_base::env::Environment;
use sojourn_model::session::ReplicaId;

use super::decision::{BootstrapDecision, ClusterDiscoveryProgress, decide_bootstrap};
use super::startup_service::{ExistingClusterEvidence, StartupService};
use crate::addresses::SavedPeerAddresses;
use crate::core::Backoff;
use crate::disk::MembershipStore;
use crate::peers::PeerClients;
use crate::{
    ChangeRejection, ClusterState, JoinCandidate, LocalNode, MembershipConfig, MembershipError, join,
};

/// The replica ID of the node that bootstraps the cluster.
pub(crate) const BOOTSTRAP_REPLICA_ID: ReplicaId = ReplicaId(1);

/// How long a node that is waiting to bootstrap the cluster delays its first warning about seed nodes that
/// have not responded.
const MISSING_SEEDS_FIRST_WARNING_DELAY: Duration = Duration::from_secs(2);
/// How often a node that is waiting to bootstrap the cluster repeats its warning about seed nodes that have
/// not responded.
const MISSING_SEEDS_WARNING_INTERVAL: Duration = Duration::from_secs(10);

/// The inputs that a node needs to join or bootstrap a cluster.
pub(crate) struct BootstrapOrJoinContext<'a> {
    pub(crate) local_node: &'a LocalNode,
    pub(crate) join_candidate: &'a JoinCandidate,
    pub(crate) peer_clients: &'a PeerClients,
    pub(crate) config: &'a MembershipConfig,
    pub(crate) env: &'a Environment,
    pub(crate) disk: &'a MembershipStore,
    pub(crate) pre_join_request_handler: &'a StartupService,
    /// Whether the cluster has already assigned a replica ID to this data directory.
    pub(crate) has_joined_before: bool,
}

/// The replica ID that the cluster assigned to a joining node, and the cluster state from the same join
/// response.
type ReplicaIdAndClusterState = (ReplicaId, ClusterState);

/// The result of searching for an existing cluster, which a node does before it bootstraps a new one.
enum ClusterDiscoveryResult {
    /// No cluster exists, so this node bootstraps one.
    NoCluster,
    /// A cluster exists, and a seed node has already admitted this node to it.
    Joined(ReplicaIdAndClusterState),
    /// A cluster exists or another node is bootstrapping it, so this node must join.
    MustJoin(ExistingClusterEvidence),
}

/// Obtains this node's replica ID by joining the cluster, or by bootstrapping a new one.
pub(crate) async fn obtain_replica_id(
    enrollment: &BootstrapOrJoinContext<'_>,
    contacts: &mut SavedPeerAddresses,
) -> Result<ReplicaIdAndClusterState, MembershipError> {
    let outcome = enrollment.bootstrap_or_join(contacts).await;
    // Add the path of the local key file, which the rejecting peer does not know.
    outcome.map_err(|error| match error {
        MembershipError::Refused(ChangeRejection::WrongClusterKey { node, cluster }) => {
            let key_file = enrollment.local_node.key_file.clone();
            MembershipError::WrongClusterKey { ours: node, theirs: cluster, key_file }
        }
        other => other,
    })
}

impl BootstrapOrJoinContext<'_> {
    async fn bootstrap_or_join(
        &self,
        contacts: &mut SavedPeerAddresses,
    ) -> Result<ReplicaIdAndClusterState, MembershipError> {
        let is_new = !self.has_joined_before && !contacts.cluster_exists;
        let may_bootstrap = self.local_node.bootstrap && is_new;
        if is_new {
            self.pre_join_request_handler.mark_as_never_joined(self.local_node, may_bootstrap);
        }
        let mut member = None;
        if may_bootstrap {
            match self.discover_cluster().await? {
                ClusterDiscoveryResult::NoCluster => {
                    return Ok((BOOTSTRAP_REPLICA_ID, ClusterState::default()));
                }
                ClusterDiscoveryResult::Joined(assignment) => return Ok(assignment),
                ClusterDiscoveryResult::MustJoin(evidence) => {
                    contacts.addresses_from_incoming_requests.extend(evidence.peer_addresses);
                    member = evidence.calling_member_name;
                    // Persist this evidence. Once the node's old replica is removed, members stop contacting
                    // it, and a later start could otherwise bootstrap a second cluster.
                    if member.is_some() {
                        contacts.cluster_exists = true;
                        contacts.save(self.disk).await?;
                    }
                }
            }
        }
        let known = contacts
            .address_book
            .iter()
            .map(|(_, announcement)| &announcement.address)
            .chain(&contacts.addresses_from_incoming_requests);
        let known = known.filter(|address| **address != self.local_node.advertise);
        let join_addresses: BTreeSet<&String> = self.local_node.other_seeds().chain(known).collect();
        let join_addresses: Vec<String> = join_addresses.into_iter().cloned().collect();
        if join_addresses.is_empty() && contacts.cluster_exists {
            let name = self.local_node.name.clone();
            let cluster_id = self.local_node.cluster_id.clone();
            return Err(MembershipError::DiskLost { name, cluster_id, member });
        }
        join::join_with_retries(
            &join_addresses,
            self.join_candidate,
            self.peer_clients,
            self.config,
            self.env,
        )
        .await
    }

    /// Determines whether a cluster already exists, by sending join requests to the seed nodes and watching
    /// for requests from cluster members.
    async fn discover_cluster(&self) -> Result<ClusterDiscoveryResult, MembershipError> {
        let seeds: Vec<&String> = self.local_node.other_seeds().collect();
        let mut requests: FuturesUnordered<_> =
            seeds.iter().map(|seed| self.request_join(seed, Backoff::new(self.config), false)).collect();
        let mut seeds_without_cluster = BTreeSet::new();
        let mut seed_has_cluster = false;
        let mut errors = BTreeMap::new();
        let mut report_at = MISSING_SEEDS_FIRST_WARNING_DELAY;
        let started_at = self.env.clock.monotonic();
        let join_timeout = Duration::from_millis(self.config.join_timeout_ms);
        let seed_response_wait_max = self.local_node.bootstrap_wait;
        if let Some(wait) = seed_response_wait_max.filter(|wait| !wait.is_zero()) {
            sojourn_base::info!(?wait, "checking whether the cluster already exists before bootstrapping it");
        }
        loop {
            let evidence = self.pre_join_request_handler.existing_cluster_evidence();
            let time_since_discovery_start = self.env.clock.monotonic().saturating_sub(started_at);
            let decision = decide_bootstrap(&ClusterDiscoveryProgress {
                seed_count: seeds.len(),
                seeds_reporting_no_cluster_count: seeds_without_cluster.len(),
                cluster_exists: seed_has_cluster
                    || evidence.is_other_node_bootstrapping
                    || evidence.calling_member_name.is_some(),
                time_since_discovery_start,
                seed_response_wait_max,
            });
            match decision {
                BootstrapDecision::Bootstrap => return Ok(ClusterDiscoveryResult::NoCluster),
                BootstrapDecision::Join => return Ok(ClusterDiscoveryResult::MustJoin(evidence)),
                BootstrapDecision::Wait => {}
            }
            if time_since_discovery_start >= report_at.min(join_timeout) {
                let missing = seeds
                    .iter()
                    .map(|seed| seed.as_str())
                    .filter(|seed| !seeds_without_cluster.contains(seed));
                let detail = format_waiting_for_seeds_message(
                    missing,
                    &errors,
                    seeds.len() / 2 + 1 - seeds_without_cluster.len(),
                );
                if time_since_discovery_start >= join_timeout {
                    let timeout_ms = self.config.join_timeout_ms;
                    return Err(MembershipError::JoinTimedOut { timeout_ms, detail });
                }
                // With `bootstrap_wait` set, the node will bootstrap without the seeds, and has already
                // logged that wait above.
                if seed_response_wait_max.is_none() {
                    sojourn_base::warn!("{detail}");
                }
                report_at = time_since_discovery_start + MISSING_SEEDS_WARNING_INTERVAL;
            }
            let next_check = seed_response_wait_max
                .unwrap_or(join_timeout)
                .min(join_timeout)
                .min(report_at)
                .saturating_sub(time_since_discovery_start);
            tokio::select! {
                Some((seed, backoff, response)) = requests.next(), if !requests.is_empty() => match response {
                    Ok(assignment) => return Ok(ClusterDiscoveryResult::Joined(assignment)),
                    Err(MembershipError::Refused(ChangeRejection::NotFounded)) => {
                        seeds_without_cluster.insert(seed);
                    }
                    // The seed belongs to a cluster that currently has no leader.
                    Err(MembershipError::NoLeader { .. }) => seed_has_cluster = true,
                    Err(MembershipError::Unreachable { detail, .. }) => {
                        errors.insert(seed, detail);
                        requests.push(self.request_join(seed, backoff, true));
                    }
                    Err(permanent_error) => return Err(permanent_error),
                },
                () = self.pre_join_request_handler.wait_until_cluster_detected() => {}
                () = tokio::time::sleep(next_check) => {}
            }
        }
    }

    /// Sends a join request to one seed node. If `is_retry` is true, first sleeps for the next delay of
    /// `backoff`.
    async fn request_join<'s>(
        &self,
        seed: &'s str,
        mut backoff: Backoff,
        is_retry: bool,
    ) -> (&'s str, Backoff, Result<ReplicaIdAndClusterState, MembershipError>) {
        if is_retry {
            tokio::time::sleep(backoff.next_delay(self.env)).await;
        }
        let response = self.peer_clients.send_join_request(seed, self.join_candidate, true).await;
        (seed, backoff, response)
    }
}

/// Formats the message that a node logs while it waits to bootstrap the cluster. The message lists each seed
/// node that has not responded, with its last error.
fn format_waiting_for_seeds_message<'s>(
    missing: impl Iterator<Item = &'s str>,
    errors: &BTreeMap<&str, String>,
    needed: usize,
) -> String {
    let describe = |seed| format!("{seed} ({})", errors.get(seed).map_or("no response yet", String::as_str));
    let missing: Vec<String> = missing.map(describe).collect();
    format!(
        "waiting to bootstrap the cluster until {needed} more of these seeds confirm that no cluster exists; start \
         them or check the network: {}",
        missing.join(", ")
    )
}
