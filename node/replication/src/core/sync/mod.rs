//! Decides when this node has synced the partitions that it gains in the next layout.
//!
//! Once both nodes know the layout, this node asks each serving replica for its latest entries, called its
//! *sync point*. Push, gossip, catch-up and transfers then deliver the entries as usual. A partition is
//! synced when this node has reached the sync points of a majority of one replica group, because that
//! majority overlaps the quorum of every acknowledged write. The node also waits briefly for the other
//! connected replicas, so that single-replica reads miss fewer writes after the change.
//!
//! A writer ignores confirmations from peers that know a newer layout than it does
//! ([`Message::LayoutVersion`]). The old replicas alone therefore cannot acknowledge a write after they have
//! reported their sync points.

use std::collections::BTreeMap;
use std::time::Duration;

use sojourn_model::placement::majority;
use sojourn_model::session::{Partition, ReplicaId, VersionVector};

use super::{Context, Core, Effect, Held, Message};
use crate::vectors::PartitionVectors;

/// How long a sync point may make no progress before the records are transferred instead, in multiples of
/// `gossip_stall_ms`. Such a sync point is assumed to lie beyond a gap that no node can fill.
const STALLS_MAX: u32 = 5;

/// How long to wait for the remaining connected replicas after reaching a majority, in multiples of
/// `gossip_stall_ms`.
const OTHERS_STALLS: u32 = 5;

/// The time between reports of a completed sync to the membership, in multiples of `gossip_stall_ms`.
const REPORT_STALLS: u32 = 2;

/// This node's progress in syncing the partitions that it gains in the next layout.
pub(super) struct Sync {
    layout_version: u64,
    partitions: BTreeMap<Partition, Syncing>,
    next_report: Duration,
}

/// The sync progress of one partition.
struct Syncing {
    /// The groups of replicas to sync from. A majority of any one group is sufficient.
    groups: Vec<Vec<ReplicaId>>,
    points: BTreeMap<ReplicaId, Point>,
    /// When this node first reached the sync points of a majority.
    enough_since: Option<Duration>,
    done: bool,
}

/// The entries that a replica had when it received the sync request, and this node's progress toward them.
struct Point {
    vector: VersionVector,
    reached: bool,
    /// The number of the sync point's entries that this node lacked at the last check.
    lacking: u64,
    since: Duration,
    /// Whether a transfer from the replica is in progress that started after this sync point was received.
    transfer: bool,
}

impl Syncing {
    fn replicas(&self) -> impl Iterator<Item = ReplicaId> {
        self.groups.iter().flatten().copied()
    }

    fn has_reached(&self, replica: ReplicaId) -> bool {
        self.points.get(&replica).is_some_and(|point| point.reached)
    }

    /// Returns whether this node has reached the sync points of a majority of any one group.
    fn is_enough(&self, me: ReplicaId) -> bool {
        let reached = |replica: &&ReplicaId| **replica == me || self.has_reached(**replica);
        self.groups.iter().any(|group| group.iter().filter(reached).count() >= majority(group.len()))
    }

    /// Returns whether the partition is synced. This requires a majority, after which the other connected
    /// replicas are awaited for at most `straggler_wait`.
    fn is_done(
        &mut self,
        me: ReplicaId,
        is_connected: impl Fn(ReplicaId) -> bool,
        patience: Duration,
        now: Duration,
    ) -> bool {
        if !self.is_enough(me) {
            return false;
        }
        let since = *self.enough_since.get_or_insert(now);
        let mut awaited = self.replicas().filter(|replica| *replica != me && is_connected(*replica));
        now.saturating_sub(since) >= patience || awaited.all(|replica| self.has_reached(replica))
    }
}

impl Point {
    fn advance(&mut self, partition: Partition, held: &dyn Held, now: Duration) {
        let lacking = held.lacking(partition, &self.vector);
        self.reached |= lacking == 0;
        if lacking < self.lacking {
            self.lacking = lacking;
            self.since = now;
        }
    }
}

impl Core {
    /// Updates the set of partitions to sync from the topology. A new layout version restarts the sync from
    /// the beginning.
    pub(super) fn plan_sync(&mut self) {
        let layout_version = self.topology.layout_version();
        let partitions = self.topology.to_sync();
        if partitions.is_empty() {
            self.sync = None;
        } else if self.sync.as_ref().is_none_or(|sync| sync.layout_version != layout_version) {
            let begin = |groups| Syncing { groups, points: BTreeMap::new(), enough_since: None, done: false };
            let partitions = partitions.into_iter().map(|(partition, groups)| (partition, begin(groups)));
            let partitions = partitions.collect();
            self.sync = Some(Sync { layout_version, partitions, next_report: Duration::ZERO });
        }
    }

    /// Notifies all connected peers of the newest layout version that this node knows.
    pub(super) fn announce_layout(&self, context: &mut Context<'_>) {
        for (id, _) in self.peers.iter().filter(|(_, peer)| peer.link.is_some()) {
            context.send(*id, Message::LayoutVersion(self.topology.layout_version()));
        }
    }

    /// Requests the missing sync points from connected replicas.
    pub(super) fn request_sync(&self, context: &mut Context<'_>) {
        let Some(sync) = &self.sync else { return };
        let mut wanted: BTreeMap<ReplicaId, Vec<Partition>> = BTreeMap::new();
        for (partition, syncing) in sync.partitions.iter().filter(|(_, syncing)| !syncing.done) {
            let unknown = syncing.replicas().filter(|replica| !syncing.points.contains_key(replica));
            for replica in unknown.filter(|replica| self.is_connected(*replica)) {
                wanted.entry(replica).or_default().push(*partition);
            }
        }
        for (to, partitions) in wanted {
            let layout_version = sync.layout_version;
            context.send(to, Message::SyncRequest { layout_version, partitions });
        }
    }

    /// Responds to a sync request with this node's latest entries. Ignores the request if this node does not
    /// know the layout yet; the peer retries later.
    pub(super) fn sync_request(
        &self,
        from: ReplicaId,
        layout_version: u64,
        partitions: Vec<Partition>,
        context: &mut Context<'_>,
    ) {
        if self.topology.layout_version() < layout_version {
            return;
        }
        let me = self.topology.me().replica;
        let served = partitions.into_iter().filter(|partition| self.topology.serves(me, *partition));
        let vectors = served.map(|partition| (partition, context.held.seen(partition))).collect();
        context.send(from, Message::SyncPoint { layout_version, vectors });
    }

    /// Records a replica's sync points, and checks whether the sync is complete.
    pub(super) fn sync_point(
        &mut self,
        from: ReplicaId,
        layout_version: u64,
        vectors: PartitionVectors,
        context: &mut Context<'_>,
    ) {
        let Some(sync) = self.sync.as_mut().filter(|sync| sync.layout_version == layout_version) else {
            return;
        };
        for (partition, vector) in vectors {
            let Some(syncing) = sync.partitions.get_mut(&partition) else { continue };
            let since = context.now;
            let point = Point { vector, reached: false, lacking: u64::MAX, since, transfer: false };
            // Keep the first sync point. Replacing it with newer ones would move the target under constant
            // writes.
            syncing.points.entry(from).or_insert(point);
        }
        self.check_sync(context);
    }

    /// Updates the progress of each partition, and emits `Effect::Synced` once all partitions are synced.
    pub(super) fn check_sync(&mut self, context: &mut Context<'_>) {
        let stall = Duration::from_millis(self.config.gossip_stall_ms);
        let Some(mut sync) = self.sync.take() else { return };
        for (partition, syncing) in sync.partitions.iter_mut().filter(|(_, syncing)| !syncing.done) {
            syncing
                .points
                .values_mut()
                .for_each(|point| point.advance(*partition, context.held, context.now));
            let (me, patience) = (self.topology.me().replica, stall * OTHERS_STALLS);
            syncing.done = syncing.is_done(me, |peer| self.is_connected(peer), patience, context.now);
            if !syncing.done {
                self.transfer_beyond_holes(*partition, syncing, stall * STALLS_MAX, context.now);
            }
        }
        if sync.partitions.values().all(|syncing| syncing.done) && context.now >= sync.next_report {
            sync.next_report = context.now + stall * REPORT_STALLS;
            let (layout_version, partitions) =
                (sync.layout_version, sync.partitions.keys().copied().collect());
            context.effects.push(Effect::Synced { layout_version, partitions });
        }
        self.sync = Some(sync);
        self.start_transfers(context);
    }

    fn transfer_beyond_holes(
        &mut self,
        partition: Partition,
        syncing: &mut Syncing,
        stall: Duration,
        now: Duration,
    ) {
        let stands_still = |point: &Point| !point.reached && now.saturating_sub(point.since) >= stall;
        let mut behind = syncing.points.iter_mut().filter(|(_, point)| stands_still(point));
        if let Some((from, point)) = behind.next()
            && !self.transfers.contains_key(&partition)
        {
            point.since = now;
            self.transfers_waiting.entry(partition).or_insert(*from);
        }
    }

    pub(super) fn sync_transfer_started(&mut self, partition: Partition, from: ReplicaId) {
        if let Some(point) = self.point(partition, from) {
            point.transfer = true;
        }
    }

    /// Marks a replica's sync point as reached if a transfer from that replica has completed.
    pub(super) fn sync_transferred(&mut self, partition: Partition, from: ReplicaId, complete: bool) {
        if let Some(point) = self.point(partition, from) {
            // A transfer that started before the sync point was received may lack some of its entries, so it
            // does not count.
            point.reached |= complete && point.transfer;
            point.transfer = false;
        }
    }

    /// Returns the number of partitions that this node must sync for the next layout, and how many of them
    /// are synced. Returns `None` if there is nothing to sync.
    #[must_use]
    pub fn sync_progress(&self) -> Option<(usize, usize)> {
        let partitions = &self.sync.as_ref()?.partitions;
        Some((partitions.len(), partitions.values().filter(|syncing| syncing.done).count()))
    }

    fn point(&mut self, partition: Partition, replica: ReplicaId) -> Option<&mut Point> {
        self.sync.as_mut()?.partitions.get_mut(&partition)?.points.get_mut(&replica)
    }
}

#[cfg(test)]
mod tests;
