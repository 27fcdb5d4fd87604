//! Plans and applies node changes: drain, return, remove and reweight.

use std::collections::BTreeSet;
use std::time::Duration;

use serde_json::json;
use sojourn_membership::{
    Membership, MembershipChange, MembershipChangeImpact, MembershipError, Node, NodeState,
};
use sojourn_model::session::ReplicaId;
use sojourn_proto::cluster::v1 as pb;
use sojourn_service::internal::ChangedValues;

use super::cluster_service::{ClusterServiceImpl, encode_member};
use super::status::{Failure, Reason};

/// The time that is reserved for sending an error response: a node stops waiting for a membership change this
/// long before the client's timeout.
///
/// The same value also limits the wait for a committed change to be applied on this node.
const CLIENT_TIMEOUT_SAFETY_MARGIN: Duration = Duration::from_millis(500);

impl ClusterServiceImpl {
    /// Performs a dry run of a request to drain, reactivate, remove or reweight nodes. Returns what the
    /// change would do, such as which partitions would move.
    pub(super) fn preview_node_change(
        &self,
        request: &pb::NodeChange,
    ) -> Result<pb::NodeChangePlan, Failure> {
        let membership = self.handler.coordinator.router.membership();
        let nodes = resolve_target_nodes(&membership, request)?;
        let changes = to_membership_changes(&nodes, request)?;
        let plan = self.compute_change_plan(&membership, &changes)?;
        let ids = |ids: &BTreeSet<ReplicaId>| ids.iter().map(|replica| replica.0.into()).collect();
        let encode_move = |partition_move: &sojourn_model::placement::PartitionMove| pb::PartitionMove {
            partition: partition_move.partition.0.into(),
            gaining_replica_ids: ids(&partition_move.gaining),
            leaving_replica_ids: ids(&partition_move.leaving),
        };
        let encode_region =
            |(region, (replicas_before, after)): (String, (usize, usize))| pb::RegionReplicas {
                region,
                replicas: u32::try_from(replicas_before).unwrap_or(u32::MAX),
                replicas_after: u32::try_from(after).unwrap_or(u32::MAX),
            };
        Ok(pb::NodeChangePlan {
            moves: plan.moves.iter().map(encode_move).collect(),
            lost_partitions: plan.lost.iter().map(|partition| partition.0.into()).collect(),
            missing_entries: self.count_unreceived_writes_from(&nodes),
            voter_replica_ids: ids(&plan.voters),
            regions: plan.replicas.into_iter().map(encode_region).collect(),
            nodes: nodes.iter().map(|node| encode_member(node, &membership)).collect(),
        })
    }

    /// Drains, reactivates, removes or reweights nodes by proposing the change through Raft, and returns the
    /// updated nodes. `timeout` is the client's request timeout.
    pub(super) async fn propose_node_change(
        &self,
        request: &pb::NodeChange,
        timeout: Option<Duration>,
    ) -> Result<pb::ChangeNodesResponse, Failure> {
        let membership = self.handler.coordinator.router.membership();
        let nodes = resolve_target_nodes(&membership, request)?;
        let changes = to_membership_changes(&nodes, request)?;
        let plan = self.compute_change_plan(&membership, &changes)?;
        if !plan.lost.is_empty() && !request.accept_loss {
            let count = plan.lost.len();
            let message = format!(
                "{count} partitions would have no replica left that this node can reach, so their sessions \
                 would be lost; bring another replica back online, or accept the data loss"
            );
            return Err(Failure::new(Reason::LastReplica, message).with_metadata("partitions", count));
        }
        let timeout = timeout.unwrap_or(self.membership_handle.raft_proposal_timeout());
        let timeout = timeout
            .saturating_sub(CLIENT_TIMEOUT_SAFETY_MARGIN.min(timeout / 4))
            .min(self.membership_handle.raft_proposal_timeout());
        let started_at = self.handler.coordinator.env.clock.monotonic();
        for change in &changes {
            let elapsed = self.handler.coordinator.env.clock.monotonic().saturating_sub(started_at);
            let result =
                self.membership_handle.propose_with_timeout(timeout.saturating_sub(elapsed), change).await;
            result.map_err(|error| self.proposal_error_to_failure(&membership, error))?;
        }
        // The change is committed, but this node may apply it slightly later. Wait briefly, so that the
        // response reflects it.
        let mut watch = self.membership_handle.watch();
        let is_applied_locally =
            |current: &Membership| nodes.iter().all(|node| is_change_applied(current, node, request));
        let applied = watch.wait_for(|current| is_applied_locally(current));
        let current = match tokio::time::timeout(CLIENT_TIMEOUT_SAFETY_MARGIN, applied).await {
            Ok(Ok(current)) => current.clone(),
            Ok(Err(_)) | Err(_) => self.membership_handle.current_membership(),
        };
        let nodes = nodes.iter().filter_map(|node| current.nodes.get(&node.replica));
        Ok(pb::ChangeNodesResponse {
            nodes: nodes.map(|node| encode_member(node, &current)).collect(),
            epoch: current.epoch,
        })
    }

    /// Returns the affected nodes and the requested change for the audit log, or `None` if no node matches.
    pub(super) fn describe_node_change(&self, request: &pb::NodeChange) -> Option<ChangedValues> {
        let nodes = resolve_target_nodes(&self.handler.coordinator.router.membership(), request).ok()?;
        let old: Vec<_> =
            nodes.iter().map(|node| json!({ "node": node.name, "weight": node.weight })).collect();
        let action = request.action().as_str_name().trim_start_matches("NODE_ACTION_").to_ascii_lowercase();
        let weight = (request.action() == pb::NodeAction::Reweight).then_some(request.weight);
        Some(ChangedValues::new(
            old,
            json!({ "action": action, "weight": weight, "accept_loss": request.accept_loss }),
        ))
    }

    fn compute_change_plan(
        &self,
        membership: &Membership,
        changes: &[MembershipChange],
    ) -> Result<MembershipChangeImpact, Failure> {
        let reachable = self.reachable_nodes();
        let plan = membership
            .preview_changes(changes, self.membership_handle.voters_max(), |id| reachable.contains(&id));
        plan.map_err(Failure::from)
    }

    /// Returns this node and the peers to which it has a replication link.
    fn reachable_nodes(&self) -> BTreeSet<ReplicaId> {
        let connected_peers =
            self.handler.replication.peer_states().into_iter().filter(|peer| peer.connected);
        connected_peers
            .map(|peer| peer.replica)
            .chain([self.handler.coordinator.router.local_replica()])
            .collect()
    }

    /// Counts the writes that `nodes` accepted and that this node has not received, based on the gaps in
    /// their sequence numbers.
    fn count_unreceived_writes_from(&self, nodes: &[Node]) -> u64 {
        let gaps = self.handler.coordinator.engine.log_gaps().into_iter();
        let matching_gaps = gaps.filter(|gap| nodes.iter().any(|node| node.replica == gap.origin.replica));
        matching_gaps.map(|gap| gap.last - gap.first + 1).sum()
    }

    /// Converts a failed membership proposal to a client error. If Raft has no reachable leader, the error
    /// lists the unreachable voters and explains how to recover.
    fn proposal_error_to_failure(&self, membership: &Membership, error: MembershipError) -> Failure {
        let detail = match error {
            MembershipError::NoLeader { detail } => detail,
            // This node may still consider a voter that has just failed to be the leader, so treat this like
            // having no leader.
            MembershipError::Unreachable { .. } => error.to_string(),
            _ => return error.into(),
        };
        let reached = self.reachable_nodes();
        let unreachable_voters = membership.voters.iter().filter(|voter| !reached.contains(voter));
        let unreachable_voters: Vec<&str> = unreachable_voters
            .filter_map(|voter| membership.nodes.get(voter))
            .map(|node| node.name.as_str())
            .collect();
        let voters = membership.voters.len();
        let message = format!(
            "cannot change the membership: {detail}. {} of {voters} Raft voters are unreachable from this \
             node: {}. The cluster continues to serve sessions. Restore a majority of the voters. If they \
             are permanently lost, stop one of the surviving nodes and run `sojournd --config FILE \
             --recover-majority --lost NODES` on it, which also removes the lost nodes",
            unreachable_voters.len(),
            if unreachable_voters.is_empty() {
                "a leader election may be in progress, so try again".to_owned()
            } else {
                unreachable_voters.join(", ")
            },
        );
        Failure::new(Reason::NoMajority, message).with_metadata("silent", unreachable_voters.join(","))
    }
}

/// Returns the nodes that a request selects, either by name or by region.
fn resolve_target_nodes(membership: &Membership, request: &pb::NodeChange) -> Result<Vec<Node>, Failure> {
    let current_members = || membership.nodes.values().filter(|node| node.state != NodeState::Removed);
    let known = |names: BTreeSet<&str>| names.into_iter().collect::<Vec<_>>().join(", ");
    let unknown = |message: String, known: String| {
        Err(Failure::new(Reason::UnknownNode, format!("{message}; choose one of: {known}"))
            .with_metadata("known", known))
    };
    match (request.node.as_str(), request.region.as_str()) {
        ("", "") => Err(Failure::invalid_field("node", "a node name unless region is set")),
        ("", region) => {
            let nodes: Vec<Node> = current_members().filter(|node| node.region == region).cloned().collect();
            if nodes.is_empty() {
                let known = known(current_members().map(|node| node.region.as_str()).collect());
                return unknown(format!("region {region:?} has no nodes"), known);
            }
            Ok(nodes)
        }
        (name, "") => {
            let is_selected = |node: &&Node| {
                node.name == name
                    && (request.replica_id == 0 || request.replica_id == u32::from(node.replica.0))
            };
            if let Some(node) = current_members().find(is_selected) {
                return Ok(vec![node.clone()]);
            }
            // Removing a node that is already removed succeeds, so that the request can be retried.
            let mut removed = membership.nodes.values().filter(is_selected);
            if request.action() == pb::NodeAction::Remove
                && let Some(node) = removed.next_back()
            {
                return Ok(vec![node.clone()]);
            }
            unknown(
                format!("there is no node named {name:?}"),
                known(current_members().map(|node| node.name.as_str()).collect()),
            )
        }
        _ => Err(Failure::invalid_field("region", "empty if node is set")),
    }
}

fn to_membership_changes(nodes: &[Node], request: &pb::NodeChange) -> Result<Vec<MembershipChange>, Failure> {
    let action = request.action();
    let weight = request.weight;
    if (weight > 0) != (action == pb::NodeAction::Reweight) {
        return Err(Failure::invalid_field(
            "weight",
            "1 to 1000 for NODE_ACTION_REWEIGHT, and 0 for any other action",
        ));
    }
    let change = |node: &Node| {
        let replica = node.replica;
        let state = match action {
            pb::NodeAction::Drain => NodeState::Draining,
            pb::NodeAction::Return => NodeState::Active,
            pb::NodeAction::Remove => NodeState::Removed,
            pb::NodeAction::Reweight => {
                return Ok(MembershipChange::SetAddress { replica, address: node.address.clone(), weight });
            }
            pb::NodeAction::Unspecified => {
                return Err(Failure::invalid_field("action", "an action other than NODE_ACTION_UNSPECIFIED"));
            }
        };
        Ok(MembershipChange::SetState { replica, state })
    };
    nodes.iter().map(change).collect()
}

fn is_change_applied(membership: &Membership, node: &Node, request: &pb::NodeChange) -> bool {
    let Some(node) = membership.nodes.get(&node.replica) else { return false };
    match request.action() {
        pb::NodeAction::Drain => node.state == NodeState::Draining,
        pb::NodeAction::Return => node.state == NodeState::Active,
        pb::NodeAction::Remove => node.state == NodeState::Removed,
        pb::NodeAction::Reweight => node.weight == request.weight,
        pb::NodeAction::Unspecified => true,
    }
}
