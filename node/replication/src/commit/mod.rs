//! The state machine that commits a transaction atomically within a region.
//!
//! **No node applies any part of an [`Intent`] until every member of the in-sync set has stored all of it.** The node
//! that coordinates the commit waits for the responses to each step (`steps`):
//!
//! 1. *Stage:* every member stores the intent, and makes requests for its keys wait.
//! 2. *Apply:* the owners publish their writes, and wait for the region to acknowledge them.
//! 3. *Retire:* every member forgets the intent, and releases its keys.
//!
//! A commit has no timeout and no abort. After any failure there is a new set, whose members agree on the intents to
//! finish before they serve (`recovery`). A link that reopens may have lost messages, so it causes a new set too.
//!
//! Besides transactions on several keys, any write that ends a key's generation is staged, unless it is a
//! logout. If a failed owner delivered it late, it would undo the writes that followed. A late logout should
//! win, and other late writes lose by timestamp, because a new set advances its clocks past those of the
//! excluded nodes.
//!
//! This module is pure: it uses no clock, randomness or I/O.

mod messages;
mod recovery;
mod steps;
#[cfg(test)]
mod tests;

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use sojourn_model::session::{Partition, ReplicaId};

pub(crate) use self::messages::{Body, Decision, Holdings, Message};
pub use self::messages::{INTENT_BYTES_MAX, Intent, StagedWrite};
use self::steps::Progress;
use crate::in_sync::{InSyncSet, Nodes, Standing};

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Input {
    /// The current in-sync set. Repeating it has no effect.
    Set(InSyncSet, Standing),
    Connected {
        peer: ReplicaId,
        runs_previous_release: bool,
    },
    Received(ReplicaId, Message),
    /// Starts a commit. The machine must be serving under the set in which the owners have locked the keys.
    Submit(Arc<Intent>),
    /// Completes [`Effect::Sync`].
    Synced(InSyncSet, SyncPoint),
    /// Completes [`Effect::Publish`], which has written to these partitions.
    Published(InSyncSet, u64, BTreeSet<Partition>),
}

/// The caller executes effects in order. A crash may undo the last writes to the journal, back to the last sync.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Effect {
    Send(ReplicaId, Message),
    Journal(JournalEntry),
    Sync(SyncPoint),
    /// Makes requests for the intent's written keys wait.
    Block(Arc<Intent>),
    Unblock(Arc<Intent>),
    Publish(Arc<Intent>, Publisher),
    /// The intent is gone from this node. If it is not committed, another set may still have applied it.
    Finished {
        intent: Arc<Intent>,
        is_committed: bool,
    },
    /// This node has left a set, so the locks of its unfinished commits have ended.
    LeftSet,
    /// Asks for a new set with the same members, and a higher number than this one.
    RenewSet(u64),
    /// Asks for a new set as soon as a partition moves.
    PinOwners,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum JournalEntry {
    Store(Arc<Intent>),
    Decide(u64),
    Erase(u64),
    Settle(InSyncSet),
}

/// What the journal contains.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct SavedState {
    pub(crate) settled: InSyncSet,
    pub(crate) intents: BTreeMap<u64, (Arc<Intent>, Decision)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum SyncPoint {
    Intent(u64),
    Settlement,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Publisher {
    /// Publishes the writes that this node has prepared, and waits for the region.
    Owner,
    /// Waits for the set's leases, and then publishes the writes to this node's replicas that they lack.
    Replica,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct CommitMachine {
    me: ReplicaId,
    /// The last majority whose kept intents this node has stored.
    settled: InSyncSet,
    since_settled: SinceSettled,
    intents: BTreeMap<u64, HeldIntent>,
    /// These nodes take no part. While one is in the cluster, the upgrade is not finalized and nothing is staged.
    previous_release: Nodes,
    /// The highest set under which a message has arrived before this node knew that set.
    missed_set: InSyncSet,
    round: Round,
}

/// Where this process has been since the last majority that its node has settled.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum SinceSettled {
    /// It has restarted, or was no member, so it may lack an intent that the majority has applied.
    Unknown,
    InMajority,
    InMinority,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct HeldIntent {
    intent: Arc<Intent>,
    decision: Decision,
    is_blocking: bool,
}

/// What lasts only as long as one set.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Round {
    set: InSyncSet,
    participants: Nodes,
    phase: Phase,
    /// Whether a message may have been lost, so that only a new set can make progress.
    is_broken: bool,
    holdings: BTreeMap<ReplicaId, Holdings>,
    /// The kept intents that other members have sent.
    received: BTreeMap<u64, Arc<Intent>>,
    settled_members: Nodes,
    /// The intents that were kept from earlier sets.
    kept: BTreeSet<u64>,
    /// The node that waits for this one's response about an intent.
    coordinators: BTreeMap<u64, ReplicaId>,
    coordinated: BTreeMap<u64, Progress>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum Phase {
    /// This node is no member, or the set may not serve.
    #[default]
    Inactive,
    AwaitingHoldings,
    AwaitingKeptIntents,
    /// This node has stored the kept intents.
    AwaitingMembers,
    Serving,
}

/// Collects effects, and the messages that this node sends to itself.
struct Outbox<'a> {
    effects: &'a mut Vec<Effect>,
    loopback: VecDeque<Body>,
}

impl CommitMachine {
    pub(crate) fn new(me: ReplicaId, saved: SavedState) -> Self {
        let restore = |(id, (intent, decision))| (id, HeldIntent { intent, decision, is_blocking: false });
        Self {
            me,
            settled: saved.settled,
            since_settled: SinceSettled::Unknown,
            intents: saved.intents.into_iter().map(restore).collect(),
            previous_release: Nodes::new(),
            missed_set: InSyncSet::default(),
            round: Round::default(),
        }
    }

    /// Returns whether the members of `set` have blocked the keys of all unfinished commits. Until then, a node must not
    /// use its leases.
    pub(crate) fn is_serving(&self, set: &InSyncSet) -> bool {
        self.round.phase == Phase::Serving && self.round.set == *set
    }

    pub(crate) fn set(&self) -> &InSyncSet {
        &self.round.set
    }

    pub(crate) fn handle(&mut self, input: Input, effects: &mut Vec<Effect>) {
        let out = &mut Outbox { effects, loopback: VecDeque::new() };
        match input {
            Input::Set(set, standing) => self.on_set(set, standing, out),
            Input::Connected { peer, runs_previous_release } => {
                match runs_previous_release {
                    true => self.previous_release.insert(peer),
                    false => self.previous_release.remove(&peer),
                };
                let is_idle = self.round.phase == Phase::Serving && self.intents.is_empty();
                if self.round.participants.contains(&peer) && !is_idle {
                    self.break_round(out);
                }
            }
            Input::Received(from, Message { set, body }) => match set.cmp(&self.round.set) {
                Ordering::Less => {}
                Ordering::Equal => self.on_message(from, body, out),
                Ordering::Greater => self.missed_set = set.max(std::mem::take(&mut self.missed_set)),
            },
            Input::Submit(intent) => self.submit(intent, out),
            Input::Synced(set, _) | Input::Published(set, ..) if set != self.round.set => {}
            Input::Synced(_, point) => self.on_synced(point, out),
            Input::Published(_, id, partitions) => self.on_published(id, partitions, out),
        }
        while let Some(body) = out.loopback.pop_front() {
            self.on_message(self.me, body, out);
        }
    }

    fn on_message(&mut self, from: ReplicaId, body: Body, out: &mut Outbox<'_>) {
        match body {
            _ if !self.round.participants.contains(&from) => {}
            Body::Holdings(holdings) => self.on_holdings(from, holdings, out),
            Body::Kept(intent) => {
                self.round.received.insert(intent.id, intent);
                self.advance_recovery(out);
            }
            Body::Settled => {
                self.round.settled_members.insert(from);
                self.advance_recovery(out);
            }
            // The sender has heard from an earlier process of this node.
            _ if self.round.phase < Phase::AwaitingMembers => {}
            Body::Stage(intent) => self.on_stage(from, intent, out),
            Body::Staged(id) => self.on_staged(from, id, out),
            Body::Apply(id) => self.publish(id, Publisher::Owner, out),
            Body::Applied(id, partitions) => self.on_applied(from, id, &partitions, out),
            Body::Retire(id) => self.remove(id, true, out),
        }
    }

    /// Responds once the journal is synced, or immediately if that is not needed.
    fn respond_after_sync(&mut self, point: SyncPoint, needs_sync: bool, out: &mut Outbox<'_>) {
        match needs_sync {
            true => out.effects.push(Effect::Sync(point)),
            false => self.on_synced(point, out),
        }
    }

    fn on_synced(&mut self, point: SyncPoint, out: &mut Outbox<'_>) {
        match point {
            SyncPoint::Intent(id) => self.respond(id, Body::Staged(id), out),
            SyncPoint::Settlement => self.broadcast(&Body::Settled, out),
        }
    }

    fn break_round(&mut self, out: &mut Outbox<'_>) {
        if !std::mem::replace(&mut self.round.is_broken, true) {
            out.effects.push(Effect::RenewSet(self.settled.number));
        }
    }

    fn store(&mut self, intent: Arc<Intent>, decision: Decision, out: &mut Outbox<'_>) {
        let held = self.intents.entry(intent.id).or_insert_with(|| {
            out.effects.push(Effect::Journal(JournalEntry::Store(intent.clone())));
            HeldIntent { intent, decision, is_blocking: false }
        });
        if !std::mem::replace(&mut held.is_blocking, true) {
            out.effects.push(Effect::Block(held.intent.clone()));
        }
    }

    fn unblock(&mut self, id: u64, out: &mut Outbox<'_>) {
        if let Some(held) = self.intents.get_mut(&id).filter(|held| held.is_blocking) {
            held.is_blocking = false;
            out.effects.push(Effect::Unblock(held.intent.clone()));
        }
    }

    fn remove(&mut self, id: u64, is_committed: bool, out: &mut Outbox<'_>) {
        self.unblock(id, out);
        self.round.kept.remove(&id);
        self.round.coordinators.remove(&id);
        if let Some(HeldIntent { intent, .. }) = self.intents.remove(&id) {
            out.effects.push(Effect::Journal(JournalEntry::Erase(id)));
            out.effects.push(Effect::Finished { intent, is_committed });
        }
    }

    fn respond(&self, id: u64, body: Body, out: &mut Outbox<'_>) {
        if let Some(coordinator) = self.round.coordinators.get(&id) {
            self.send(*coordinator, body, out);
        }
    }

    fn broadcast(&self, body: &Body, out: &mut Outbox<'_>) {
        self.round.participants.iter().for_each(|member| self.send(*member, body.clone(), out));
    }

    fn send(&self, to: ReplicaId, body: Body, out: &mut Outbox<'_>) {
        match to == self.me {
            true => out.loopback.push_back(body),
            false => out.effects.push(Effect::Send(to, Message { set: self.round.set.clone(), body })),
        }
    }
}
