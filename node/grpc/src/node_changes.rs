//! Plans and applies node changes: drain, return, remove and reweight.

use std::collections::BTreeSet;
use std::time::Duration;

use sojourn_membership::{Change, ChangePlan, Membership, MembershipError, Node, NodeState};
use sojourn_model::session::ReplicaId;
use sojourn_proto::cluster::v1 as pb;

use super::cluster_service::{Cluster, member};
use super::status::{Failure, Reason};

/// The part of a request's timeout that is reserved for the response, so that the client receives the error
/// before it gives up. It also bounds the wait for a committed change to be applied locally.
const ANSWER: Duration = Duration::from_millis(500);

impl Cluster {
    /// Returns what the requested change would do, without applying it.
    pub(super) fn plan_change(&self, request: &pb::NodeChange) -> Result<pb::NodeChangePlan, Failure> {
        let membership = self.handler.coordinator.router.membership();
        let nodes = subjects(&membership, request)?;
        let changes = changes(&nodes, request)?;
        let plan = self.planned(&membership, &changes)?;
        let ids = |ids: &BTreeSet<ReplicaId>| ids.iter().map(|replica| replica.0.into()).collect();
        let moved = |moved: &sojourn_model::placement::Move| pb::PartitionMove {
            partition: moved.partition.0.into(),
            gaining_replica_ids: ids(&moved.gaining),
            leaving_replica_ids: ids(&moved.leaving),
        };
        let region = |(region, (now, after)): (String, (usize, usize))| pb::RegionReplicas {
            region,
            replicas: u32::try_from(now).unwrap_or(u32::MAX),
            replicas_after: u32::try_from(after).unwrap_or(u32::MAX),
        };
        Ok(pb::NodeChangePlan {
            moves: plan.moves.iter().map(moved).collect(),
            lost_partitions: plan.lost.iter().map(|partition| partition.0.into()).collect(),
            missing_entries: self.missing_of(&nodes),
            voter_replica_ids: ids(&plan.voters),
            regions: plan.replicas.into_iter().map(region).collect(),
            nodes: nodes.iter().map(|node| member(node, &membership)).collect(),
        })
    }

    /// Proposes the requested change through Raft, and returns the updated nodes. `timeout` is the client's
    /// request timeout.
    pub(super) async fn change_nodes(
        &self,
        request: &pb::NodeChange,
        timeout: Option<Duration>,
    ) -> Result<pb::ChangeNodesResponse, Failure> {
        let membership = self.handler.coordinator.router.membership();
        let nodes = subjects(&membership, request)?;
        let changes = changes(&nodes, request)?;
        let plan = self.planned(&membership, &changes)?;
        if !plan.lost.is_empty() && !request.accept_loss {
            let count = plan.lost.len();
            let message = format!(
                "{count} partitions would have no replica left that this node can reach, so their sessions \
                 would be lost; bring another replica back online, or accept the data loss"
            );
            return Err(Failure::new(Reason::LastReplica, message).with("partitions", count));
        }
        let timeout = timeout.unwrap_or(self.members.propose_timeout());
        let timeout = timeout.saturating_sub(ANSWER.min(timeout / 4)).min(self.members.propose_timeout());
        let began = self.handler.coordinator.env.clock.monotonic();
        for change in &changes {
            let spent = self.handler.coordinator.env.clock.monotonic().saturating_sub(began);
            let made = self.members.propose_within(timeout.saturating_sub(spent), change).await;
            made.map_err(|error| self.not_changed(&membership, error))?;
        }
        // The change is committed, but this node may apply it slightly later. Wait briefly, so that the
        // response reflects it.
        let mut watch = self.members.watch();
        let is_heard = |now: &Membership| nodes.iter().all(|node| is_made(now, node, request));
        let heard = watch.wait_for(|now| is_heard(now));
        let now = match tokio::time::timeout(ANSWER, heard).await {
            Ok(Ok(now)) => now.clone(),
            Ok(Err(_)) | Err(_) => self.members.current(),
        };
        let nodes = nodes.iter().filter_map(|node| now.nodes.get(&node.replica));
        Ok(pb::ChangeNodesResponse {
            nodes: nodes.map(|node| member(node, &now)).collect(),
            epoch: now.epoch,
        })
    }

    fn planned(&self, membership: &Membership, changes: &[Change]) -> Result<ChangePlan, Failure> {
        let reached = self.reached();
        let plan = membership.plan(changes, self.members.voters_max(), |id| reached.contains(&id));
        plan.map_err(Failure::from)
    }

    /// Returns this node and the peers to which it has a replication link.
    fn reached(&self) -> BTreeSet<ReplicaId> {
        let linked = self.handler.replication.peers().into_iter().filter(|peer| peer.connected);
        linked.map(|peer| peer.replica).chain([self.handler.coordinator.router.own()]).collect()
    }

    /// Counts the writes from `nodes` that this node knows it is missing.
    fn missing_of(&self, nodes: &[Node]) -> u64 {
        let gaps = self.handler.coordinator.engine.gaps().into_iter();
        let of_nodes = gaps.filter(|gap| nodes.iter().any(|node| node.replica == gap.origin.replica));
        of_nodes.map(|gap| gap.last - gap.first + 1).sum()
    }

    /// Converts a failed membership proposal to a client error. If Raft has no reachable leader, the error
    /// lists the unreachable voters and explains how to recover.
    fn not_changed(&self, membership: &Membership, error: MembershipError) -> Failure {
        let detail = match error {
            MembershipError::NoLeader { detail } => detail,
            // This node may still consider a voter that has just failed to be the leader, so treat this like
            // having no leader.
            MembershipError::Unreachable { .. } => error.to_string(),
            _ => return error.into(),
        };
        let reached = self.reached();
        let silent = membership.voters.iter().filter(|voter| !reached.contains(voter));
        let silent: Vec<&str> =
            silent.filter_map(|voter| membership.nodes.get(voter)).map(|node| node.name.as_str()).collect();
        let voters = membership.voters.len();
        let message = format!(
            "cannot change the membership: {detail}. {} of {voters} Raft voters are unreachable from this \
             node: {}. The cluster continues to serve sessions. Restore a majority of the voters. If they \
             are permanently lost, stop one of the surviving nodes and run `sojournd --config FILE \
             --recover-majority --lost NODES` on it, which also removes the lost nodes",
            silent.len(),
            if silent.is_empty() {
                "a leader election may be in progress, so try again".to_owned()
            } else {
                silent.join(", ")
            },
        );
        Failure::new(Reason::NoMajority, message).with("silent", silent.join(","))
    }
}

/// Returns the nodes that a request selects, either by name or by region.
fn subjects(membership: &Membership, request: &pb::NodeChange) -> Result<Vec<Node>, Failure> {
    let living = || membership.nodes.values().filter(|node| node.state != NodeState::Removed);
    let known = |names: BTreeSet<&str>| names.into_iter().collect::<Vec<_>>().join(", ");
    let unknown = |message: String, known: String| {
        Err(Failure::new(Reason::UnknownNode, format!("{message}; choose one of: {known}"))
            .with("known", known))
    };
    match (request.node.as_str(), request.region.as_str()) {
        ("", "") => Err(Failure::field("node", "a node name unless region is set")),
        ("", region) => {
            let nodes: Vec<Node> = living().filter(|node| node.region == region).cloned().collect();
            if nodes.is_empty() {
                let known = known(living().map(|node| node.region.as_str()).collect());
                return unknown(format!("region {region:?} has no nodes"), known);
            }
            Ok(nodes)
        }
        (name, "") => {
            let is_meant = |node: &&Node| {
                node.name == name
                    && (request.replica_id == 0 || request.replica_id == u32::from(node.replica.0))
            };
            if let Some(node) = living().find(is_meant) {
                return Ok(vec![node.clone()]);
            }
            // Removing a node that is already removed succeeds, so that the request can be retried.
            let mut removed = membership.nodes.values().filter(is_meant);
            if request.action() == pb::NodeAction::Remove
                && let Some(node) = removed.next_back()
            {
                return Ok(vec![node.clone()]);
            }
            unknown(
                format!("there is no node named {name:?}"),
                known(living().map(|node| node.name.as_str()).collect()),
            )
        }
        _ => Err(Failure::field("region", "empty if node is set")),
    }
}

fn changes(nodes: &[Node], request: &pb::NodeChange) -> Result<Vec<Change>, Failure> {
    let (action, weight) = (request.action(), request.weight);
    if (weight > 0) != (action == pb::NodeAction::Reweight) {
        return Err(Failure::field(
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
                return Ok(Change::SetAddress { replica, address: node.address.clone(), weight });
            }
            pb::NodeAction::Unspecified => {
                return Err(Failure::field("action", "an action other than NODE_ACTION_UNSPECIFIED"));
            }
        };
        Ok(Change::SetState { replica, state })
    };
    nodes.iter().map(change).collect()
}

fn is_made(now: &Membership, node: &Node, request: &pb::NodeChange) -> bool {
    let Some(node) = now.nodes.get(&node.replica) else { return false };
    match request.action() {
        pb::NodeAction::Drain => node.state == NodeState::Draining,
        pb::NodeAction::Return => node.state == NodeState::Active,
        pb::NodeAction::Remove => node.state == NodeState::Removed,
        pb::NodeAction::Reweight => node.weight == request.weight,
        pb::NodeAction::Unspecified => true,
    }
}
