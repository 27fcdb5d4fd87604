//! Decides which intents a new set finishes. This is the view change of Viewstamped Replication.
//!
//! 1. Each member sends its [`Holdings`] to all others. From those, all compute the same *kept* intents.
//! 2. Each member stores the kept intents, drops all others, and reports that it has *settled* the set.
//! 3. Once all have reported, they serve. Each applies the kept intents to its replicas, and then unblocks their keys.
//!
//! An intent that was applied anywhere was stored by a majority, and every later majority keeps it until it retires. An
//! intent that one majority lacks was therefore applied nowhere, and the node that returns with it drops it.
//!
//! A node that went from the last majority into a minority has every unfinished intent that this majority may have
//! applied. It may have served the keys of any other intent, so the next set drops those too.

use std::collections::{BTreeMap, BTreeSet};

use sojourn_model::session::ReplicaId;

use super::steps::Progress;
use super::{
    Body, CommitMachine, Decision, Effect, Holdings, JournalEntry, Outbox, Phase, Publisher, Round,
    SinceSettled, SyncPoint,
};
use crate::in_sync::{InSyncSet, Standing};

impl CommitMachine {
    pub(super) fn on_set(&mut self, set: InSyncSet, standing: Standing, out: &mut Outbox<'_>) {
        if set != self.round.set {
            assert!(set > self.round.set, "the in-sync set has moved backward");
            let participants = &set.members - &self.previous_release;
            self.round = Round { set, participants, ..Round::default() };
            out.effects.push(Effect::LeftSet);
        }
        if self.round.phase != Phase::Inactive || standing == Standing::Inactive {
            return;
        }
        self.round.phase = Phase::AwaitingHoldings;
        // Set numbers start over when the whole region restarts.
        if self.round.set <= self.settled || self.round.set == self.missed_set {
            return self.break_round(out);
        }
        let intents = self.intents.iter().map(|(id, held)| (*id, held.decision)).collect();
        let holdings = Holdings {
            settled: self.settled.clone(),
            was_minority: self.since_settled == SinceSettled::InMinority,
            is_majority: standing == Standing::Majority,
            intents,
        };
        self.broadcast(&Body::Holdings(holdings), out);
    }

    pub(super) fn on_holdings(&mut self, from: ReplicaId, holdings: Holdings, out: &mut Outbox<'_>) {
        // Only a member that has restarted reports twice.
        if self.round.phase > Phase::AwaitingHoldings || self.round.holdings.insert(from, holdings).is_some()
        {
            self.break_round(out);
        }
        self.advance_recovery(out);
    }

    pub(super) fn advance_recovery(&mut self, out: &mut Outbox<'_>) {
        if self.round.is_broken {
            return;
        }
        let member_count = self.round.participants.len();
        if self.round.phase == Phase::AwaitingHoldings && self.round.holdings.len() == member_count {
            self.round.phase = Phase::AwaitingKeptIntents;
            self.round.kept = choose_kept_intents(&self.round.holdings);
            self.send_kept_intents(out);
        }
        let is_available = |id| self.intents.contains_key(id) || self.round.received.contains_key(id);
        if self.round.phase == Phase::AwaitingKeptIntents && self.round.kept.iter().all(is_available) {
            self.round.phase = Phase::AwaitingMembers;
            self.settle(out);
        }
        if self.round.phase == Phase::AwaitingMembers && self.round.settled_members.len() == member_count {
            self.round.phase = Phase::Serving;
            for id in self.round.kept.clone() {
                self.publish(id, Publisher::Replica, out);
            }
        }
    }

    /// Of the members that have an intent, the lowest sends it.
    fn send_kept_intents(&self, out: &mut Outbox<'_>) {
        for (id, held) in self.intents.iter().filter(|(id, _)| self.round.kept.contains(id)) {
            let (holders, others): (Vec<_>, Vec<_>) =
                self.round.holdings.iter().partition(|(_, holdings)| holdings.intents.contains_key(id));
            if holders.first().is_some_and(|(holder, _)| **holder == self.me) {
                others
                    .iter()
                    .for_each(|(member, _)| self.send(**member, Body::Kept(held.intent.clone()), out));
            }
        }
    }

    fn settle(&mut self, out: &mut Outbox<'_>) {
        let dropped: Vec<u64> =
            self.intents.keys().copied().filter(|id| !self.round.kept.contains(id)).collect();
        dropped.into_iter().for_each(|id| self.remove(id, false, out));
        // Another member may now apply a kept intent before its coordinator does.
        for held in self.intents.values_mut().filter(|held| held.decision == Decision::Pending) {
            held.decision = Decision::Unknown;
        }
        let held = self.intents.values().map(|held| held.intent.clone());
        let kept: Vec<_> = held.chain(std::mem::take(&mut self.round.received).into_values()).collect();
        let needs_sync = kept.iter().any(|intent| intent.needs_sync);
        if !kept.is_empty() {
            out.effects.push(Effect::PinOwners);
        }
        let coordinator = self.round.participants.first().copied().unwrap_or(self.me);
        for intent in kept {
            self.round.coordinators.insert(intent.id, coordinator);
            if coordinator == self.me {
                self.round
                    .coordinated
                    .insert(intent.id, Progress::applying(&intent, self.round.participants.clone()));
            }
            self.store(intent, Decision::Unknown, out);
        }
        // A minority knows nothing about the commits of the others, so its set must not outrank theirs.
        let holdings = std::mem::take(&mut self.round.holdings);
        let highest = highest_settled(&holdings);
        (self.settled, self.since_settled) = if is_majority(&holdings) {
            (self.round.set.clone(), SinceSettled::InMajority)
        } else if highest == self.settled && self.since_settled != SinceSettled::Unknown {
            (highest, SinceSettled::InMinority)
        } else {
            (highest, SinceSettled::Unknown)
        };
        out.effects.push(Effect::Journal(JournalEntry::Settle(self.settled.clone())));
        self.respond_after_sync(SyncPoint::Settlement, needs_sync, out);
    }
}

fn is_majority(holdings: &BTreeMap<ReplicaId, Holdings>) -> bool {
    holdings.values().all(|member| member.is_majority)
}

fn highest_settled(holdings: &BTreeMap<ReplicaId, Holdings>) -> InSyncSet {
    holdings.values().map(|member| &member.settled).max().cloned().unwrap_or_default()
}

fn choose_kept_intents(holdings: &BTreeMap<ReplicaId, Holdings>) -> BTreeSet<u64> {
    let highest = holdings.values().map(|member| (&member.settled, member.was_minority)).max();
    let mut kept = BTreeSet::new();
    let mut committed = BTreeSet::new();
    let mut pending = BTreeSet::new();
    for member in holdings.values() {
        let is_current = highest == Some((&member.settled, member.was_minority));
        if is_current || sojourn_model::injected_bug!(StaleIntentIsKept) {
            kept.extend(member.intents.keys());
        }
        for (id, decision) in &member.intents {
            committed.extend((*decision == Decision::Committed).then_some(*id));
            pending.extend((is_current && *decision == Decision::Pending).then_some(*id));
        }
    }
    // The majority may have continued without a pending intent. If it has the intent, it finishes that itself.
    if !is_majority(holdings) {
        kept = &kept - &pending;
    }
    if sojourn_model::injected_bug!(NewSetDropsIntents) {
        return BTreeSet::new();
    }
    // A minority's commits may be applied in part. For any other committed intent, a second merge changes nothing.
    &kept | &committed
}
