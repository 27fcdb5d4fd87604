//! A region of in-sync machines with ordered links and one partition.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use crdts::CvRDT;
use sojourn_model::session::epoch::includes_all_writes;
use sojourn_model::session::{Dot, Origin, Partition, ReplicaId, VersionVector};

use crate::in_sync::{FailoverStatus, InSyncMachine, Input, Message, Nodes, Roster, Surroundings};
use crate::vectors::PartitionVectors;

const PARTITION: Partition = Partition(0);

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Frame {
    Message(Message),
    Writes(VersionVector),
    /// The last write of the recipient that the sender has received.
    Ack(u64),
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Replica {
    applied: VersionVector,
    stores_nothing: bool,
    /// The neighbor whose writes this replica acknowledges without applying them.
    pub(super) defers: Option<u16>,
    pub(super) cannot_dial: BTreeSet<u16>,
    pub(super) is_busy: bool,
}

impl Surroundings for Replica {
    fn is_busy(&self) -> bool {
        self.is_busy
    }

    fn writes_for(&self, _: ReplicaId) -> PartitionVectors {
        [(PARTITION, self.applied.clone())].into()
    }

    fn lacks(&self, _: Partition, writes: &VersionVector) -> bool {
        !self.stores_nothing && !includes_all_writes(&self.applied, writes)
    }

    fn vector(&self, _: Partition) -> VersionVector {
        self.applied.clone()
    }

    fn has_deferred_entries(&self, neighbor: ReplicaId) -> bool {
        self.defers == Some(neighbor.0)
    }

    fn is_lagging(&self, _: ReplicaId, _: bool) -> bool {
        false
    }

    fn dial_delay(&self, neighbor: ReplicaId) -> Duration {
        if self.cannot_dial.contains(&neighbor.0) { Duration::MAX } else { Duration::ZERO }
    }

    fn is_caught_up(&self) -> bool {
        true
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Node {
    pub(super) machine: InSyncMachine,
    pub(super) replica: Replica,
    origin: Origin,
    acks: BTreeMap<u16, u64>,
    /// The write that a client is waiting for: the state that it produced, and the status that it was made under.
    unacknowledged: Option<(VersionVector, FailoverStatus)>,
    /// The hash that a forwarder of that write would compare with its own.
    written_under: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Region {
    pub(super) nodes: Vec<Node>,
    /// The frames in flight from one node to another, with the times at which they were sent.
    links: BTreeMap<(u16, u16), VecDeque<(Duration, Frame)>>,
    pub(super) now: Duration,
    is_minority_allowed: bool,
    acknowledged: VersionVector,
    /// The state that the newest acknowledged write produced, and that write.
    newest_acknowledged: Option<(VersionVector, Dot)>,
    pub(super) acknowledged_at: Duration,
    pub(super) had_two_owners: bool,
    pub(super) had_stale_reader: bool,
    pub(super) had_lost_update: bool,
}

pub(super) fn nodes(ids: impl IntoIterator<Item = u16>) -> Nodes {
    ids.into_iter().map(ReplicaId).collect()
}

impl Region {
    /// Returns a region in which all nodes are members and have leases.
    pub(super) fn new(size: u16, is_minority_allowed: bool) -> Self {
        Self::with_replicas(size, size, is_minority_allowed)
    }

    /// Like [`Self::new`], but only the first `replica_count` nodes store the partition.
    pub(super) fn with_replicas(size: u16, replica_count: u16, is_minority_allowed: bool) -> Self {
        let mut region =
            Self { nodes: vec![Node::default(); size.into()], is_minority_allowed, ..Self::default() };
        region.ids().for_each(|id| region.node_mut(id).replica.stores_nothing = id > replica_count);
        region.ids().for_each(|id| region.restart(id));
        region.connect_all();
        for _ in 0..10 {
            region.pass(Duration::from_millis(100), &[]);
            region.deliver_while(|_, _, _| true);
        }
        assert_eq!(region.readers(), Vec::from_iter(1..=replica_count));
        region.acknowledged_at = region.now;
        region
    }

    pub(super) fn ids(&self) -> impl Iterator<Item = u16> + use<> {
        1..=u16::try_from(self.nodes.len()).unwrap()
    }

    pub(super) fn node(&self, id: u16) -> &Node {
        &self.nodes[usize::from(id) - 1]
    }

    pub(super) fn node_mut(&mut self, id: u16) -> &mut Node {
        &mut self.nodes[usize::from(id) - 1]
    }

    /// Starts a new process without links. It keeps its data, and forgets its set and its grants.
    pub(super) fn restart(&mut self, id: u16) {
        self.ids().for_each(|other| self.disconnect(id, other));
        let group = nodes(self.ids().filter(|id| !self.node(*id).replica.stores_nothing));
        let separable_groups = (group.len() < self.nodes.len()).then_some(group).into_iter().collect();
        let roster = Roster {
            separable_groups,
            nodes: nodes(self.ids()),
            voters: nodes(self.ids()),
            ..Roster::default()
        };
        let machine = InSyncMachine::new(ReplicaId(id), roster, Duration::from_secs(4), self.now);
        let node = self.node_mut(id);
        let origin = Origin { replica: ReplicaId(id), incarnation: node.origin.incarnation + 1 };
        *node = Node { machine, origin, replica: node.replica.clone(), ..Node::default() };
        self.handle(id, Input::MinorityAllowed(self.is_minority_allowed));
        self.handle(id, Input::Serving(true));
    }

    pub(super) fn connect(&mut self, a: u16, b: u16) {
        if a != b && !self.links.contains_key(&(a, b)) {
            for (from, to) in [(a, b), (b, a)] {
                let catch_up = Frame::Writes(self.node(from).replica.applied.clone());
                self.links.insert((from, to), VecDeque::new());
                self.handle(from, Input::Connected(self.node(to).origin));
                self.send(from, to, catch_up);
            }
        }
    }

    pub(super) fn connect_all(&mut self) {
        self.ids().for_each(|a| self.ids().for_each(|b| self.connect(a, b)));
    }

    pub(super) fn disconnect(&mut self, a: u16, b: u16) {
        for (from, to) in [(a, b), (b, a)] {
            if self.links.remove(&(from, to)).is_some() {
                self.node_mut(from).acks.remove(&to);
                self.handle(from, Input::Disconnected(ReplicaId(to)));
            }
        }
    }

    pub(super) fn pass(&mut self, time: Duration, paused: &[u16]) {
        self.now += time;
        for id in self.ids().filter(|id| !paused.contains(id)) {
            self.handle(id, Input::LeasesNeeded);
        }
    }

    pub(super) fn handle(&mut self, id: u16, input: Input) {
        let now = self.now;
        let node = self.node_mut(id);
        let mut outbox = Vec::new();
        node.machine.handle(input, now, &node.replica, &mut outbox);
        for (to, message) in outbox {
            self.send(id, to.0, Frame::Message(message));
        }
        self.ids().for_each(|id| self.acknowledge_if_allowed(id));
        self.had_two_owners |= self.owners().len() > 1;
        let is_stale = |id| !includes_all_writes(&self.node(id).replica.applied, &self.acknowledged);
        self.had_stale_reader |= self.ids().any(|id| is_stale(id) && self.may_read(id));
    }

    fn send(&mut self, from: u16, to: u16, frame: Frame) {
        if let Some(link) = self.links.get_mut(&(from, to)) {
            link.push_back((self.now, frame));
        }
    }

    pub(super) fn frames_in_flight(&self, from: u16, to: u16) -> usize {
        self.links.get(&(from, to)).map_or(0, VecDeque::len)
    }

    pub(super) fn deliver(&mut self, from: u16, to: u16) {
        let (_, frame) = self.links.get_mut(&(from, to)).unwrap().pop_front().unwrap();
        match frame {
            Frame::Message(message) => {
                if matches!(&message, Message::Request(request) if !request.vectors_of_lagging_partitions.is_empty())
                {
                    self.send(to, from, Frame::Writes(self.node(to).replica.applied.clone()));
                }
                self.handle(to, Input::Received(ReplicaId(from), message));
            }
            Frame::Writes(writes) => {
                let seq = writes.get(&self.node(from).origin);
                if self.node(to).replica.defers != Some(from) && !self.node(to).replica.stores_nothing {
                    self.node_mut(to).replica.applied.merge(writes);
                }
                self.handle(to, Input::Recheck);
                self.send(to, from, Frame::Ack(seq));
            }
            Frame::Ack(seq) => {
                self.node_mut(to).acks.insert(from, seq);
                self.handle(to, Input::Recheck);
            }
        }
    }

    /// Delivers frames for as long as `is_due` accepts the sender, the recipient and the age of one.
    pub(super) fn deliver_while(&mut self, is_due: impl Fn(u16, u16, Duration) -> bool) {
        while let Some((&(from, to), _)) = self.links.iter().find(|((from, to), link)| {
            link.front().is_some_and(|(sent_at, _)| is_due(*from, *to, self.now - *sent_at))
        }) {
            self.deliver(from, to);
        }
    }

    fn may_read(&self, id: u16) -> bool {
        let Node { machine, replica, .. } = self.node(id);
        self.now < machine.lease_state().may_serve_local_reads_until
            && !replica.stores_nothing
            && machine.unavailable_groups().is_empty()
    }

    pub(super) fn readers(&self) -> Vec<u16> {
        self.ids().filter(|id| self.may_read(*id)).collect()
    }

    /// Includes paused nodes, which could resume at any moment.
    pub(super) fn owners(&self) -> Vec<u16> {
        let is_owner = |id: &u16| {
            let state = self.node(*id).machine.lease_state();
            self.now < state.may_commit_writes_until
                && self.may_read(*id)
                && state.nodes_claiming_partition_ownership.first() == Some(&ReplicaId(*id))
        };
        self.ids().filter(is_owner).collect()
    }

    /// Returns the owner, unless a client is already waiting for it.
    pub(super) fn idle_owner(&self) -> Option<u16> {
        self.owners().into_iter().find(|id| self.node(*id).unacknowledged.is_none())
    }

    pub(super) fn write(&mut self, id: u16) {
        let node = self.node_mut(id);
        let dot = Dot { origin: node.origin, seq: node.replica.applied.get(&node.origin) + 1 };
        node.replica.applied.merge(dot.into());
        node.written_under = node.machine.set_and_placement_hash();
        node.unacknowledged = Some((node.replica.applied.clone(), node.machine.failover_status()));
        self.ids().for_each(|to| self.send(id, to, Frame::Writes(dot.into())));
        self.handle(id, Input::Recheck);
    }

    pub(super) fn last_writer(&self) -> Option<u16> {
        self.newest_acknowledged.as_ref().map(|(_, dot)| dot.origin.replica.0)
    }

    fn acknowledge_if_allowed(&mut self, id: u16) {
        let node = self.node(id);
        let Some((state, status)) = node.unacknowledged.clone() else { return };
        let dot = Dot { origin: node.origin, seq: state.get(&node.origin) };
        let is_awaited =
            |other| node.machine.must_wait_for(ReplicaId(other), node.acks.get(&other) >= Some(&dot.seq));
        // Any other node may have forwarded the write, and may already have every receipt that can exist.
        let has_applied = |id: &ReplicaId| self.node(id.0).replica.applied.get(&dot.origin) >= dot.seq;
        let is_witnessed = self.ids().any(|forwarder| {
            let machine = &self.node(forwarder).machine;
            forwarder != id
                && machine.members().iter().all(has_applied)
                && machine.set_and_placement_hash() == node.written_under
                && self.may_read(forwarder)
        });
        let has_all_acks = !self.ids().filter(|other| *other != id).any(is_awaited);
        match status.has_failed_over(self.now, node.machine.failover_status()) {
            has_failed_over if is_witnessed || has_failed_over == Some(false) && has_all_acks => {
                // Of two acknowledged writes, one must have seen the other.
                let newest = self.newest_acknowledged.as_ref();
                if !newest.is_some_and(|(newest, _)| includes_all_writes(newest, &dot.into())) {
                    self.had_lost_update |= !includes_all_writes(&state, &self.acknowledged);
                    self.newest_acknowledged = Some((state, dot));
                }
                self.acknowledged.merge(dot.into());
                self.acknowledged_at = self.now;
            }
            Some(true) => {}
            _ => return,
        }
        self.node_mut(id).unacknowledged = None;
    }

    pub(super) fn is_safe(&self) -> bool {
        !(self.had_two_owners || self.had_stale_reader || self.had_lost_update)
    }
}
