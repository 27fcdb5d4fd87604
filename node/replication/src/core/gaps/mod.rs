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
use sojourn_storage::engine::LogGap;

use super::{Effect, EventContext, PeerControlMessage, ReplicationCore};

/// How long a range of log entries must stay missing before this node asks its peers about it, in multiples
/// of `gossip_stall_ms`. Until then, normal replication may still deliver the entries.
const STALL_TIMEOUTS_BEFORE_GAP_QUERY: u32 = 5;

/// The maximum number of missing log ranges that this node asks a peer about in one message.
const GAPS_PER_QUERY_MAX: usize = 256;

/// Tracks a range of log entries that this node is missing: when it was first noticed, and which peers lack
/// it too.
pub(super) struct UnfilledGap {
    first_observed_at: Duration,
    /// The peers that have reported having none of the missing entries.
    peers_also_missing_entries: BTreeSet<ReplicaId>,
}

impl ReplicationCore {
    /// Asks peers about the ranges of log entries that have been missing for a while, and skips the ranges
    /// that no peer has.
    pub(super) fn detect_and_resolve_log_gaps(&mut self, context: &mut EventContext<'_>) {
        let open: BTreeSet<LogGap> = context.local_state.gaps().into_iter().collect();
        self.unfilled_log_gaps.retain(|gap, _| open.contains(gap));
        for gap in open {
            let open_gap =
                UnfilledGap { first_observed_at: context.now, peers_also_missing_entries: BTreeSet::new() };
            self.unfilled_log_gaps.entry(gap).or_insert(open_gap);
        }
        let is_overdue = self.overdue_gap_predicate(context.now);
        for (peer, _) in self.peers.iter().filter(|(_, peer)| peer.link.is_some()) {
            let unknown = self.unfilled_log_gaps.iter().filter(|(_, open_gap)| {
                is_overdue(open_gap) && !open_gap.peers_also_missing_entries.contains(peer)
            });
            let queried: Vec<LogGap> = unknown.map(|(gap, _)| *gap).take(GAPS_PER_QUERY_MAX).collect();
            if !queried.is_empty() {
                context.send_message(*peer, PeerControlMessage::GapsAsked(queried));
            }
        }
        self.skip_unrecoverable_log_gaps(context);
    }

    fn overdue_gap_predicate(&self, now: Duration) -> impl Fn(&UnfilledGap) -> bool + use<> {
        let delay = Duration::from_millis(self.config.gossip_stall_ms) * STALL_TIMEOUTS_BEFORE_GAP_QUERY;
        move |open_gap| now.saturating_sub(open_gap.first_observed_at) >= delay
    }

    pub(super) fn on_gap_query(from: ReplicaId, gaps: Vec<LogGap>, context: &mut EventContext<'_>) {
        let also_missing: Vec<LogGap> =
            gaps.into_iter().filter(|gap| !context.local_state.holds_any(*gap)).collect();
        if !also_missing.is_empty() {
            context.send_message(from, PeerControlMessage::GapsShared(also_missing));
        }
    }

    pub(super) fn on_gap_response(
        &mut self,
        from: ReplicaId,
        gaps: &[LogGap],
        context: &mut EventContext<'_>,
    ) {
        for gap in gaps {
            if let Some(open_gap) = self.unfilled_log_gaps.get_mut(gap) {
                open_gap.peers_also_missing_entries.insert(from);
            }
        }
        self.skip_unrecoverable_log_gaps(context);
    }

    fn skip_unrecoverable_log_gaps(&mut self, context: &mut EventContext<'_>) {
        let is_overdue = self.overdue_gap_predicate(context.now);
        // Every member must have responded, not only the connected ones: an unreachable member may have the
        // entries.
        let is_lost = |open_gap: &UnfilledGap| {
            is_overdue(open_gap)
                && self.peers.keys().all(|peer| open_gap.peers_also_missing_entries.contains(peer))
        };
        let lost: Vec<LogGap> = self
            .unfilled_log_gaps
            .iter()
            .filter(|(_, open_gap)| is_lost(open_gap))
            .map(|(gap, _)| *gap)
            .collect();
        for gap in lost {
            self.unfilled_log_gaps.remove(&gap);
            context.effects.push(Effect::PassOver(gap));
        }
    }
}

#[cfg(test)]
mod tests;
