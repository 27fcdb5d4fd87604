//! Opens replication links as a real node does: each node dials every peer to which it has no link.

use sojourn_node::env::Rng;
use sojourn_node::membership::{Membership, NodeState};
use sojourn_node::replication::{build_hello_frame, check_hello};
use sojourn_node::session::ReplicaId;
use sojourn_proto::replication::v1 as pb;

use super::{ConnectionEnd, Frame, LinkConnection};
use crate::core_level::node::parse_node_address;
use crate::core_level::{SimulatedWorld, layout};
use crate::internal::plan::{Fault, NodeId};

/// If a link stayed open for at least this many microseconds, the reconnect backoff is reset to its minimum.
const LINK_UPTIME_TO_RESET_BACKOFF_US: u64 = 10_000_000;

impl SimulatedWorld {
    /// Starts connecting to each cluster member that the node is not already dialing.
    pub(in crate::core_level) fn dial_new_members(&mut self, process: (NodeId, u64)) {
        let Some(running) = self.running_node(process) else { return };
        let membership = running.context.membership();
        let me = running.context.replica_identity.replica;
        let wait_ms = running.context.replication_config.reconnect_ms_min;
        for node in membership.nodes.values() {
            let should_dial = node.replica != me && node.state != NodeState::Removed;
            let Some(running) = self.running_node(process) else { return };
            if should_dial && !running.dial_backoff_ms_by_peer.contains_key(&node.replica) {
                running.dial_backoff_ms_by_peer.insert(node.replica, wait_ms);
                self.dial_peer(process, node.replica);
            }
        }
    }

    fn dial_peer(&mut self, process: (NodeId, u64), peer: ReplicaId) {
        let Some(running) = self.running_node(process) else { return };
        if running.links_by_peer.contains_key(&peer) {
            running.peers_with_inbound_link.insert(peer);
            return;
        }
        let membership = running.context.membership();
        let me = running.context.replica_identity;
        let timeout_ms = running.context.replication_config.connect_timeout_ms;
        let node = membership.nodes.get(&peer).filter(|node| node.state != NodeState::Removed);
        let Some(node) = node else { return };
        let Some(to) = parse_node_address(&node.address) else { return };
        let Some(machine) = self.machine_mut(to) else { return };
        let remote_end = ConnectionEnd::new(machine.process_id());
        self.opened_connection_count += 1;
        let conn = self.opened_connection_count;
        let ends = [ConnectionEnd::new(process), remote_end];
        let started_us = self.now_us();
        self.connections.insert(conn, LinkConnection { ends, outgoing_streams: Default::default() });
        self.dialed_peer_and_time_by_connection.insert(conn, (peer, started_us));
        self.send_frame(conn, 0, Frame::Hello(build_hello_frame(&membership, me)));
        // Close the connection if the handshake times out, which also schedules the next attempt.
        self.schedule_on_node(process, timeout_ms * 1_000, move |world| {
            if world.connections.get(&conn).is_some_and(|connection| {
                connection.endpoint_on_side(0).is_open && connection.endpoint_on_side(0).link.is_none()
            }) {
                world.close_connection(conn, 0);
            }
        });
    }

    /// Schedules another dial after a connection that this node dialed has closed.
    pub(super) fn schedule_redial(&mut self, conn: u64) {
        let Some((peer, started_us)) = self.dialed_peer_and_time_by_connection.remove(&conn) else { return };
        let Some(process) =
            self.connections.get(&conn).map(|connection| connection.endpoint_on_side(0).process_id())
        else {
            return;
        };
        self.dial_with_backoff(process, peer, self.now_us() - started_us);
    }

    /// Resumes dialing `peer` after an inbound link from that peer has closed.
    pub(super) fn redial_after_inbound_link_closed(&mut self, process: (NodeId, u64), peer: ReplicaId) {
        if self.running_node(process).is_some_and(|running| running.peers_with_inbound_link.remove(&peer)) {
            self.dial_with_backoff(process, peer, LINK_UPTIME_TO_RESET_BACKOFF_US);
        }
    }

    fn dial_with_backoff(&mut self, process: (NodeId, u64), peer: ReplicaId, link_duration_us: u64) {
        let Some(running) = self.running_node(process) else { return };
        let min_ms = running.context.replication_config.reconnect_ms_min;
        let max_ms = running.context.replication_config.reconnect_ms_max;
        let Some(wait_ms) = running.dial_backoff_ms_by_peer.get_mut(&peer) else { return };
        if link_duration_us >= LINK_UPTIME_TO_RESET_BACKOFF_US {
            *wait_ms = min_ms;
        }
        let backoff_ms = *wait_ms;
        *wait_ms = (backoff_ms * 2).min(max_ms);
        let jittered_ms = self.rng.random_range(backoff_ms / 2..=backoff_ms);
        self.schedule_on_node(process, jittered_ms * 1_000, move |world| world.dial_peer(process, peer));
    }

    /// Returns whether `caller` is being removed from the cluster, but the accepting node cannot know that
    /// yet and so may still accept its connection. Either the removal is not committed yet, or it has not
    /// reached that node's `membership`.
    fn is_peer_removal_still_propagating(
        &self,
        caller: NodeId,
        replica: ReplicaId,
        membership: &Membership,
    ) -> bool {
        let state = self.raft.committed_state();
        let is_removal_committed =
            state.nodes.get(&replica).is_some_and(|member| member.state == layout::MEMBER_STATE_REMOVED);
        let is_removal_known =
            membership.nodes.get(&replica).is_none_or(|member| member.state == layout::MEMBER_STATE_REMOVED);
        let is_return_of_caller =
            |fault: &Fault| matches!(fault, Fault::RemovedNodeReturns { node } if *node == caller);
        let is_removal_planned = self.plan.faults.iter().any(|planned| is_return_of_caller(&planned.fault));
        if is_removal_committed { !is_removal_known } else { is_removal_planned }
    }

    /// Handles the peer's `Hello` frame: authenticates the peer, and then opens or closes the link.
    pub(super) fn handle_hello(&mut self, conn: u64, side: usize, hello_frame: pb::Frame) {
        let Some(connection) = self.connections.get(&conn) else { return };
        let process = connection.endpoint_on_side(side).process_id();
        let from = connection.endpoint_on_side(side ^ 1).node;
        let Some(running) =
            self.machines.get(usize::from(process.0.0)).and_then(|machine| machine.running_process.as_ref())
        else {
            return self.close_connection(conn, side);
        };
        let membership = running.context.membership();
        let me = running.context.replica_identity;
        let Some(caller) = self.machines.get(usize::from(from.0)) else { return };
        let identity = sojourn_node::security::PeerIdentity::Node {
            name: caller.name.clone(),
            region: caller.region_name.clone(),
        };
        // The frame may come from an earlier process of the caller, which was not fenced.
        let must_be_rejected = caller.should_cluster_reject_node
            && caller.process_generation == connection.endpoint_on_side(side ^ 1).process_id().1;
        let dialed_peer = self.dialed_peer_and_time_by_connection.get(&conn).map(|(peer, _)| *peer);
        match check_hello(&membership, me.replica, Some(hello_frame), &identity) {
            Ok(peer) if side == 1 || dialed_peer == Some(peer.replica) => {
                let is_excused = self.is_peer_removal_still_propagating(from, peer.replica, &membership);
                let node = membership.nodes.get(&peer.replica);
                let is_removed = node.is_some_and(|node| node.state == NodeState::Removed);
                if is_removed || must_be_rejected && !is_excused {
                    self.record_fencing_failure(from, process.0);
                }
                if side == 1 {
                    self.send_frame(conn, 1, Frame::Hello(build_hello_frame(&membership, me)));
                }
                self.register_link(conn, side, peer);
            }
            rejection => {
                self.add_to_trace_hash(&("refused", process, from, format!("{rejection:?}")));
                self.close_connection(conn, side);
            }
        }
    }
}
