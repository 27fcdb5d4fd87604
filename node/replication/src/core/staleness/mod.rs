//! Bounds how stale this node's copy of each peer's data may be.
//!
//! Before each heartbeat, a node reports its highest entries in the shared partitions ([`PeerControlMessage::Seen`]), if
//! they have changed since its last report on the link. The heartbeat then echoes one of the receiver's
//! heartbeats. Links are ordered, so the receiver now knows of every entry that the sender had when the
//! echoed heartbeat was sent. That send time is on the receiver's own monotonic clock. Once the receiver has
//! all of those entries, it is *fresh as of* that time with respect to the sender. Until then, its previous
//! freshness time applies.
//!
//! A node reports entries from all origins, because it may have the only copy of a write whose origin has
//! failed or lost it. A partition counts only after the peer has reported it on the open link. A peer that
//! does not yet know that the partition is shared reports nothing about it.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use crdts::CvRDT;
use sojourn_model::session::{Partition, ReplicaId, VersionVector};

use super::{EventContext, LocalStorageView, PeerControlMessage, ReplicationCore};
use crate::vectors::PartitionVectors;

/// The maximum number of not yet reached log positions that this node tracks per peer and partition, to
/// measure its replication lag. Further positions are merged into the newest one, which can overestimate the
/// lag but never underestimate it.
const CATCH_UP_TARGETS_PER_PARTITION_MAX: usize = 4;

/// Computes the last time at which this node had all of a peer's log entries, from the peer's periodic
/// reports of its latest entries.
#[derive(Debug, Default)]
pub(super) struct PeerStalenessTracker {
    /// The monotonic time up to which the peer's reports are complete: they cover every log entry that the
    /// peer had at that time. The value is kept across reconnects.
    peer_progress_known_as_of: Option<Duration>,
    partitions: BTreeMap<Partition, PartitionStalenessTracker>,
    /// The highest log sequence numbers that the peer has reported since its last heartbeat. They carry no
    /// time, so they are kept here until the peer's next heartbeat supplies one.
    vectors_reported_since_heartbeat: PartitionVectors,
}

#[derive(Debug, Default)]
struct PartitionStalenessTracker {
    has_peer_vector_since_connect: bool,
    /// The last monotonic time at which this node is known to have had all of the peer's log entries in the
    /// partition. This saved value is used while this node is behind the peer, or does not yet know the
    /// peer's position after a reconnect.
    last_up_to_date_at: Option<Duration>,
    /// The positions in the peer's log that this node still has to reach, oldest first. A position that has
    /// been reached stays here until the next check.
    catch_up_targets: VecDeque<PeerLogPosition>,
}

#[derive(Debug)]
struct PeerLogPosition {
    position_as_of: Duration,
    version_vector: VersionVector,
}

impl PeerStalenessTracker {
    /// Forgets which writes the peer reported having before it reconnected, because it may have crashed and
    /// lost them. Still remembers when this node was last caught up with the peer.
    pub(super) fn reset_for_new_link(&mut self, local_state: &dyn LocalStorageView) {
        self.vectors_reported_since_heartbeat.clear();
        let until = self.peer_progress_known_as_of;
        for (partition, freshness) in &mut self.partitions {
            freshness.last_up_to_date_at = freshness.up_to_date_as_of(until, *partition, local_state);
            freshness.catch_up_targets.clear();
            freshness.has_peer_vector_since_connect = false;
        }
    }

    /// Records the highest sequence numbers that the peer has reported. The report has no timestamp, so it is
    /// used only after the peer's next heartbeat supplies one.
    pub(super) fn record_peer_version_vectors(&mut self, vectors: PartitionVectors) {
        for (partition, vector) in vectors {
            self.vectors_reported_since_heartbeat.entry(partition).or_default().merge(vector);
        }
    }

    /// Records that the version vectors received from the peer were up to date at the monotonic time
    /// `moment`. Once this node catches up with them, it has every write that the peer had at that time.
    pub(super) fn mark_peer_vectors_up_to_date_at(
        &mut self,
        moment: Duration,
        local_state: &dyn LocalStorageView,
    ) {
        for (partition, version_vector) in std::mem::take(&mut self.vectors_reported_since_heartbeat) {
            let freshness = self.partitions.entry(partition).or_default();
            freshness.add_catch_up_target(
                self.peer_progress_known_as_of,
                PeerLogPosition { position_as_of: moment, version_vector },
            );
        }
        self.peer_progress_known_as_of = self.peer_progress_known_as_of.max(Some(moment));
        for (partition, freshness) in &mut self.partitions {
            if !freshness.catch_up_targets.is_empty() {
                freshness.remove_reached_catch_up_targets(*partition, local_state);
            }
        }
    }

    /// Returns the last time at which this node provably had all of the peer's entries in the partition.
    fn up_to_date_as_of(&self, partition: Partition, local_state: &dyn LocalStorageView) -> Option<Duration> {
        self.partitions.get(&partition)?.up_to_date_as_of(
            self.peer_progress_known_as_of,
            partition,
            local_state,
        )
    }
}

impl PartitionStalenessTracker {
    fn up_to_date_as_of(
        &self,
        reported_through: Option<Duration>,
        partition: Partition,
        local_state: &dyn LocalStorageView,
    ) -> Option<Duration> {
        let reached = self
            .catch_up_targets
            .iter()
            .take_while(|report| local_state.count_missing_entries(partition, &report.version_vector) == 0)
            .count();
        // With no report outstanding, the peer has nothing that this node lacks, so every heartbeat extends
        // the freshness.
        if self.has_peer_vector_since_connect
            && (reached == self.catch_up_targets.len() || sojourn_model::injected_bug!(FreshBeforeItCame))
        {
            return reported_through;
        }
        let last = reached.checked_sub(1).and_then(|last| self.catch_up_targets.get(last));
        last.map(|report| report.position_as_of).max(self.last_up_to_date_at)
    }

    fn add_catch_up_target(&mut self, reported_through: Option<Duration>, next: PeerLogPosition) {
        // The partition was up to date until this report. Save that time, because it applies until the new
        // entries arrive.
        if self.has_peer_vector_since_connect && self.catch_up_targets.is_empty() {
            self.last_up_to_date_at = reported_through;
        }
        self.has_peer_vector_since_connect = true;
        let is_full = self.catch_up_targets.len() >= CATCH_UP_TARGETS_PER_PARTITION_MAX;
        match self.catch_up_targets.back_mut().filter(|_| is_full) {
            Some(last) => {
                last.position_as_of = next.position_as_of;
                last.version_vector.merge(next.version_vector);
            }
            None => self.catch_up_targets.push_back(next),
        }
    }

    fn remove_reached_catch_up_targets(&mut self, partition: Partition, local_state: &dyn LocalStorageView) {
        while let Some(next) = self
            .catch_up_targets
            .front()
            .filter(|next| local_state.count_missing_entries(partition, &next.version_vector) == 0)
        {
            self.last_up_to_date_at = Some(next.position_as_of);
            self.catch_up_targets.pop_front();
        }
    }
}

impl ReplicationCore {
    /// Returns, for each region, the last monotonic time at which this node was known to have all of that
    /// region's writes to `partition`.
    ///
    /// A region's time is `None` if it is unknown for any of the region's replicas.
    #[must_use]
    pub fn fresh_as_of(
        &self,
        partition: Partition,
        now: Duration,
        local_state: &dyn LocalStorageView,
    ) -> BTreeMap<String, Option<Duration>> {
        let me = self.topology.local_origin().replica;
        let replica_fresh_as_of = |replica: &ReplicaId| {
            if *replica == me {
                return Some(now);
            }
            self.peers.get(replica)?.staleness_tracker.up_to_date_as_of(partition, local_state)
        };
        let regions = self.topology.replicas_for_writes(partition).into_iter().flatten();
        let known = regions.filter(|(_, replicas)| !replicas.is_empty());
        // `None` sorts before `Some`, so a single unknown replica makes its whole region unknown.
        known.map(|(name, ids)| (name.clone(), ids.iter().map(replica_fresh_as_of).min().flatten())).collect()
    }

    /// Returns whether this node has every write to `partition` that its linked replicas had at `moment`.
    pub(crate) fn has_linked_writes(
        &self,
        partition: Partition,
        moment: Duration,
        local_state: &dyn LocalStorageView,
    ) -> bool {
        let mut replicas = self
            .peers
            .values()
            .filter(|peer| peer.link.is_some() && peer.shared_partitions.contains(&partition));
        replicas.all(|peer| peer.staleness_tracker.up_to_date_as_of(partition, local_state) >= Some(moment))
    }

    pub(super) fn send_early_heartbeats(&mut self, context: &mut EventContext<'_>) {
        let mut latest_cache = PartitionVectors::new();
        for peer in self.peers.keys().copied().collect::<Vec<_>>() {
            self.send_heartbeat(peer, &mut latest_cache, context);
        }
    }

    /// Sends a heartbeat to peer `to`, preceded by this node's version vectors if they have changed.
    /// `latest_cache` caches the vectors, so that heartbeats to several peers read them from the engine only
    /// once.
    pub(super) fn send_heartbeat(
        &mut self,
        to: ReplicaId,
        latest_cache: &mut PartitionVectors,
        context: &mut EventContext<'_>,
    ) {
        let Some(peer) = self.peers.get_mut(&to) else { return };
        let Some(link) = &mut peer.link else { return };
        let beat = link.build_heartbeat(context.clock_reading(), context.local_state);
        // The receiver can assign a time to a report only if the heartbeat has an echo.
        if beat.echo_us > 0 {
            // Keep reporting partitions that are no longer shared. The peer may still have the old layout,
            // and would take silence to mean that nothing has changed.
            let formerly_shared = link
                .last_vectors_reported_to_peer
                .keys()
                .filter(|partition| !peer.shared_partitions.contains(*partition));
            let partitions_to_report =
                peer.shared_partitions.iter().chain(formerly_shared).copied().collect::<Vec<_>>();
            let news = collect_seqs_not_yet_sent_to_peer(
                &partitions_to_report,
                &mut link.last_vectors_reported_to_peer,
                latest_cache,
                context.local_state,
            );
            if !news.is_empty() {
                context.send_message(to, PeerControlMessage::Seen(news));
            }
        }
        context.send_message(to, PeerControlMessage::Heartbeat(beat));
    }
}

/// Returns the entries of this node's version vectors that have advanced since they were last sent to the
/// peer. `reported` tracks what was sent, and is updated. A partition that was never reported is included
/// even if its vector is empty.
fn collect_seqs_not_yet_sent_to_peer(
    partitions: &[Partition],
    reported: &mut PartitionVectors,
    latest_cache: &mut PartitionVectors,
    local_state: &dyn LocalStorageView,
) -> PartitionVectors {
    let mut unreported = PartitionVectors::new();
    for partition in partitions {
        let latest_cache = latest_cache.entry(*partition).or_insert_with(|| local_state.seen(*partition));
        let previous = reported.get(partition);
        if previous == Some(latest_cache) {
            continue;
        }
        let is_new =
            |(origin, seq): &(&_, &u64)| previous.is_none_or(|previous| previous.get(origin) < **seq);
        let dots = latest_cache.dots.iter().filter(is_new).map(|(origin, seq)| (*origin, *seq)).collect();
        unreported.insert(*partition, VersionVector { dots });
        reported.insert(*partition, latest_cache.clone());
    }
    unreported
}

#[cfg(test)]
mod tests;
