//! Stages, applies and retires an intent while the set does not change.

use std::collections::BTreeSet;
use std::sync::Arc;

use sojourn_model::session::{Partition, ReplicaId};

use super::{
    Body, CommitMachine, Decision, Effect, Intent, JournalEntry, Outbox, Phase, Publisher, SyncPoint,
};
use crate::in_sync::Nodes;

/// What the coordinator of an intent is waiting for.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) enum Progress {
    Staging { awaited: Nodes },
    Applying { awaited: Nodes, unwritten: BTreeSet<Partition> },
}

impl Progress {
    pub(super) fn applying(intent: &Intent, awaited: Nodes) -> Self {
        Self::Applying { awaited, unwritten: intent.writes.iter().map(|write| write.partition).collect() }
    }
}

impl CommitMachine {
    pub(super) fn submit(&mut self, intent: Arc<Intent>, out: &mut Outbox<'_>) {
        assert_eq!(self.round.phase, Phase::Serving, "an intent was submitted before the set had settled");
        assert!(!intent.writes.is_empty(), "an intent without writes would never retire");
        self.round
            .coordinated
            .insert(intent.id, Progress::Staging { awaited: self.round.participants.clone() });
        self.broadcast(&Body::Stage(intent), out);
    }

    pub(super) fn on_stage(&mut self, from: ReplicaId, intent: Arc<Intent>, out: &mut Outbox<'_>) {
        let Intent { id, needs_sync, .. } = *intent;
        self.round.coordinators.insert(id, from);
        self.store(intent, if from == self.me { Decision::Pending } else { Decision::Unknown }, out);
        self.respond_after_sync(SyncPoint::Intent(id), needs_sync, out);
    }

    pub(super) fn on_staged(&mut self, from: ReplicaId, id: u64, out: &mut Outbox<'_>) {
        let Some(Progress::Staging { awaited }) = self.round.coordinated.get_mut(&id) else { return };
        awaited.remove(&from);
        if awaited.is_empty()
            && let Some(intent) = self.decide(id, out)
        {
            let owners: Nodes = intent.writes.iter().map(|write| write.owner).collect();
            owners.iter().for_each(|owner| self.send(*owner, Body::Apply(id), out));
            self.round.coordinated.insert(id, Progress::applying(&intent, owners));
        }
    }

    pub(super) fn publish(&mut self, id: u64, publisher: Publisher, out: &mut Outbox<'_>) {
        if let Some(intent) = self.decide(id, out) {
            out.effects.push(Effect::Publish(intent, publisher));
        }
    }

    /// The journal entry precedes the writes in the log, so a node that restarts with one of them finishes the others.
    fn decide(&mut self, id: u64, out: &mut Outbox<'_>) -> Option<Arc<Intent>> {
        let held = self.intents.get_mut(&id)?;
        if std::mem::replace(&mut held.decision, Decision::Committed) != Decision::Committed {
            out.effects.push(Effect::Journal(JournalEntry::Decide(id)));
        }
        Some(held.intent.clone())
    }

    pub(super) fn on_published(&mut self, id: u64, partitions: BTreeSet<Partition>, out: &mut Outbox<'_>) {
        // Every member applies a kept intent itself, so this node's replicas are now current. They stay usable even
        // if the intent cannot retire.
        if self.round.kept.contains(&id) {
            self.unblock(id, out);
        }
        self.respond(id, Body::Applied(id, partitions), out);
    }

    pub(super) fn on_applied(
        &mut self,
        from: ReplicaId,
        id: u64,
        written: &BTreeSet<Partition>,
        out: &mut Outbox<'_>,
    ) {
        let Some(Progress::Applying { awaited, unwritten }) = self.round.coordinated.get_mut(&id) else {
            return;
        };
        awaited.remove(&from);
        unwritten.retain(|partition| !written.contains(partition));
        // If no member replicates one of the partitions, the intent waits for a later set.
        if awaited.is_empty() && unwritten.is_empty() {
            self.round.coordinated.remove(&id);
            self.broadcast(&Body::Retire(id), out);
        }
    }
}
