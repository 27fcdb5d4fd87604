//! Detects and skips gaps in the log that no node can fill.
//!
//! A node can die with the only copy of some of its writes, after a later write has already reached a peer.
//! Gossip cannot deliver the missing entries, so no version vector could advance past them. When a gap stays
//! open for a while, the node therefore queries every member of the cluster. If no member has any of the
//! entries, they are lost, and the node skips them. The node waits for unreachable members, because they may
//! have the entries.
//!
//! An origin's gaps are resolved in ascending order. A node that has no gap left below an entry sends that
//! entry to the others, so all replicas converge.

use std::collections::BTreeSet;
use std::time::Duration;

use sojourn_model::session::ReplicaId;
use sojourn_storage::engine::Gap;

use super::{Context, Core, Effect, Message};

/// How long a gap must stay open before peers are queried about it, in multiples of `gossip_stall_ms`. Until
/// then, push, gossip or catch-up may still fill it.
const STALLS_MIN: u32 = 5;

/// The maximum number of gaps in one query message.
const ASKED_MAX: usize = 256;

/// The tracking state of one unfilled gap in this node's log.
pub(super) struct GapWatch {
    since: Duration,
    /// The peers that have reported having none of the gap's entries.
    shared_by: BTreeSet<ReplicaId>,
}

impl Core {
    /// Queries peers about gaps that have stayed open, and skips the gaps that no peer can fill.
    pub(super) fn watch_gaps(&mut self, context: &mut Context<'_>) {
        let open: BTreeSet<Gap> = context.held.gaps().into_iter().collect();
        self.gaps.retain(|gap, _| open.contains(gap));
        for gap in open {
            let watch = GapWatch { since: context.now, shared_by: BTreeSet::new() };
            self.gaps.entry(gap).or_insert(watch);
        }
        let is_old = self.is_old(context.now);
        for (peer, _) in self.peers.iter().filter(|(_, peer)| peer.link.is_some()) {
            let unknown =
                self.gaps.iter().filter(|(_, watch)| is_old(watch) && !watch.shared_by.contains(peer));
            let asked: Vec<Gap> = unknown.map(|(gap, _)| *gap).take(ASKED_MAX).collect();
            if !asked.is_empty() {
                context.send(*peer, Message::GapsAsked(asked));
            }
        }
        self.pass_over_lost(context);
    }

    fn is_old(&self, now: Duration) -> impl Fn(&GapWatch) -> bool + use<> {
        let patience = Duration::from_millis(self.config.gossip_stall_ms) * STALLS_MIN;
        move |watch| now.saturating_sub(watch.since) >= patience
    }

    pub(super) fn gaps_asked(from: ReplicaId, gaps: Vec<Gap>, context: &mut Context<'_>) {
        let shared: Vec<Gap> = gaps.into_iter().filter(|gap| !context.held.holds_any(*gap)).collect();
        if !shared.is_empty() {
            context.send(from, Message::GapsShared(shared));
        }
    }

    pub(super) fn gaps_shared(&mut self, from: ReplicaId, gaps: &[Gap], context: &mut Context<'_>) {
        for gap in gaps {
            if let Some(watch) = self.gaps.get_mut(gap) {
                watch.shared_by.insert(from);
            }
        }
        self.pass_over_lost(context);
    }

    fn pass_over_lost(&mut self, context: &mut Context<'_>) {
        let is_old = self.is_old(context.now);
        // Every member must have responded, not only the connected ones: an unreachable member may have the
        // entries.
        let is_lost =
            |watch: &GapWatch| is_old(watch) && self.peers.keys().all(|peer| watch.shared_by.contains(peer));
        let lost: Vec<Gap> =
            self.gaps.iter().filter(|(_, watch)| is_lost(watch)).map(|(gap, _)| *gap).collect();
        for gap in lost {
            self.gaps.remove(&gap);
            context.effects.push(Effect::PassOver(gap));
        }
    }
}

#[cfg(test)]
mod tests;
