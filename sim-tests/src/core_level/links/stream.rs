//! One direction of a connection. Frames arrive in order, and are delayed by latency, retransmissions and
//! network partitions.

use std::collections::VecDeque;

use sojourn_node::env::Rng;

use super::{Frame, LinkConnection};
use crate::core_level::SimulatedWorld;
use crate::core_level::network::{NetworkFault, Reachability};
use crate::internal::plan::NetworkPartitionMode;

/// TCP's initial retransmission timeout.
const INITIAL_RETRANSMIT_TIMEOUT_US: u64 = 200_000;

/// The probability that a lost packet resets the connection, in parts per thousand.
const RESET_CHANCE_ON_PACKET_LOSS_PERMILLE: u32 = 20;

/// The probability, in percent, that a connection is reset when a network partition heals. It applies only if
/// the partition dropped frames of that connection.
const RESET_CHANCE_AFTER_PARTITION_PERCENT: u32 = 50;

/// The frames in flight in one direction of a connection.
#[derive(Default)]
pub(super) struct FrameStream {
    in_flight_frames: VecDeque<Frame>,
    latest_scheduled_arrival_us: u64,
    /// The number of frames that would have arrived by now, but that a network partition is holding back.
    frames_blocked_by_network_fault: usize,
    /// Whether a network partition dropped any frame of this stream, instead of only delaying it. If so, the
    /// connection may be reset when the partition heals.
    has_dropped_frames: bool,
}

impl FrameStream {
    pub(super) fn clear(&mut self) {
        *self = Self { latest_scheduled_arrival_us: self.latest_scheduled_arrival_us, ..Self::default() };
    }
}

impl SimulatedWorld {
    /// Sends a frame from one side of a connection. Packet loss delays the frame or resets the connection.
    pub(in crate::core_level) fn send_frame(&mut self, conn: u64, side: usize, frame: Frame) {
        let Some(connection) =
            self.connections.get(&conn).filter(|connection| connection.endpoint_on_side(side).is_open)
        else {
            return;
        };
        let from = connection.endpoint_on_side(side).node;
        let to = connection.endpoint_on_side(side ^ 1).node;
        let mut delay_us = self.sample_latency_us(from, to);
        let loss = |effect: &NetworkFault| match effect {
            NetworkFault::PacketLoss { loss_rate_permille } => Some(*loss_rate_permille),
            _ => None,
        };
        let mut retransmit_delay_us = INITIAL_RETRANSMIT_TIMEOUT_US;
        while let Some(fault) = self.network.pick_fault_affecting_message(&mut self.rng, loss) {
            self.record_fault_had_effect(fault);
            if self.rng.random_range(0..1_000) < RESET_CHANCE_ON_PACKET_LOSS_PERMILLE {
                return self.schedule_after_us(0, move |world| world.reset_connection(conn));
            }
            delay_us += retransmit_delay_us;
            retransmit_delay_us = (retransmit_delay_us * 2).min(3_000_000);
        }
        let at_us = self.now_us() + delay_us;
        let Some(stream) =
            self.connections.get_mut(&conn).and_then(|connection| connection.outgoing_streams.get_mut(side))
        else {
            return;
        };
        stream.in_flight_frames.push_back(frame);
        // A frame never arrives before the previous one, even if its own latency is lower.
        stream.latest_scheduled_arrival_us = stream.latest_scheduled_arrival_us.max(at_us);
        let at_us = stream.latest_scheduled_arrival_us;
        self.schedule_at_us(at_us, move |world| world.deliver_next_frame(conn, side));
    }

    /// Delivers the next frame of a stream, unless a network partition blocks it.
    fn deliver_next_frame(&mut self, conn: u64, side: usize) {
        let Some(connection) = self.connections.get(&conn) else { return };
        let path = self
            .network
            .reachability(connection.endpoint_on_side(side).node, connection.endpoint_on_side(side ^ 1).node);
        let Some(stream) =
            self.connections.get_mut(&conn).and_then(|connection| connection.outgoing_streams.get_mut(side))
        else {
            return;
        };
        if let Reachability::Blocked { fault_index, mode } = path {
            stream.frames_blocked_by_network_fault += 1;
            stream.has_dropped_frames |= mode == NetworkPartitionMode::Drop;
            return self.record_fault_had_effect(fault_index);
        }
        if stream.frames_blocked_by_network_fault > 0 {
            stream.frames_blocked_by_network_fault += 1;
            return;
        }
        if let Some(frame) = stream.in_flight_frames.pop_front() {
            self.deliver_frame(conn, side ^ 1, frame);
        }
    }

    fn deliver_frame(&mut self, conn: u64, side: usize, frame: Frame) {
        let Some(connection) = self.connections.get_mut(&conn) else { return };
        let end = connection.end_mut(side);
        if end.is_open
            && self
                .machines
                .get(usize::from(end.node.0))
                .is_some_and(|node| node.process_generation == end.process_generation)
        {
            end.inbox.push_back(frame);
            return self.process_inbox(conn, side);
        }
        // The receiving process is gone. A restarted node resets the unknown connection, but a node that is
        // down does not respond.
        let is_running =
            self.machines.get(usize::from(end.node.0)).is_some_and(|node| node.running_process.is_some());
        end.is_open = false;
        if is_running {
            self.schedule_after_us(0, move |world| world.close_without_notifying_peer(conn, side ^ 1));
        } else if !connection.endpoint_on_side(side ^ 1).is_open {
            self.schedule_connection_cleanup(conn);
        }
    }

    /// Resumes delivery on every stream whose network partition has healed.
    pub(in crate::core_level) fn deliver_blocked_frames(&mut self) {
        let is_unblocked = |world: &Self, conn: &LinkConnection, side: usize| {
            conn.outgoing_streams.get(side).is_some_and(|stream| stream.frames_blocked_by_network_fault > 0)
                && world
                    .network
                    .reachability(conn.endpoint_on_side(side).node, conn.endpoint_on_side(side ^ 1).node)
                    == Reachability::Reachable
        };
        let waiting: Vec<(u64, usize)> = self
            .connections
            .iter()
            .flat_map(|(id, conn)| [(*id, conn, 0), (*id, conn, 1)])
            .filter(|(_, conn, side)| is_unblocked(self, conn, *side))
            .map(|(id, _, side)| (id, side))
            .collect();
        for (conn, side) in waiting {
            let Some(connection) = self.connections.get_mut(&conn) else { continue };
            let from = connection.endpoint_on_side(side).node;
            let to = connection.endpoint_on_side(side ^ 1).node;
            let Some(stream) = connection.outgoing_streams.get_mut(side) else { continue };
            let blocked_frames = std::mem::take(&mut stream.frames_blocked_by_network_fault);
            if std::mem::take(&mut stream.has_dropped_frames)
                && self.rng.random_range(0..100) < RESET_CHANCE_AFTER_PARTITION_PERCENT
            {
                self.reset_connection(conn);
                continue;
            }
            let delay_us = self.sample_latency_us(from, to);
            for _ in 0..blocked_frames {
                self.schedule_after_us(delay_us, move |world| world.deliver_next_frame(conn, side));
            }
        }
    }
}
