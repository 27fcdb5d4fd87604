//! Three nodes that commit one transaction. It writes two keys, which nodes 1 and 2 own and all nodes replicate.
//!
//! The in-sync set has its own models, so this one only has its promises: a set's leases begin after those of all
//! earlier sets have ended, and once its members have each other's writes.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use sojourn_model::session::{Key, Partition, ReplicaId};

use crate::commit::{
    CommitMachine, Decision, Effect, Input, Intent, JournalEntry, Message, Publisher, SavedState,
    StagedWrite, SyncPoint,
};
use crate::in_sync::{InSyncSet, Nodes, Standing};

pub(super) const IDS: [u16; 3] = [1, 2, 3];
const OWNERS: [u16; 2] = [1, 2];
const INTENT_ID: u64 = 7;

/// The keys that have the transaction's value, with one bit per owner.
type Written = u8;
pub(super) const BOTH_KEYS: Written = 0b11;

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Log {
    pub(super) saved: SavedState,
    pub(super) written: Written,
}

/// An effect that takes time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Task {
    Sync(SyncPoint),
    Publish(Publisher),
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Node {
    machine: CommitMachine,
    pub(super) log: Log,
    /// What survives a power loss. It is tracked only for a transaction that must survive one.
    synced_log: Log,
    pub(super) is_blocked: bool,
    /// All other nodes have links to each other.
    pub(super) is_isolated: bool,
    tasks: VecDeque<Task>,
    renewal_above: Option<u64>,
}

/// What a client has seen that reads both keys at every node, after every step.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Reader {
    pub(super) saw_new_value: bool,
    /// The transaction's locks have ended, so other writes may have relied on the old value.
    pub(super) saw_old_value_in_later_set: bool,
    pub(super) saw_old_value_after_commit: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Region {
    nodes: Vec<Node>,
    links: BTreeMap<(u16, u16), VecDeque<Message>>,
    needs_sync: bool,
    pub(super) is_minority_allowed: bool,
    /// The only set whose leases are valid.
    leased: InSyncSet,
    /// The number of the set under which the transaction was submitted, and its coordinator.
    submitted: Option<(u64, u16)>,
    pub(super) is_answered: bool,
    pub(super) reader: Reader,
}

fn intent(needs_sync: bool) -> Arc<Intent> {
    let write = |owner: u16| StagedWrite {
        key: Key(u128::from(owner).to_be_bytes()),
        partition: Partition(owner),
        owner: ReplicaId(owner),
        entry: Bytes::new(),
    };
    Arc::new(Intent { id: INTENT_ID, writes: OWNERS.map(write).into(), needs_sync, ..Intent::default() })
}

fn key_of(owner: u16) -> Written {
    1 << (owner - 1)
}

impl Node {
    fn start(id: u16, log: Log, synced_log: Log) -> Self {
        let machine = CommitMachine::new(ReplicaId(id), log.saved.clone());
        Self {
            machine,
            log,
            synced_log,
            is_blocked: false,
            is_isolated: true,
            tasks: VecDeque::new(),
            renewal_above: None,
        }
    }

    fn journal(&mut self, entry: JournalEntry) {
        let saved = &mut self.log.saved;
        match entry {
            JournalEntry::Store(intent) => drop(saved.intents.insert(intent.id, (intent, Decision::Unknown))),
            JournalEntry::Decide(id) => saved.intents.get_mut(&id).unwrap().1 = Decision::Committed,
            JournalEntry::Erase(id) => drop(saved.intents.remove(&id).unwrap()),
            JournalEntry::Settle(set) => saved.settled = set,
        }
    }
}

impl Region {
    /// Returns a region in which all nodes serve.
    pub(super) fn new(needs_sync: bool) -> Self {
        let mut region = Self {
            nodes: IDS.map(|id| Node::start(id, Log::default(), Log::default())).into(),
            links: BTreeMap::new(),
            needs_sync,
            is_minority_allowed: false,
            leased: InSyncSet::default(),
            submitted: None,
            is_answered: false,
            reader: Reader::default(),
        };
        IDS.into_iter().for_each(|id| region.connect(id));
        region.propose(1, &IDS);
        region.run();
        IDS.into_iter().for_each(|id| region.sync(id));
        region
    }

    pub(super) fn node(&self, id: u16) -> &Node {
        &self.nodes[usize::from(id) - 1]
    }

    fn node_mut(&mut self, id: u16) -> &mut Node {
        &mut self.nodes[usize::from(id) - 1]
    }

    pub(super) fn set_of(&self, id: u16) -> &InSyncSet {
        self.node(id).machine.set()
    }

    fn handle(&mut self, id: u16, input: Input) {
        let mut effects = Vec::new();
        self.node_mut(id).machine.handle(input, &mut effects);
        effects.into_iter().for_each(|effect| self.execute(id, effect));
    }

    fn execute(&mut self, id: u16, effect: Effect) {
        let is_coordinator = self.submitted == Some((self.set_of(id).number, id));
        let node = &mut self.nodes[usize::from(id) - 1];
        match effect {
            Effect::Send(to, message) => {
                self.links.entry((id, to.0)).and_modify(|link| link.push_back(message));
            }
            Effect::Journal(entry) => node.journal(entry),
            Effect::Sync(point) => node.tasks.push_back(Task::Sync(point)),
            Effect::Block(_) => node.is_blocked = true,
            Effect::Unblock(_) => node.is_blocked = false,
            Effect::Publish(_, publisher) => {
                node.log.written |= if publisher == Publisher::Owner { key_of(id) } else { 0 };
                node.tasks.push_back(Task::Publish(publisher));
            }
            Effect::Finished { is_committed, .. } => self.is_answered |= is_committed && is_coordinator,
            Effect::LeftSet => {
                node.tasks.clear();
                node.renewal_above = None;
            }
            Effect::RenewSet(above) => node.renewal_above = Some(above),
            Effect::PinOwners => {}
        }
    }

    fn has_leases(&self, id: u16) -> bool {
        let members = &self.set_of(id).members;
        *self.set_of(id) == self.leased && members.contains(&ReplicaId(id))
            || self.is_minority_allowed && *members == Nodes::from([ReplicaId(id)])
    }

    pub(super) fn is_serving(&self, id: u16) -> bool {
        self.has_leases(id) && self.node(id).machine.is_serving(self.set_of(id))
    }

    fn are_linked(&self, a: u16, b: u16) -> bool {
        a == b || self.links.contains_key(&(a, b))
    }

    fn reaches_members(&self, id: u16) -> bool {
        self.set_of(id).members.iter().all(|member| self.are_linked(id, member.0))
    }

    pub(super) fn may_submit(&self, coordinator: u16) -> bool {
        self.submitted.is_none() && OWNERS.into_iter().chain([coordinator]).all(|id| self.is_serving(id))
    }

    pub(super) fn submit(&mut self, coordinator: u16) {
        self.submitted = Some((self.leased.number, coordinator));
        self.handle(coordinator, Input::Submit(intent(self.needs_sync)));
    }

    /// Returns whether `to` has a set to learn from `from`, or a message to receive.
    pub(super) fn may_deliver(&self, from: u16, to: u16) -> bool {
        self.links
            .get(&(from, to))
            .is_some_and(|link| !link.is_empty() || self.set_of(from) > self.set_of(to))
    }

    /// On a link, the report of a set precedes the messages under that set.
    pub(super) fn deliver(&mut self, from: u16, to: u16) {
        let message = self.links.get_mut(&(from, to)).unwrap().pop_front();
        let set = message.as_ref().map_or(self.set_of(from), |message| &message.set).clone();
        self.adopt(to, set);
        if let Some(message) = message {
            self.handle(to, Input::Received(ReplicaId(from), message));
        }
    }

    pub(super) fn propose(&mut self, id: u16, members: &[u16]) {
        let number = self.set_of(id).number.max(self.node(id).renewal_above.unwrap_or(0)) + 1;
        let members = members.iter().copied().map(ReplicaId).collect();
        self.adopt(id, InSyncSet { number, members, is_forced: false });
    }

    fn adopt(&mut self, id: u16, set: InSyncSet) {
        if set <= *self.set_of(id) {
            return;
        }
        let standing = match set.members.len() {
            _ if !set.members.contains(&ReplicaId(id)) => Standing::Inactive,
            1 => Standing::Minority,
            _ => Standing::Majority,
        };
        self.handle(id, Input::Set(set, standing));
        self.grant_leases(id);
    }

    fn grant_leases(&mut self, id: u16) {
        let set = self.set_of(id).clone();
        let members = || set.members.iter().map(|member| member.0);
        let is_agreed = members().all(|member| *self.set_of(member) == set && self.reaches_members(member));
        if is_agreed && set.members.len() > 1 {
            let written = members().fold(0, |written, member| written | self.node(member).log.written);
            members().for_each(|member| self.node_mut(member).log.written = written);
            self.leased = set;
        }
    }

    /// Returns the members that this node would propose, if it needs a new set.
    pub(super) fn wanted_members(&self, id: u16) -> Option<Vec<u16>> {
        let reachable: Vec<u16> = IDS.into_iter().filter(|other| self.are_linked(id, *other)).collect();
        let is_current = reachable.iter().all(|other| self.set_of(*other) <= self.set_of(id));
        let has_other_members = !self.set_of(id).members.iter().map(|member| &member.0).eq(&reachable);
        let wants_renewal = self.node(id).renewal_above.is_some() && self.has_leases(id);
        // The choice of the proposer makes no difference to the machines.
        let is_proposer = wants_renewal || has_other_members && reachable[0] == id;
        (is_current && is_proposer && (reachable.len() > 1 || self.is_minority_allowed)).then_some(reachable)
    }

    pub(super) fn may_finish_task(&self, id: u16) -> bool {
        match self.node(id).tasks.front() {
            None => false,
            Some(Task::Sync(_)) => true,
            Some(Task::Publish(Publisher::Owner)) => self.has_leases(id) && self.reaches_members(id),
            Some(Task::Publish(Publisher::Replica)) => self.has_leases(id),
        }
    }

    pub(super) fn finish_task(&mut self, id: u16) {
        let set = self.set_of(id).clone();
        let task = self.node_mut(id).tasks.pop_front().unwrap();
        let input = match task {
            Task::Sync(point) => Input::Synced(set, point),
            Task::Publish(Publisher::Owner) => {
                set.members.iter().for_each(|member| self.node_mut(member.0).log.written |= key_of(id));
                // With the owner, this is a majority.
                self.sync(set.members.iter().rfind(|member| member.0 != id).unwrap().0);
                Input::Published(set, INTENT_ID, BTreeSet::from([Partition(id)]))
            }
            Task::Publish(Publisher::Replica) => {
                self.node_mut(id).log.written = BOTH_KEYS;
                Input::Published(set, INTENT_ID, OWNERS.map(Partition).into())
            }
        };
        self.sync(id);
        self.handle(id, input);
    }

    fn sync(&mut self, id: u16) {
        if self.needs_sync {
            let node = self.node_mut(id);
            node.synced_log = node.log.clone();
        }
    }

    /// Another region passes writes on even between nodes that have no link.
    pub(super) fn gossip(&mut self) {
        let written = self.nodes.iter().fold(0, |written, node| written | node.log.written);
        self.nodes.iter_mut().for_each(|node| node.log.written = written);
    }

    pub(super) fn isolate(&mut self, id: u16) {
        self.node_mut(id).is_isolated = true;
        self.links.retain(|(from, to), _| ![*from, *to].contains(&id));
    }

    pub(super) fn connect(&mut self, id: u16) {
        self.node_mut(id).is_isolated = false;
        for other in IDS {
            if !self.node(other).is_isolated && !self.are_linked(id, other) {
                for (from, to) in [(id, other), (other, id)] {
                    self.links.insert((from, to), VecDeque::new());
                    self.handle(from, Input::Connected { peer: ReplicaId(to), runs_previous_release: false });
                }
            }
        }
        self.grant_leases(id);
    }

    /// The new process has no links. If the transaction must survive a power loss, this is one.
    pub(super) fn restart(&mut self, id: u16) {
        self.isolate(id);
        self.submitted.iter_mut().filter(|(_, coordinator)| *coordinator == id).for_each(|(_, id)| *id = 0);
        let Node { log, synced_log, .. } = self.node(id).clone();
        *self.node_mut(id) =
            Node::start(id, if self.needs_sync { synced_log.clone() } else { log }, synced_log);
    }

    pub(super) fn read(&mut self) {
        let is_readable = |id: &u16| self.is_serving(*id) && !self.node(*id).is_blocked;
        let values: Vec<Written> =
            IDS.into_iter().filter(is_readable).map(|id| self.node(id).log.written).collect();
        self.reader.saw_new_value |= values.iter().any(|written| *written != 0);
        if values.iter().any(|written| *written != BOTH_KEYS) {
            self.reader.saw_old_value_after_commit |= self.reader.saw_new_value || self.is_answered;
            if self.submitted.is_some_and(|(number, _)| self.leased.number > number) {
                // The client bases a write on that value. Under `SYNCED`, a majority syncs that write.
                self.reader.saw_old_value_in_later_set = true;
                self.leased.members.clone().iter().take(2).for_each(|member| self.sync(member.0));
            }
        }
    }

    pub(super) fn has_intent(&self) -> bool {
        self.nodes
            .iter()
            .flat_map(|node| [&node.log, &node.synced_log])
            .any(|log| !log.saved.intents.is_empty())
    }

    pub(super) fn is_finished_everywhere(&self) -> bool {
        let is_finished = |node: &Node| !node.is_blocked && node.log.saved.intents.is_empty();
        IDS.into_iter().all(|id| self.is_serving(id) && is_finished(self.node(id)))
    }

    /// Takes every step that needs no change of the links.
    pub(super) fn run(&mut self) {
        let mut pairs = IDS.into_iter().flat_map(|from| IDS.map(|to| (from, to)));
        if let Some((from, to)) = pairs.find(|(from, to)| self.may_deliver(*from, *to)) {
            self.deliver(from, to);
        } else if let Some(id) = IDS.into_iter().find(|id| self.may_finish_task(*id)) {
            self.finish_task(id);
        } else if let Some((id, members)) =
            IDS.into_iter().find_map(|id| Some((id, self.wanted_members(id)?)))
        {
            self.propose(id, &members);
        } else {
            return;
        }
        self.run();
    }
}
