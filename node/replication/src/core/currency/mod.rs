//! Decides whether this node's local data is up to date enough to serve.
//!
//! A node serves its local data until [`Core::serving_deadline`], which each tick extends. It does not serve:
//!
//! - **after a start or a pause**, until it has every entry that each reachable peer had when their link
//!   opened. Peers that do not connect in time are ignored, so a partitioned region still serves;
//! - **when it falls behind**, which means that it has known for [`LAG_MAX`] that it lacks writes of a
//!   neighbor.
//!
//! A paused process cannot extend the deadline, so it serves nothing stale after resuming, even before its
//! timers run.
//!
//! Some missing entries never arrive, for example because their timestamps are too far in the future. All
//! replicas then lack the same entries, and waiting would take the whole region down. The node therefore
//! stops waiting for entries that make no progress.
//!
//! This module is pure: it uses no clock, randomness or I/O.

mod backlog;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use sojourn_model::session::{Dot, Origin, Partition, ReplicaId};

use self::backlog::{Backlog, Target};
use super::{CloseReason, Context, Core, Effect, Held, Message, dialled_within, silence_max};
use crate::config::ReplicationConfig;
use crate::vectors::PartitionVectors;

/// How long a node may keep serving its local data after it learns that it lacks a neighbor's writes.
pub(super) const LAG_MAX: Duration = Duration::from_secs(1);

/// How long a backlog may make no progress before the node stops waiting for its entries.
const STALL_MAX: Duration = Duration::from_secs(5);

/// The shortest delay between ticks that counts as a process pause, regardless of the heartbeat settings.
/// Shorter delays are ordinary scheduling noise.
const PAUSE_MIN: Duration = Duration::from_secs(2);

/// The state from which this node's serving deadline is computed.
pub(super) struct Currency {
    returning: Option<Returning>,
    ticked_at: Duration,
    /// The entries that this node is known to lack, by the peer that reported them.
    backlogs: BTreeMap<ReplicaId, Backlog>,
    /// The first missing sequence number of each range that this node has stopped waiting for. Once that
    /// entry arrives, the node waits for the origin's entries again.
    abandoned: BTreeMap<(Partition, Origin), u64>,
    /// The deadline that was last emitted in [`Effect::SetServingDeadline`].
    reported_until: Option<Duration>,
}

/// The phase after a start or a pause, during which the node catches up and does not serve.
struct Returning {
    /// The time at which the node stops waiting for peers that have not connected.
    until: Duration,
    /// The peers that have sent their version vectors since the recovery began.
    reported: BTreeSet<ReplicaId>,
}

impl Currency {
    pub(super) fn new(config: &ReplicationConfig, now: Duration) -> Self {
        Self {
            returning: Some(Returning { until: now + dialled_within(config), reported: BTreeSet::new() }),
            ticked_at: now,
            backlogs: BTreeMap::new(),
            abandoned: BTreeMap::new(),
            reported_until: None,
        }
    }
}

impl Core {
    /// Returns the monotonic time until which this node may serve its local data.
    #[must_use]
    pub fn current_until(&self) -> Duration {
        if self.peers.is_empty() || sojourn_model::injected_bug!(ReturningNodeServesEarly) {
            return Duration::MAX;
        }
        if self.currency.returning.is_some() {
            return Duration::ZERO;
        }
        // Only a neighbor's backlog limits the deadline. Lag behind other regions is reported by
        // `replication_lag` instead.
        let local = self.currency.backlogs.iter().filter(|(peer, _)| self.topology.is_neighbor(**peer));
        local.map(|(_, backlog)| backlog.oldest.noticed_at + LAG_MAX).fold(self.awake_until(), Duration::min)
    }

    /// Returns how old the writes that this node lacks may be. Load balancers use this to choose between
    /// regions.
    ///
    /// Unreachable regions count only if they are the majority. Otherwise, one failed region would make all
    /// other regions look unhealthy.
    #[must_use]
    pub fn lag(&self, now: Duration) -> Duration {
        let mut heard_at = BTreeMap::from([(self.topology.region(), now)]);
        for (id, peer) in &self.peers {
            let Some(region) = self.topology.region_of(*id) else { continue };
            let is_linked = peer.link.as_ref().is_some_and(|link| link.has_vectors);
            let newest = heard_at.entry(region).or_default();
            *newest = (*newest).max(if is_linked { now } else { peer.last_heard });
        }
        let mut heard_at: Vec<Duration> = heard_at.into_values().collect();
        heard_at.sort_unstable();
        // The upper median is in the past only if more than half of the regions are unreachable.
        let half_heard_at = heard_at.get(heard_at.len() / 2).copied().unwrap_or(now);
        let missing_since = self.currency.backlogs.values().map(|backlog| backlog.oldest.written_after);
        now.saturating_sub(missing_since.fold(half_heard_at, Duration::min))
    }

    /// Returns the time by which the next tick must run. If it runs later, the process is considered to have
    /// been paused.
    fn awake_until(&self) -> Duration {
        self.currency.ticked_at + silence_max(&self.config).max(PAUSE_MIN)
    }

    /// Closes all links and restarts recovery if the process was paused. Messages that were queued during the
    /// pause are stale, whereas new links start with the peers' current version vectors.
    pub(super) fn notice_pause(&mut self, context: &mut Context<'_>) {
        if context.now < self.awake_until() {
            return;
        }
        let links: Vec<(ReplicaId, u64)> =
            self.peers.iter().filter_map(|(id, peer)| Some((*id, peer.link.as_ref()?.id))).collect();
        links.iter().for_each(|(peer, link)| self.disconnected(*peer, *link, context));
        let closed = links.into_iter().map(|(peer, _)| Effect::Close { peer, reason: CloseReason::Paused });
        context.effects.extend(closed);
        let reported_until = self.currency.reported_until;
        self.currency = Currency { reported_until, ..Currency::new(&self.config, context.now) };
    }

    /// Records the first version vectors that a peer sent on a link as a target to catch up to.
    pub(super) fn await_vectors(
        &mut self,
        from: ReplicaId,
        theirs: &PartitionVectors,
        context: &Context<'_>,
    ) {
        // The missing writes are assumed to date from the end of the previous link to this peer.
        let written_after = self.peers.get(&from).map_or(context.now, |peer| peer.last_heard);
        let is_initial = self.currency.returning.is_some();
        if let Some(returning) = &mut self.currency.returning {
            returning.reported.insert(from);
        }
        let target = Target { vectors: theirs.clone(), noticed_at: context.now, written_after, is_initial };
        self.add_target(from, target, context.held);
    }

    /// Records a peer's latest writes as a target to catch up to. Only the peer's own writes count, because
    /// it can always send those, whereas entries of other origins may lie beyond a gap.
    pub(super) fn await_own_writes(
        &mut self,
        from: ReplicaId,
        seen: &PartitionVectors,
        context: &Context<'_>,
    ) {
        let Some(origin) = self.peers.get(&from).and_then(|peer| peer.origin) else { return };
        let own = seen.iter().filter_map(|(partition, vector)| {
            Some((*partition, Dot { origin, seq: *vector.dots.get(&origin)? }.into()))
        });
        let now = context.now;
        let target =
            Target { vectors: own.collect(), noticed_at: now, written_after: now, is_initial: false };
        self.add_target(from, target, context.held);
    }

    fn add_target(&mut self, from: ReplicaId, mut target: Target, held: &dyn Held) {
        let me = self.topology.me().replica;
        target.vectors.retain(|partition, vector| {
            vector.dots.retain(|origin, _| !self.currency.abandoned.contains_key(&(*partition, *origin)));
            self.topology.serves(me, *partition) && held.lacking(*partition, vector) > 0
        });
        if target.vectors.is_empty() {
            return;
        }
        match self.currency.backlogs.get_mut(&from) {
            Some(backlog) => backlog.add(target),
            None => drop(self.currency.backlogs.insert(from, Backlog::new(target))),
        }
    }

    /// Drops the backlog of a disconnected peer, which can no longer send the entries. A recovering node
    /// keeps the backlog, because the link may only have been reset.
    pub(super) fn stop_awaiting(&mut self, peer: ReplicaId) {
        if self.currency.returning.is_none() {
            self.currency.backlogs.remove(&peer);
        }
    }

    /// Extends the serving deadline. Requests stalled entries from their peers again, and abandons those that
    /// have been stalled for too long.
    pub(super) fn tick_currency(&mut self, context: &mut Context<'_>) {
        let elapsed =
            context.now.saturating_sub(std::mem::replace(&mut self.currency.ticked_at, context.now));
        let held = context.held;
        let me = self.topology.me().replica;
        // A transfer shows no progress until it ends, so that time does not count as a stall. Transfers have
        // their own timeout.
        let idle = if self.transfers.is_empty() { elapsed } else { Duration::ZERO };
        let deferred = held.deferred_origins();
        let Currency { backlogs, abandoned, .. } = &mut self.currency;
        // Once the first entry of an abandoned range has arrived, its origin is making progress again.
        abandoned.retain(|(partition, origin), seq| {
            held.lacking(*partition, &Dot { origin: *origin, seq: *seq }.into()) > 0
        });
        backlogs.retain(|peer, _| self.peers.contains_key(peer));
        let mut stalled = Vec::new();
        for (peer, backlog) in backlogs {
            let stalled_for = backlog.measure(held, idle);
            backlog.retain(|partition, dot| {
                let is_hopeless = stalled_for >= STALL_MAX || deferred.contains(&dot.origin);
                if is_hopeless && held.lacking(partition, &dot.into()) > 0 {
                    abandoned.insert((partition, dot.origin), held.vector(partition).get(&dot.origin) + 1);
                }
                !is_hopeless && self.topology.serves(me, partition)
            });
            if stalled_for >= LAG_MAX / 2 {
                stalled.push(*peer);
            }
        }
        // Send this node's vectors to the stalled peers directly. Gossip picks random peers, so it would be
        // too slow in a large cluster.
        for peer in stalled.into_iter().filter(|peer| self.is_connected(*peer)) {
            let vectors = self.shared_vectors(peer, held);
            context.send(peer, Message::Vectors { vectors, reply_wanted: false });
        }
    }

    /// Drops the backlogs that have been caught up, and emits the serving deadline if it has changed. Runs
    /// after every event.
    pub(super) fn review_currency(&mut self, context: &mut Context<'_>) {
        self.currency.backlogs.retain(|_, backlog| backlog.advance(context.held));
        self.end_return(context.now);
        let until = self.current_until();
        if self.currency.reported_until.replace(until) != Some(until) {
            context.effects.push(Effect::Current { until });
            self.review_claim(context);
        }
    }

    pub(super) fn end_return(&mut self, now: Duration) {
        let Some(returning) = &self.currency.returning else { return };
        if self.currency.backlogs.values().any(Backlog::has_initial) {
            return;
        }
        let me = self.topology.me().replica;
        let is_awaited = |(id, peer): (&ReplicaId, &super::Peer)| {
            !returning.reported.contains(id)
                && peer.shared.iter().any(|partition| self.topology.serves(me, *partition))
        };
        if now >= returning.until || !self.peers.iter().any(is_awaited) {
            self.currency.returning = None;
        }
    }

    /// Returns how many entries this node is known to lack, relative to the peer that is furthest ahead.
    #[must_use]
    pub fn missing_entries(&self, held: &dyn Held) -> u64 {
        self.currency.backlogs.values().map(|backlog| backlog.lacking(held)).max().unwrap_or(0)
    }
}
