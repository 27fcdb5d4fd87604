//! Runs the region's in-sync set (`crate::in_sync`) on the core's topology, links and replicas.
//!
//! This module is pure: it uses no clock, randomness or I/O.

mod acknowledge;
mod surroundings;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::time::Duration;

use sojourn_base::env::ClockReading;
use sojourn_model::session::{Partition, ReplicaId};
use sojourn_proto::replication::v1::DigestSample;

pub use self::acknowledge::WriteAckStatus;
use self::surroundings::CoreSurroundings;
use super::{Effect, Event, EventContext, PeerControlMessage, ReplicationCore, Topology};
use crate::in_sync::{InSyncMachine, Input, Message, Nodes, RedisLeaseState};
use crate::vectors::PartitionVectors;

/// How often a majority notifies the nodes that it excludes, through other regions.
const EVICTION_NOTICE_INTERVAL: Duration = Duration::from_millis(400);
/// The number of nodes in other regions that each member asks to pass on that notice.
const EVICTION_NOTICE_RELAYS_MAX: usize = 3;

/// An input to the core. [`Event`] is a released enum, so the newer inputs are here.
#[derive(Debug)]
pub(crate) enum CoreInput {
    Event(Event),
    InSync(Input),
    Received {
        from: ReplicaId,
        link: u64,
        message: RegionMessage,
    },
    /// [`Event::Tick`], with what only the driver can observe.
    Tick(DriverWaits),
    SendHeartbeats,
}

/// The messages about in-sync sets, and others for which the released [`PeerControlMessage`] has no variant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum RegionMessage {
    InSync(Message),
    /// A majority is serving without these nodes.
    Evictions(Nodes),
    DigestSamples(Vec<DigestSample>),
    HeartbeatRequest,
}

impl RegionMessage {
    /// Returns the message as the released enum, if that has a variant for it.
    pub(crate) fn into_control_message(self) -> Option<PeerControlMessage> {
        match self {
            Self::InSync(Message::Request(request)) => Some(PeerControlMessage::LeaseRequest(request)),
            Self::InSync(Message::Grant(grant)) => Some(PeerControlMessage::LeaseGrant(grant)),
            Self::InSync(Message::Report(_))
            | Self::Evictions(_)
            | Self::DigestSamples(_)
            | Self::HeartbeatRequest => None,
        }
    }
}

/// What the driver has been waiting for, and for how long.
#[derive(Debug, Default)]
pub(crate) struct DriverWaits {
    /// The neighbors that have not responded to a probe. `Duration::MAX` means that the probe has failed.
    pub(crate) probes: BTreeMap<ReplicaId, Duration>,
    /// The partition and sequence number of the oldest write that a client is waiting for.
    pub(crate) write: Option<(Partition, u64, Duration)>,
    /// Whether timers have recently waited for CPU time.
    pub(crate) is_busy: bool,
}

/// The results of one input.
pub(crate) struct CoreOutput {
    /// Whether the leases or the in-sync set may have changed. If so, publish them before anything else.
    pub(crate) has_in_sync_update: bool,
    /// Send these before executing the effects.
    pub(crate) region_messages: Vec<(ReplicaId, RegionMessage)>,
    pub(crate) effects: Vec<Effect>,
}

pub(super) struct RegionSync {
    machine: InSyncMachine,
    probe_delays: BTreeMap<ReplicaId, Duration>,
    /// The member that alone has delayed a client's write for too long.
    lagging_member: Option<ReplicaId>,
    /// The value of `ReplicationCore::caught_up_until` when the machine last ran.
    caught_up_until: Duration,
    next_eviction_notice_at: Duration,
    is_busy: bool,
    has_update: bool,
    pub(super) outbox: Vec<(ReplicaId, RegionMessage)>,
}

impl RegionSync {
    pub(super) fn new(topology: &Topology, connect_timeout: Duration, now: Duration) -> Self {
        Self {
            machine: InSyncMachine::new(
                topology.local_origin().replica,
                topology.roster(),
                connect_timeout,
                now,
            ),
            probe_delays: BTreeMap::new(),
            lagging_member: None,
            caught_up_until: Duration::ZERO,
            next_eviction_notice_at: now,
            is_busy: false,
            has_update: false,
            outbox: Vec::new(),
        }
    }
}

impl ReplicationCore {
    pub(super) fn record_driver_waits(&mut self, waits: DriverWaits, context: &mut EventContext<'_>) {
        self.region_sync.probe_delays = waits.probes;
        self.region_sync.is_busy = waits.is_busy;
        self.region_sync.lagging_member =
            waits.write.and_then(|write| self.investigate_delayed_write(write, context));
    }

    pub(super) fn take_output(&mut self, effects: Vec<Effect>) -> CoreOutput {
        CoreOutput {
            has_in_sync_update: std::mem::take(&mut self.region_sync.has_update),
            region_messages: std::mem::take(&mut self.region_sync.outbox),
            effects,
        }
    }

    pub(crate) fn in_sync(&self) -> &InSyncMachine {
        &self.region_sync.machine
    }

    /// Returns the wall-clock time of the fastest neighbor outside the set, if that is ahead of this node's.
    pub(crate) fn latest_clock_of_excluded_nodes(&self, now: ClockReading) -> Option<u64> {
        let excluded = self.in_sync().neighbors().filter(|id| !self.in_sync().is_member(*id));
        let lead_ms = excluded.filter_map(|id| self.clock_monitor.lead_ms(id, now)).max()?;
        Some(now.wall_ms.saturating_add(lead_ms))
    }

    /// Returns until when this node may read and write Redis keys locally, and which nodes in the region are
    /// eligible to commit Redis writes.
    #[must_use]
    pub fn redis_lease_state(&self) -> RedisLeaseState {
        let mut state = self.in_sync().lease_state();
        // Leases cover only this region's writes. This deadline also guards against missed logouts from other
        // regions.
        let caught_up_until = self.caught_up_until();
        state.may_serve_local_reads_until = state.may_serve_local_reads_until.min(caught_up_until);
        state.may_commit_writes_until = state.may_commit_writes_until.min(caught_up_until);
        state
    }

    pub(super) fn run_in_sync(&mut self, input: Input, context: &EventContext<'_>) {
        let caught_up_until = self.caught_up_until();
        let sync = &mut self.region_sync;
        let surroundings = CoreSurroundings {
            topology: &self.topology,
            peers: &self.peers,
            storage: context.local_state,
            deferred_origins: context.local_state.origins_with_deferred_writes(),
            probe_delays: &sync.probe_delays,
            is_busy: sync.is_busy,
            lagging_member: sync.lagging_member,
            is_caught_up: context.now < caught_up_until,
            now: context.now,
        };
        let mut outbox = Vec::new();
        sync.machine.handle(input, context.now, &surroundings, &mut outbox);
        sync.outbox.extend(outbox.into_iter().map(|(to, message)| (to, RegionMessage::InSync(message))));
        sync.caught_up_until = caught_up_until;
        sync.has_update = true;
        self.send_eviction_notices(context.now);
    }

    pub(super) fn recheck_in_sync_if_catch_up_changed(&mut self, context: &EventContext<'_>) {
        if self.region_sync.caught_up_until != self.caught_up_until() {
            self.run_in_sync(Input::Recheck, context);
        }
    }

    pub(super) fn on_dial_result(&mut self, peer: ReplicaId, context: &EventContext<'_>) {
        self.region_sync.probe_delays.remove(&peer);
        self.run_in_sync(Input::Recheck, context);
    }

    pub(super) fn on_region_message(
        &mut self,
        from: ReplicaId,
        message: RegionMessage,
        context: &mut EventContext<'_>,
    ) {
        match message {
            RegionMessage::InSync(message) => self.on_in_sync_message(from, message, context),
            RegionMessage::DigestSamples(samples) => self.on_digest_samples(from, &samples, context),
            RegionMessage::HeartbeatRequest => {
                self.send_heartbeat(from, &mut PartitionVectors::new(), context)
            }
            RegionMessage::Evictions(evicted) => {
                for id in evicted {
                    if id == self.topology.local_origin().replica {
                        self.run_in_sync(Input::MajorityElsewhere, context);
                    } else if self.is_connected(id) {
                        self.region_sync.outbox.push((id, RegionMessage::Evictions(Nodes::from([id]))));
                    }
                }
            }
        }
    }

    pub(super) fn on_in_sync_message(
        &mut self,
        from: ReplicaId,
        message: Message,
        context: &mut EventContext<'_>,
    ) {
        if let Message::Request(request) = &message {
            self.send_orphaned_writes(from, &request.vectors_of_lagging_partitions, context);
        }
        self.run_in_sync(Input::Received(from, message), context);
    }

    fn send_eviction_notices(&mut self, now: Duration) {
        if now < self.region_sync.next_eviction_notice_at {
            return;
        }
        let evicted = self.in_sync().nodes_excluded_by_majority();
        if evicted.is_empty() {
            return;
        }
        self.region_sync.next_eviction_notice_at = now + EVICTION_NOTICE_INTERVAL;
        let relays = self
            .peers
            .iter()
            .filter(|(id, peer)| peer.link.is_some() && !self.topology.is_peer_in_same_region(**id));
        let notices = relays.map(|(id, _)| (*id, RegionMessage::Evictions(evicted.clone())));
        self.region_sync.outbox.extend(notices.take(EVICTION_NOTICE_RELAYS_MAX));
    }

    /// Immediately sends node `to` the region's writes that it lacks, and that their writer may never send.
    /// Waiting for gossip would take seconds, during which `to` could not serve.
    fn send_orphaned_writes(
        &mut self,
        to: ReplicaId,
        lagging_vectors: &PartitionVectors,
        context: &mut EventContext<'_>,
    ) {
        for (partition, peer_vector) in lagging_vectors {
            if !self.topology.is_replica_of(to, *partition) {
                continue;
            }
            for (origin, until) in context.local_state.vector(*partition).dots {
                let Some(writer) = self.peers.get(&origin.replica) else { continue };
                let is_writer_healthy = writer.link.is_some()
                    && writer.last_known_origin == Some(origin)
                    && self.in_sync().is_member(origin.replica);
                let is_urgent = match self.in_sync().is_member(to) {
                    true => self.topology.is_peer_in_same_region(origin.replica) && !is_writer_healthy,
                    // An excluded node catches up at the normal pace, unless it may have to replace the writer.
                    false => self.in_sync().suspects_member(origin.replica),
                };
                let received = peer_vector.get(&origin);
                if is_urgent && received < until {
                    self.schedule_catch_up(to, (*partition, origin), received, until, context.now);
                }
            }
        }
        self.send_queued_entries(to, context);
    }
}
