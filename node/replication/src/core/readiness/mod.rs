//! Decides whether this node's local data is up to date enough to serve.
//!
//! A node serves its local data until [`ReplicationCore::may_serve_local_data_until`], which each tick extends. It does not serve:
//!
//! - **after a start or a pause**, until it has every entry that each reachable peer had when their link
//!   opened. Peers that do not connect in time are ignored, so a partitioned region still serves;
//! - **when it falls behind**, which means that it has known for [`REPLICATION_LAG_WHILE_SERVING_MAX`] that it lacks writes of a
//!   neighbor;
//! - **outside the in-sync set** of its region.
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
pub(super) mod peer_wait;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use sojourn_model::session::{Dot, Origin, Partition, ReplicaId};

use self::backlog::{CatchUpBacklog, CatchUpTarget};
use super::{
    Effect, EventContext, LocalLinkCloseReason, LocalStorageView, PeerControlMessage, ReplicationCore,
    link_silence_timeout, startup_connect_timeout,
};
use crate::config::ReplicationConfig;
use crate::vectors::PartitionVectors;

/// How long a node may keep serving its local data after it learns that it lacks writes from another node of
/// its region.
pub(super) const REPLICATION_LAG_WHILE_SERVING_MAX: Duration = Duration::from_secs(1);

/// How long this node waits for missing log entries when none of them is arriving. After this timeout, the
/// node serves requests without them.
const CATCH_UP_STALL_TIMEOUT: Duration = Duration::from_secs(5);

/// The shortest time between two timer events that counts as a process pause, regardless of the heartbeat
/// settings. Shorter delays are ordinary scheduling noise.
const TICK_GAP_COUNTED_AS_PAUSE_MIN: Duration = Duration::from_secs(2);

/// Tracks whether this node's local data is recent enough to serve requests.
pub(super) struct NodeReadinessTracker {
    initial_catch_up: Option<InitialCatchUpPhase>,
    last_tick_at: Duration,
    /// The log entries that this node is known to lack, grouped by the peer that reported having them.
    missing_entries_by_peer: BTreeMap<ReplicaId, CatchUpBacklog>,
    /// The sequence number of the first missing log entry that this node has given up on, by partition and
    /// writing node. If that entry arrives after all, this node resumes waiting for the later ones.
    abandoned_log_gap_starts: BTreeMap<(Partition, Origin), u64>,
    /// The last value that was emitted in [`Effect::AllowServingRequestsUntil`], kept so that only changes are
    /// emitted.
    last_emitted_serving_deadline: Option<Duration>,
}

/// The phase after a process start or pause, during which the node catches up with its peers and does not
/// serve requests.
struct InitialCatchUpPhase {
    /// The time at which the node stops waiting for peers that have not connected.
    peer_connect_deadline: Duration,
    /// The peers that have sent their version vectors since this node started or resumed from a pause.
    peers_that_sent_version_vectors: BTreeSet<ReplicaId>,
}

impl NodeReadinessTracker {
    pub(super) fn new(config: &ReplicationConfig, now: Duration) -> Self {
        Self {
            initial_catch_up: Some(InitialCatchUpPhase {
                peer_connect_deadline: now + startup_connect_timeout(config),
                peers_that_sent_version_vectors: BTreeSet::new(),
            }),
            last_tick_at: now,
            missing_entries_by_peer: BTreeMap::new(),
            abandoned_log_gap_starts: BTreeMap::new(),
            last_emitted_serving_deadline: None,
        }
    }
}

impl ReplicationCore {
    /// Returns the monotonic time until which this node may serve its local data.
    #[must_use]
    pub fn may_serve_local_data_until(&self) -> Duration {
        self.caught_up_until().min(self.in_sync().in_sync_until())
    }

    /// Returns the monotonic time until which this node counts as caught up with its peers.
    pub(super) fn caught_up_until(&self) -> Duration {
        if self.peers.is_empty() || sojourn_model::injected_bug!(ReturningNodeServesEarly) {
            return Duration::MAX;
        }
        if self.readiness.initial_catch_up.is_some() {
            return Duration::ZERO;
        }
        // Only a neighbor's backlog limits the deadline. Lag behind other regions is reported by
        // `replication_lag` instead. An evicted neighbor may be too slow to send its writes, which must not stop
        // the healthy nodes.
        let neighbor_backlogs = self.readiness.missing_entries_by_peer.iter().filter(|(peer, _)| {
            self.topology.is_peer_in_same_region(**peer) && !self.in_sync().has_evicted(**peer)
        });
        neighbor_backlogs
            .map(|(_, backlog)| {
                backlog.current_catch_up_target.noticed_missing_at + REPLICATION_LAG_WHILE_SERVING_MAX
            })
            .fold(self.process_pause_detection_deadline(), Duration::min)
    }

    /// Returns the maximum age of the writes that this node may be missing. Load balancers use this value to
    /// choose between regions.
    ///
    /// Unreachable regions add to the lag only if more than half of all regions are unreachable. Otherwise,
    /// one failed region would make all other regions look unhealthy.
    #[must_use]
    pub fn replication_lag(&self, now: Duration) -> Duration {
        let mut last_contact = BTreeMap::from([(self.topology.region(), now)]);
        for (id, peer) in &self.peers {
            let Some(region) = self.topology.region_of(*id) else { continue };
            let is_linked = peer.link.as_ref().is_some_and(|link| link.has_received_version_vectors);
            let newest = last_contact.entry(region).or_default();
            *newest = (*newest).max(if is_linked { now } else { peer.last_contact_before_disconnect_at });
        }
        let mut last_contact: Vec<Duration> = last_contact.into_values().collect();
        last_contact.sort_unstable();
        // The upper median is in the past only if more than half of the regions are unreachable.
        let median_contact = last_contact.get(last_contact.len() / 2).copied().unwrap_or(now);
        let missing_since = self
            .readiness
            .missing_entries_by_peer
            .values()
            .map(|backlog| backlog.current_catch_up_target.oldest_missing_write_time);
        now.saturating_sub(missing_since.fold(median_contact, Duration::min))
    }

    /// Returns the monotonic time by which the next periodic timer event must run. If it runs later, the
    /// process is considered to have been paused.
    fn process_pause_detection_deadline(&self) -> Duration {
        self.readiness.last_tick_at + link_silence_timeout(&self.config).max(TICK_GAP_COUNTED_AS_PAUSE_MIN)
    }

    /// If the process was suspended, closes all links and stops serving until this node has caught up again.
    /// Messages that were queued during the pause are stale, whereas new links start with the peers' current
    /// version vectors.
    pub(super) fn recover_if_process_was_paused(&mut self, context: &mut EventContext<'_>) {
        if context.now < self.process_pause_detection_deadline() {
            return;
        }
        let links: Vec<(ReplicaId, u64)> =
            self.peers.iter().filter_map(|(id, peer)| Some((*id, peer.link.as_ref()?.id))).collect();
        links.iter().for_each(|(peer, link)| self.on_disconnected(*peer, *link, context));
        let closed = links
            .into_iter()
            .map(|(peer, _)| Effect::Close { peer, reason: LocalLinkCloseReason::LocalProcessPaused });
        context.effects.extend(closed);
        let last_emitted_serving_deadline = self.readiness.last_emitted_serving_deadline;
        self.readiness = NodeReadinessTracker {
            last_emitted_serving_deadline,
            ..NodeReadinessTracker::new(&self.config, context.now)
        };
    }

    /// Starts tracking this node's catch-up with a peer that has just connected. The catch-up is complete
    /// once this node has every write in `peer_vectors`, the first version vectors that the peer sent.
    pub(super) fn add_initial_catch_up_target(
        &mut self,
        from: ReplicaId,
        peer_vectors: &PartitionVectors,
        context: &EventContext<'_>,
    ) {
        // The missing writes are assumed to date from the end of the previous link to this peer.
        let oldest_missing_write_time =
            self.peers.get(&from).map_or(context.now, |peer| peer.last_contact_before_disconnect_at);
        let must_be_reached_before_serving = self.readiness.initial_catch_up.is_some();
        if let Some(returning) = &mut self.readiness.initial_catch_up {
            returning.peers_that_sent_version_vectors.insert(from);
        }
        let mut peer_version_vectors = peer_vectors.clone();
        // The neighbor was absent, not this node. Its return must not turn lag behind other regions into an outage.
        if !must_be_reached_before_serving
            && self.topology.is_peer_in_same_region(from)
            && self.in_sync().has_majority()
            && self.in_sync().has_evicted(from)
        {
            peer_version_vectors.values_mut().for_each(|vector| self.topology.retain_regional_writes(vector));
        }
        let target = CatchUpTarget {
            peer_version_vectors,
            noticed_missing_at: context.now,
            oldest_missing_write_time,
            must_be_reached_before_serving,
        };
        self.add_entries_to_catch_up_on(from, target, context.local_state);
    }

    /// Schedules this node to catch up on the writes that the peer `from` accepted itself, up to the version
    /// vectors in `latest`.
    ///
    /// Writes that the peer only replicated are not included, because gaps in its log may prevent it from
    /// sending them.
    pub(super) fn schedule_catch_up_on_peer_writes(
        &mut self,
        from: ReplicaId,
        latest: &PartitionVectors,
        context: &EventContext<'_>,
    ) {
        let Some(origin) = self.peers.get(&from).and_then(|peer| peer.last_known_origin) else { return };
        let peer_writes = latest.iter().filter_map(|(partition, vector)| {
            Some((*partition, Dot { origin, seq: *vector.dots.get(&origin)? }.into()))
        });
        let now = context.now;
        let target = CatchUpTarget {
            peer_version_vectors: peer_writes.collect(),
            noticed_missing_at: now,
            oldest_missing_write_time: now,
            must_be_reached_before_serving: false,
        };
        self.add_entries_to_catch_up_on(from, target, context.local_state);
    }

    fn add_entries_to_catch_up_on(
        &mut self,
        from: ReplicaId,
        mut target: CatchUpTarget,
        local_state: &dyn LocalStorageView,
    ) {
        let me = self.topology.local_origin().replica;
        target.peer_version_vectors.retain(|partition, vector| {
            vector.dots.retain(|origin, _| {
                !self.readiness.abandoned_log_gap_starts.contains_key(&(*partition, *origin))
            });
            self.topology.serves_reads(me, *partition)
                && local_state.count_missing_entries(*partition, vector) > 0
        });
        if target.peer_version_vectors.is_empty() {
            return;
        }
        match self.readiness.missing_entries_by_peer.get_mut(&from) {
            Some(backlog) => backlog.add_target(target),
            None => drop(self.readiness.missing_entries_by_peer.insert(from, CatchUpBacklog::new(target))),
        }
    }

    /// Stops waiting for missing log entries from a peer that has disconnected.
    ///
    /// Does nothing while this node is still catching up after a start or pause, because the peer may
    /// reconnect immediately.
    pub(super) fn stop_waiting_for_peer_entries(&mut self, peer: ReplicaId) {
        if self.readiness.initial_catch_up.is_none() {
            self.readiness.missing_entries_by_peer.remove(&peer);
        }
    }

    /// Checks this node's catch-up progress on each timer tick. If missing log entries have stopped arriving,
    /// requests them again, and gives up on them after `CATCH_UP_STALL_TIMEOUT`.
    ///
    /// The tick also shows that the process is not paused. Without regular ticks, the node stops serving
    /// requests.
    pub(super) fn tick_readiness(&mut self, context: &mut EventContext<'_>) {
        let elapsed =
            context.now.saturating_sub(std::mem::replace(&mut self.readiness.last_tick_at, context.now));
        let local_state = context.local_state;
        let me = self.topology.local_origin().replica;
        // A transfer shows no progress until it ends, so that time does not count as a stall. Transfers have
        // their own timeout.
        let idle = if self.source_peer_by_incoming_partition.is_empty() { elapsed } else { Duration::ZERO };
        let deferred = local_state.origins_with_deferred_writes();
        let NodeReadinessTracker { missing_entries_by_peer, abandoned_log_gap_starts, .. } =
            &mut self.readiness;
        // Once the first entry of an abandoned range has arrived, its origin is making progress again.
        abandoned_log_gap_starts.retain(|(partition, origin), seq| {
            local_state.count_missing_entries(*partition, &Dot { origin: *origin, seq: *seq }.into()) > 0
        });
        missing_entries_by_peer.retain(|peer, _| self.peers.contains_key(peer));
        let mut stalled = Vec::new();
        for (peer, backlog) in missing_entries_by_peer {
            let stalled_for = backlog.update_time_without_progress(local_state, idle);
            backlog.retain_awaited_log_entries(|partition, dot| {
                let should_abandon = stalled_for >= CATCH_UP_STALL_TIMEOUT || deferred.contains(&dot.origin);
                if should_abandon && local_state.count_missing_entries(partition, &dot.into()) > 0 {
                    abandoned_log_gap_starts
                        .insert((partition, dot.origin), local_state.vector(partition).get(&dot.origin) + 1);
                }
                !should_abandon && self.topology.serves_reads(me, partition)
            });
            if stalled_for >= REPLICATION_LAG_WHILE_SERVING_MAX / 2 {
                stalled.push(*peer);
            }
        }
        // Send this node's vectors to the stalled peers directly. Gossip picks random peers, so it would be
        // too slow in a large cluster.
        for peer in stalled.into_iter().filter(|peer| self.is_connected(*peer)) {
            let vectors = self.shared_partition_version_vectors(peer, local_state);
            context.send_message(peer, PeerControlMessage::Vectors { vectors, reply_wanted: false });
        }
    }

    /// Recomputes how long this node may keep serving client requests, given the replicated writes that it is
    /// still missing. Emits the new deadline if it has changed. Runs after every event.
    pub(super) fn update_serving_deadline(&mut self, context: &mut EventContext<'_>) {
        self.readiness
            .missing_entries_by_peer
            .retain(|_, backlog| backlog.drop_reached_catch_up_targets(context.local_state));
        self.finish_initial_catch_up_if_done(context.now);
        self.recheck_in_sync_if_catch_up_changed(context);
        let serve_until = self.may_serve_local_data_until();
        if self.readiness.last_emitted_serving_deadline.replace(serve_until) != Some(serve_until) {
            context.effects.push(Effect::AllowServingRequestsUntil { serve_until });
        }
    }

    pub(super) fn finish_initial_catch_up_if_done(&mut self, now: Duration) {
        let Some(recovery) = &self.readiness.initial_catch_up else { return };
        if self.readiness.missing_entries_by_peer.values().any(CatchUpBacklog::must_be_cleared_before_serving)
        {
            return;
        }
        let me = self.topology.local_origin().replica;
        let is_awaited = |(id, peer): (&ReplicaId, &super::Peer)| {
            !recovery.peers_that_sent_version_vectors.contains(id)
                && peer.shared_partitions.iter().any(|partition| self.topology.serves_reads(me, *partition))
        };
        if now >= recovery.peer_connect_deadline || !self.peers.iter().any(is_awaited) {
            self.readiness.initial_catch_up = None;
        }
    }

    /// Returns how many log entries this node is known to lack, compared with the peer that is furthest
    /// ahead.
    #[must_use]
    pub fn missing_entry_count(&self, local_state: &dyn LocalStorageView) -> u64 {
        self.readiness
            .missing_entries_by_peer
            .values()
            .map(|backlog| backlog.count_missing_entries(local_state))
            .max()
            .unwrap_or(0)
    }
}
