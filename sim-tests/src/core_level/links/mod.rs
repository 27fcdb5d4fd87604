//! Simulated connections between nodes. Like gRPC over TCP, they deliver frames reliably and in order until
//! they break.

mod dial;
mod receive;
mod stream;

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use sojourn_node::engine::LogEntry;
use sojourn_node::replication::LinkIdentity;
use sojourn_node::replication::batch::{BatchCodecParams, LogBatchDecoder, LogBatchEncoder};
use sojourn_node::replication::core::{Event, PeerControlMessage};
use sojourn_node::session::Origin;
use sojourn_proto::replication::v1 as pb;

use self::stream::FrameStream;
use super::SimulatedWorld;
use super::faults::contains_forged_entry_marker;
use super::node::OpenLink;
use crate::internal::plan::NodeId;
use crate::internal::record::RunEvent;

/// A unit of data sent over a connection.
pub(super) enum Frame {
    Hello(pb::Frame),
    EntryBatch(Bytes),
    ReplicationMessage(PeerControlMessage),
    /// The sender closed the connection.
    Close,
}

/// A simulated connection between two nodes. In both arrays, index 0 belongs to the node that dialed, and
/// index 1 to the node that accepted.
pub(super) struct LinkConnection {
    ends: [ConnectionEnd; 2],
    outgoing_streams: [FrameStream; 2],
}

/// One node's end of a connection.
struct ConnectionEnd {
    node: NodeId,
    process_generation: u64,
    is_open: bool,
    link: Option<EstablishedLink>,
    inbox: VecDeque<Frame>,
    /// Whether the engine is applying a batch of log entries from this connection. Later frames wait in
    /// `inbox` until the engine has finished.
    is_applying_batch: bool,
}

/// The state of one end of a connection after the handshake: the peer's identity, the link ID, and the codecs
/// for log entries.
struct EstablishedLink {
    peer_replica_identity: Origin,
    id: u64,
    encoder: LogBatchEncoder,
    decoder: LogBatchDecoder,
}

impl LinkConnection {
    fn endpoint_on_side(&self, side: usize) -> &ConnectionEnd {
        &self.ends[side & 1]
    }

    fn end_mut(&mut self, side: usize) -> &mut ConnectionEnd {
        &mut self.ends[side & 1]
    }
}

impl ConnectionEnd {
    fn new((node, process_generation): (NodeId, u64)) -> Self {
        Self {
            node,
            process_generation,
            is_open: true,
            link: None,
            inbox: VecDeque::new(),
            is_applying_batch: false,
        }
    }

    fn process_id(&self) -> (NodeId, u64) {
        (self.node, self.process_generation)
    }
}

impl SimulatedWorld {
    /// Sends log entries as one batch over a simulated connection. `side` (0 or 1) is the sending end.
    /// `relay` asks the receiver to forward the entries within its region.
    pub(super) fn send_entries(&mut self, conn: u64, side: usize, entries: &[Arc<LogEntry>], relay: bool) {
        let Some(connection) = self.connections.get_mut(&conn) else { return };
        let from = connection.endpoint_on_side(side).node;
        let to = connection.endpoint_on_side(side ^ 1).node;
        let is_cross_region = self.network.is_cross_region(from, to);
        let Some(link) = &mut connection.end_mut(side).link else { return };
        let compress_bytes_min = if is_cross_region { 512 } else { usize::MAX };
        let batch = link.encoder.encode(entries, relay, compress_bytes_min);
        if entries.iter().any(|entry| contains_forged_entry_marker(&entry.fragment)) {
            self.record_event(RunEvent::InvalidEntryPropagated { node: from });
        }
        self.send_frame(conn, side, Frame::EntryBatch(batch.into()));
    }

    /// Registers a connection as the node's replication link to a peer, after a successful handshake. If the
    /// node already has a link to that peer, one of the two links is closed.
    fn register_link(&mut self, connection_id: u64, local_side_index: usize, peer_replica_identity: Origin) {
        let Some(open) = self.connections.get(&connection_id) else { return };
        let process = open.endpoint_on_side(local_side_index).process_id();
        let Some(running) = self.running_node(process) else { return };
        let identity = LinkIdentity {
            peer: peer_replica_identity,
            dialer: if local_side_index == 0 {
                running.context.replica_identity.replica
            } else {
                peer_replica_identity.replica
            },
        };
        if running
            .links_by_peer
            .get(&peer_replica_identity.replica)
            .is_some_and(|open| !identity.should_replace_open_link(open.identity))
        {
            return self.close_connection(connection_id, local_side_index);
        }
        running.opened_link_count += 1;
        let id = running.opened_link_count;
        let me = running.context.replica_identity;
        let partition_count = running.context.engine.config().partition_count;
        let older = running.links_by_peer.insert(
            peer_replica_identity.replica,
            OpenLink { id, connection_id, local_side_index, identity },
        );
        let context = |sender| BatchCodecParams { sender, partition_count };
        let encoder = LogBatchEncoder::new(context(me));
        let decoder = LogBatchDecoder::new(context(peer_replica_identity));
        if let Some(open) = self.connections.get_mut(&connection_id) {
            open.end_mut(local_side_index).link =
                Some(EstablishedLink { peer_replica_identity, id, encoder, decoder });
        }
        self.add_to_trace_hash(&("linked", process, peer_replica_identity));
        self.handle_replication_event(process, Event::Connected { peer: peer_replica_identity, link: id });
        if let Some(older) = older {
            self.close_connection(older.connection_id, older.local_side_index);
        }
    }

    /// Closes one side of a connection, and notifies the other side.
    pub(super) fn close_connection(&mut self, conn: u64, side: usize) {
        self.send_frame(conn, side, Frame::Close);
        self.close_without_notifying_peer(conn, side);
    }

    /// Closes one side of a connection without notifying the other side.
    fn close_without_notifying_peer(&mut self, conn: u64, side: usize) {
        let Some(connection) = self.connections.get_mut(&conn) else { return };
        let end = connection.end_mut(side);
        if !std::mem::replace(&mut end.is_open, false) {
            return;
        }
        end.inbox.clear();
        let process = end.process_id();
        let link = end.link.take();
        if let Some(link) = link {
            let peer = link.peer_replica_identity.replica;
            // A newer link to the same peer may have replaced this one, and must stay registered.
            if let Some(running) = self.running_node(process)
                && running.links_by_peer.get(&peer).is_some_and(|current| current.id == link.id)
            {
                running.links_by_peer.remove(&peer);
            }
            self.add_to_trace_hash(&("unlinked", process, peer));
            self.handle_replication_event(process, Event::Disconnected { peer, link: link.id });
            self.redial_after_inbound_link_closed(process, peer);
        }
        if side == 0 {
            self.schedule_redial(conn);
        }
        if self
            .connections
            .get(&conn)
            .is_some_and(|connection| connection.ends.iter().all(|end| !end.is_open))
        {
            self.schedule_connection_cleanup(conn);
        }
    }

    /// Breaks both ends of a connection immediately, and drops the frames in flight.
    pub(super) fn reset_connection(&mut self, conn: u64) {
        if let Some(connection) = self.connections.get_mut(&conn) {
            connection.outgoing_streams.iter_mut().for_each(FrameStream::clear);
        }
        self.close_without_notifying_peer(conn, 0);
        self.close_without_notifying_peer(conn, 1);
    }

    /// Closes all connections of a node, as the OS does when a process exits.
    pub(super) fn close_node_connections(&mut self, node: NodeId) {
        let Some(machine) = self.machine_mut(node) else { return };
        let generation = machine.process_generation;
        let ends: Vec<(u64, usize)> = self.open_connection_ends((node, generation));
        for (conn, side) in ends {
            self.send_frame(conn, side, Frame::Close);
            if let Some(connection) = self.connections.get_mut(&conn) {
                connection.end_mut(side).is_open = false;
            }
        }
    }

    fn open_connection_ends(&self, process: (NodeId, u64)) -> Vec<(u64, usize)> {
        let sides = self
            .connections
            .iter()
            .flat_map(|(id, conn)| [(*id, 0, conn.endpoint_on_side(0)), (*id, 1, conn.endpoint_on_side(1))]);
        sides
            .filter(|(_, _, end)| end.process_id() == process && end.is_open)
            .map(|(id, side, _)| (id, side))
            .collect()
    }

    /// Returns the IDs of the open connections between two nodes.
    pub(super) fn connections_between(&self, a: NodeId, b: NodeId) -> Vec<u64> {
        let between = |conn: &LinkConnection| {
            let one = conn.endpoint_on_side(0);
            let other = conn.endpoint_on_side(1);
            one.is_open && other.is_open && [(a, b), (b, a)].contains(&(one.node, other.node))
        };
        self.connections.iter().filter(|(_, conn)| between(conn)).map(|(id, _)| *id).collect()
    }

    fn schedule_connection_cleanup(&mut self, conn: u64) {
        self.schedule_after_us(10_000_000, move |world| {
            world.connections.remove(&conn);
        });
    }
}
