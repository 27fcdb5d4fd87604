//! Decides when this node has synced the partitions that it gains in the next layout.
//!
//! Once both nodes know the layout, this node asks each serving replica for its latest entries, called its
//! *sync point*. Push, gossip, catch-up and transfers then deliver the entries as usual. A partition is
//! synced when this node has reached the sync points of a majority of one replica group, because that
//! majority overlaps the quorum of every acknowledged write. The node also waits briefly for the other
//! connected replicas, so that single-replica reads miss fewer writes after the change.
//!
//! A writer ignores confirmations from peers that know a newer layout than it does
//! ([`PeerControlMessage::LayoutVersion`]). The old replicas alone therefore cannot acknowledge a write after they have
//! reported their sync points.
//!
//! A new region copies each partition from a majority in one existing region, even while another is
//! unreachable. That majority has every write acknowledged at `EACH_QUORUM` or `ALL`, the only levels that
//! cover all regions.

use std::collections::BTreeMap;
use std::time::Duration;

use sojourn_model::placement::majority;
use sojourn_model::session::{Partition, ReplicaId, VersionVector};

use super::{Effect, EventContext, LocalStorageView, PeerControlMessage, ReplicationCore};
use crate::vectors::PartitionVectors;

/// How long a new replica's log catch-up may stall before the replica copies the partition's records instead,
/// as a multiple of the `gossip_stall_ms` setting. After that long, some log entries are assumed to be lost
/// on all nodes.
const STALL_TIMEOUTS_BEFORE_TRANSFER: u32 = 5;

/// How long a new replica waits for the slowest of the connected replicas that it copies from, as a multiple
/// of the `gossip_stall_ms` setting. The wait starts once it has caught up with a majority of them.
const STALL_TIMEOUTS_TO_AWAIT_STRAGGLERS: u32 = 5;

/// The interval at which this node reports that it has copied its new partitions, as a multiple of the
/// `gossip_stall_ms` setting. It repeats the report until the cluster membership records it.
const STALL_TIMEOUTS_BETWEEN_SYNC_REPORTS: u32 = 2;

/// This node's progress in copying the partitions that rebalancing assigns to it.
pub(super) struct RebalancingSyncProgress {
    layout_version: u64,
    partitions: BTreeMap<Partition, PartitionSyncProgress>,
    next_completion_report_at: Duration,
}

/// This node's progress in copying one partition that rebalancing assigns to it.
struct PartitionSyncProgress {
    /// The groups of replicas that the partition can be copied from. Catching up with a majority of any one
    /// group is sufficient.
    source_replica_groups: Vec<Vec<ReplicaId>>,
    progress_by_source_replica: BTreeMap<ReplicaId, SyncProgressFromReplica>,
    /// The monotonic time at which this node first caught up with a majority of the replicas that it copies
    /// the partition from.
    caught_up_with_majority_at: Option<Duration>,
    is_synced: bool,
}

/// This node's progress in copying a partition from one replica. The goal is to receive every write that the
/// replica had when this node asked to sync.
struct SyncProgressFromReplica {
    target_vector: VersionVector,
    has_caught_up: bool,
    /// The number of log entries that this node still had to copy from the other replica, as of the last
    /// check.
    missing_entry_count: u64,
    last_progress_at: Duration,
    /// Whether this node is copying the partition's records from the peer. Only a transfer that started after
    /// `target_vector` arrived sets this flag, because an earlier transfer may lack some of that vector's
    /// writes.
    is_record_transfer_running: bool,
}

impl PartitionSyncProgress {
    fn source_replicas(&self) -> impl Iterator<Item = ReplicaId> {
        self.source_replica_groups.iter().flatten().copied()
    }

    fn has_caught_up_with_replica(&self, replica: ReplicaId) -> bool {
        self.progress_by_source_replica.get(&replica).is_some_and(|point| point.has_caught_up)
    }

    /// Returns whether this node has copied enough of the partition. It must have caught up with a majority
    /// of the replicas in any one set in `source_replica_groups`. This node (`me`) counts as caught up.
    fn has_caught_up_with_majority(&self, me: ReplicaId) -> bool {
        let reached = |replica: &&ReplicaId| **replica == me || self.has_caught_up_with_replica(**replica);
        self.source_replica_groups
            .iter()
            .any(|group| group.iter().filter(reached).count() >= majority(group.len()))
    }

    /// Returns whether this node has finished copying a partition that was newly assigned to it. It must
    /// catch up with a majority of the partition's existing replicas. After that, it waits up to
    /// `straggler_wait` to catch up with the remaining connected replicas.
    fn check_if_sync_is_complete(
        &mut self,
        me: ReplicaId,
        is_connected: impl Fn(ReplicaId) -> bool,
        straggler_wait: Duration,
        now: Duration,
    ) -> bool {
        if !self.has_caught_up_with_majority(me) {
            return false;
        }
        let since = *self.caught_up_with_majority_at.get_or_insert(now);
        let mut awaited = self.source_replicas().filter(|replica| *replica != me && is_connected(*replica));
        now.saturating_sub(since) >= straggler_wait
            || awaited.all(|replica| self.has_caught_up_with_replica(replica))
    }
}

impl SyncProgressFromReplica {
    fn update_progress(&mut self, partition: Partition, local_state: &dyn LocalStorageView, now: Duration) {
        let missing = local_state.count_missing_entries(partition, &self.target_vector);
        self.has_caught_up |= missing == 0;
        if missing < self.missing_entry_count {
            self.missing_entry_count = missing;
            self.last_progress_at = now;
        }
    }
}

impl ReplicationCore {
    /// Determines the partitions that this node must sync for the current rebalancing. The sync starts over
    /// if the planned assignment of partitions to nodes has changed.
    pub(super) fn plan_rebalancing_sync(&mut self) {
        let layout_version = self.topology.newest_layout_version();
        let partitions = self.topology.partitions_to_sync();
        if partitions.is_empty() {
            self.rebalancing_sync = None;
        } else if self.rebalancing_sync.as_ref().is_none_or(|sync| sync.layout_version != layout_version) {
            let begin = |source_replica_groups| PartitionSyncProgress {
                source_replica_groups,
                progress_by_source_replica: BTreeMap::new(),
                caught_up_with_majority_at: None,
                is_synced: false,
            };
            let partitions = partitions
                .into_iter()
                .map(|(partition, source_replica_groups)| (partition, begin(source_replica_groups)));
            let partitions = partitions.collect();
            self.rebalancing_sync = Some(RebalancingSyncProgress {
                layout_version,
                partitions,
                next_completion_report_at: Duration::ZERO,
            });
        }
    }

    /// Sends all connected peers the version of the newest layout (assignment of partitions to nodes) that
    /// this node knows.
    pub(super) fn announce_partition_layout_version(&self, context: &mut EventContext<'_>) {
        for (id, _) in self.peers.iter().filter(|(_, peer)| peer.link.is_some()) {
            context
                .send_message(*id, PeerControlMessage::LayoutVersion(self.topology.newest_layout_version()));
        }
    }

    /// Requests version vectors from the replicas that this node is copying partitions from, to learn how far
    /// it must catch up. Skips replicas that are disconnected or have already responded.
    pub(super) fn request_sync_source_positions(&self, context: &mut EventContext<'_>) {
        let Some(sync) = &self.rebalancing_sync else { return };
        let mut wanted: BTreeMap<ReplicaId, Vec<Partition>> = BTreeMap::new();
        for (partition, syncing) in sync.partitions.iter().filter(|(_, syncing)| !syncing.is_synced) {
            let unknown = syncing
                .source_replicas()
                .filter(|replica| !syncing.progress_by_source_replica.contains_key(replica));
            for replica in unknown.filter(|replica| self.is_connected(*replica)) {
                wanted.entry(replica).or_default().push(*partition);
            }
        }
        for (to, partitions) in wanted {
            let layout_version = sync.layout_version;
            context.send_message(to, PeerControlMessage::SyncRequest { layout_version, partitions });
        }
    }

    /// Tells a new replica how far it must catch up, by sending this node's version vector for each requested
    /// partition that it serves. Ignores the request if this node has not received `layout_version` yet; the
    /// peer retries later.
    pub(super) fn on_sync_request(
        &self,
        from: ReplicaId,
        layout_version: u64,
        partitions: Vec<Partition>,
        context: &mut EventContext<'_>,
    ) {
        if self.topology.newest_layout_version() < layout_version {
            return;
        }
        let me = self.topology.local_origin().replica;
        let served = partitions.into_iter().filter(|partition| self.topology.serves_reads(me, *partition));
        let vectors = served.map(|partition| (partition, context.local_state.seen(partition))).collect();
        context.send_message(from, PeerControlMessage::SyncPoint { layout_version, vectors });
    }

    /// Records the sequence numbers that this node must reach to catch up with replica `from` during
    /// rebalancing. Then checks whether its newly assigned partitions are fully copied.
    pub(super) fn on_catch_up_targets_received(
        &mut self,
        from: ReplicaId,
        layout_version: u64,
        vectors: PartitionVectors,
        context: &mut EventContext<'_>,
    ) {
        let Some(sync) = self.rebalancing_sync.as_mut().filter(|sync| sync.layout_version == layout_version)
        else {
            return;
        };
        for (partition, target_vector) in vectors {
            let Some(syncing) = sync.partitions.get_mut(&partition) else { continue };
            let last_progress_at = context.now;
            let point = SyncProgressFromReplica {
                target_vector,
                has_caught_up: false,
                missing_entry_count: u64::MAX,
                last_progress_at,
                is_record_transfer_running: false,
            };
            // Keep the first sync point. Replacing it with newer ones would move the target under constant
            // writes.
            syncing.progress_by_source_replica.entry(from).or_insert(point);
        }
        self.check_sync_progress(context);
    }

    /// Checks how far this node has copied each partition that rebalancing assigns to it. Emits
    /// `Effect::Synced` once all of them are copied.
    pub(super) fn check_sync_progress(&mut self, context: &mut EventContext<'_>) {
        let stall_interval = Duration::from_millis(self.config.gossip_stall_ms);
        let Some(mut sync) = self.rebalancing_sync.take() else { return };
        for (partition, syncing) in sync.partitions.iter_mut().filter(|(_, syncing)| !syncing.is_synced) {
            syncing
                .progress_by_source_replica
                .values_mut()
                .for_each(|point| point.update_progress(*partition, context.local_state, context.now));
            let me = self.topology.local_origin().replica;
            let straggler_wait = stall_interval * STALL_TIMEOUTS_TO_AWAIT_STRAGGLERS;
            syncing.is_synced = syncing.check_if_sync_is_complete(
                me,
                |peer| self.is_connected(peer),
                straggler_wait,
                context.now,
            );
            if !syncing.is_synced {
                self.queue_transfer_if_stalled(
                    *partition,
                    syncing,
                    stall_interval * STALL_TIMEOUTS_BEFORE_TRANSFER,
                    context.now,
                );
            }
        }
        if sync.partitions.values().all(|syncing| syncing.is_synced)
            && context.now >= sync.next_completion_report_at
        {
            sync.next_completion_report_at =
                context.now + stall_interval * STALL_TIMEOUTS_BETWEEN_SYNC_REPORTS;
            let layout_version = sync.layout_version;
            let partitions = sync.partitions.keys().copied().collect();
            context.effects.push(Effect::Synced { layout_version, partitions });
        }
        self.rebalancing_sync = Some(sync);
        self.start_queued_transfers(context);
    }

    fn queue_transfer_if_stalled(
        &mut self,
        partition: Partition,
        syncing: &mut PartitionSyncProgress,
        stall_timeout: Duration,
        now: Duration,
    ) {
        let is_stalled = |point: &SyncProgressFromReplica| {
            !point.has_caught_up && now.saturating_sub(point.last_progress_at) >= stall_timeout
        };
        let mut stalled_points =
            syncing.progress_by_source_replica.iter_mut().filter(|(_, point)| is_stalled(point));
        if let Some((from, point)) = stalled_points.next()
            && !self.source_peer_by_incoming_partition.contains_key(&partition)
        {
            point.last_progress_at = now;
            self.queued_transfer_sources.entry(partition).or_insert(*from);
        }
    }

    pub(super) fn mark_partition_transfer_started(&mut self, partition: Partition, from: ReplicaId) {
        if let Some(point) = self.sync_progress_from_replica_mut(partition, from) {
            point.is_record_transfer_running = true;
        }
    }

    /// Records that replica `from` has stopped copying `partition` to this node. If the copy is `complete`,
    /// this node now counts as caught up with that replica.
    ///
    /// A copy does not count if it began before the replica reported which writes this node needs, because it
    /// may lack some of those writes.
    pub(super) fn mark_partition_transfer_ended(
        &mut self,
        partition: Partition,
        from: ReplicaId,
        complete: bool,
    ) {
        if let Some(point) = self.sync_progress_from_replica_mut(partition, from) {
            // A transfer that started before the sync point was received may lack some of its entries, so it
            // does not count.
            point.has_caught_up |= complete && point.is_record_transfer_running;
            point.is_record_transfer_running = false;
        }
    }

    /// Returns the number of partitions that rebalancing requires this node to sync, and how many of them are
    /// synced. Returns `None` if there is nothing to sync.
    #[must_use]
    pub fn total_and_synced_partition_counts(&self) -> Option<(usize, usize)> {
        let partitions = &self.rebalancing_sync.as_ref()?.partitions;
        Some((partitions.len(), partitions.values().filter(|syncing| syncing.is_synced).count()))
    }

    fn sync_progress_from_replica_mut(
        &mut self,
        partition: Partition,
        replica: ReplicaId,
    ) -> Option<&mut SyncProgressFromReplica> {
        self.rebalancing_sync
            .as_mut()?
            .partitions
            .get_mut(&partition)?
            .progress_by_source_replica
            .get_mut(&replica)
    }
}

#[cfg(test)]
mod tests;
