//! This node's view of its region for Redis commands: who owns each partition, and whether the local replicas
//! may be read. Also implements the wait that precedes the acknowledgment of a write. The rules are in
//! `core/lease`.

use std::time::Duration;

use bytes::Bytes;
use parking_lot::{RwLock, RwLockReadGuard};
use sojourn_model::placement::Layout;
use sojourn_model::session::{Key, Partition, ReplicaId};
use tokio::sync::Notify;
use tokio::sync::futures::Notified;

use super::core::{Event, LeaseState, Topology};
use super::driver::Replication;

/// If lease renewal is about to stop within this time for lack of activity, the next Redis request extends
/// it.
const RENEWAL_LEAD_TIME: Duration = Duration::from_secs(1);

/// The node that commits a partition's Redis writes in this region.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Owner {
    /// This node commits the partition's Redis writes.
    ThisNode,
    /// Another node of the region commits the partition's Redis writes.
    Peer(ReplicaId),
    /// The partition's owner runs the previous release, which accepts forwarded session requests but not
    /// Redis key requests.
    LegacyPeer(ReplicaId),
    /// No replica in this region currently accepts Redis writes for the partition.
    Unowned,
}

#[derive(Clone, Copy, Debug)]
struct PartitionRoute {
    owner: Owner,
    has_local_replica: bool,
}

/// A snapshot of which node in the region commits each partition's Redis writes, and of how long this node
/// may read and write locally.
#[derive(Debug, Default)]
pub struct RegionView {
    leases: LeaseState,
    routes: Vec<PartitionRoute>,
    has_other_regions: bool,
    all_neighbors_are_claimants: bool,
}

impl RegionView {
    /// Returns the node that commits the Redis writes of `partition` in this region.
    pub fn owner(&self, partition: Partition) -> Owner {
        self.routes.get(usize::from(partition.0)).map_or(Owner::Unowned, |route| route.owner)
    }

    /// Returns whether this node may serve Redis reads of `partition` from its own copy at time `now`. That
    /// requires a guarantee that the copy has every write that the region has acknowledged.
    #[inline]
    pub fn may_read(&self, partition: Partition, now: Duration) -> bool {
        // An owner that runs the previous release acknowledges writes without waiting for this node.
        let is_readable =
            |route: &PartitionRoute| route.has_local_replica && !matches!(route.owner, Owner::LegacyPeer(_));
        (now < self.leases.read_until || sojourn_model::injected_bug!(ReadWithoutLease))
            && self.routes.get(usize::from(partition.0)).is_some_and(is_readable)
    }

    /// Returns whether this node is the only writer of `partition` in its region at `now`.
    pub fn may_write(&self, partition: Partition, now: Duration) -> bool {
        now < self.leases.write_until && self.owner(partition) == Owner::ThisNode
    }

    /// Returns the monotonic time before which no other node can take over this node's partitions.
    pub fn write_lease_deadline(&self) -> Duration {
        self.leases.write_until
    }

    /// Returns whether `replica` still claims the right to commit Redis writes in this region, as far as this
    /// node knows.
    pub fn is_claimant(&self, replica: ReplicaId) -> bool {
        self.leases.claimants.contains(&replica)
    }

    /// Returns whether any node in this region accepts Redis writes.
    pub fn has_owners(&self) -> bool {
        !self.leases.claimants.is_empty() || !self.leases.nodes_without_lease_support.is_empty()
    }

    /// Returns whether the cluster has more than one region.
    pub fn has_other_regions(&self) -> bool {
        self.has_other_regions
    }

    /// Returns whether a Redis key may exist on another node even though the node that commits its writes
    /// does not have it. That is possible if there are other regions, or if a node of this region currently
    /// accepts no Redis writes.
    pub fn may_miss_keys(&self) -> bool {
        self.has_other_regions || !self.all_neighbors_are_claimants
    }
}

/// The current partition owners and leases of the region, and the notifications that Redis requests wait for.
/// Replication updates this state, and the request service reads it.
#[derive(Default)]
pub(super) struct RegionState {
    /// The current leases, and the node that commits each partition's Redis writes. Writers hold the read
    /// lock while they apply a write, so a change of owner waits until they have finished.
    view: RwLock<RegionView>,
    view_changed: Notify,
    /// Notified when another node of the region may have acknowledged this node's writes.
    pub(super) writes_acked: Notify,
    /// Notified when a request is waiting for its write to reach the region's other replicas. The write is
    /// then sent immediately, instead of waiting to be batched.
    pub(super) push_requested: Notify,
    /// Notified when the replication core's timer must fire sooner than scheduled.
    pub(super) tick_rescheduled: Notify,
}

impl RegionState {
    /// Stores the new leases and partition owners, and wakes the tasks that wait for a change. Must be called
    /// with the replication core locked, after each event that can change the leases.
    pub(super) fn publish(&self, leases: LeaseState, topology: &Topology, is_new_topology: bool) {
        // Most events change nothing. Check under the read lock first, because the write lock blocks all
        // requests.
        if !is_new_topology && self.view.read().leases == leases {
            return;
        }
        let mut view = self.view.write();
        let owners_changed = view.leases.claimants != leases.claimants
            || view.leases.nodes_without_lease_support != leases.nodes_without_lease_support;
        if owners_changed || is_new_topology {
            view.routes = compute_routes(&leases, &topology.layout(), topology);
            let peers = topology.peers();
            let is_local = |peer: &&ReplicaId| topology.region_of(**peer) == Some(topology.region());
            view.has_other_regions = !peers.iter().all(|peer| is_local(&peer));
            view.all_neighbors_are_claimants =
                peers.iter().filter(is_local).all(|peer| leases.claimants.contains(peer));
        }
        view.leases = leases;
        drop(view);
        self.view_changed.notify_waiters();
    }
}

/// Determines, for every partition, which node commits its Redis writes and whether this node has a replica.
/// The owner is the partition's first replica in the region that claims ownership or runs the previous
/// release.
fn compute_routes(leases: &LeaseState, layout: &Layout, topology: &Topology) -> Vec<PartitionRoute> {
    let me = topology.me().replica;
    let owner = |replica: &ReplicaId| match leases.claimants.contains(replica) {
        true if *replica == me => Some(Owner::ThisNode),
        true => Some(Owner::Peer(*replica)),
        false => leases.nodes_without_lease_support.contains(replica).then_some(Owner::LegacyPeer(*replica)),
    };
    let route = |regions: &sojourn_model::placement::RegionReplicas| {
        let replicas = regions.get(topology.region()).map_or(&[][..], Vec::as_slice);
        PartitionRoute {
            owner: replicas.iter().find_map(owner).unwrap_or(Owner::Unowned),
            has_local_replica: replicas.contains(&me),
        }
    };
    layout.partitions.iter().map(route).collect()
}

impl Replication {
    /// Sets whether this node serves requests. Only a serving node may become the owner that commits a
    /// partition's Redis writes.
    pub fn set_serving(&self, is_serving: bool) {
        self.shared.handle_event(Event::ServingChanged(is_serving));
    }

    /// Returns the region's current partition owners and this node's leases. Calling it also keeps the leases
    /// renewed for a few more seconds.
    ///
    /// Do not hold the guard across an await, or while calling any other method of `Replication`. Those
    /// methods may need the write lock to update the view.
    pub fn region_view(&self, now: Duration) -> RwLockReadGuard<'_, RegionView> {
        let region = &self.shared.region;
        let view = region.view.read();
        if now + RENEWAL_LEAD_TIME < view.leases.renew_until {
            return view;
        }
        // Release the read lock first, because handling the event takes the write lock to publish the new
        // view.
        drop(view);
        self.shared.handle_event(Event::LeasesNeeded);
        region.view.read()
    }

    /// Returns whether this node has an open link to `peer`.
    pub fn is_linked(&self, peer: ReplicaId) -> bool {
        self.shared.is_linked(peer)
    }

    /// Fetches the record for `key` from another replica. Returns empty bytes if the replica has no such
    /// record. Returns `None` if the replica does not respond, or if the record may exist but the replica
    /// cannot return all of it.
    pub async fn fetch_record(&self, replica: ReplicaId, key: Key) -> Option<Bytes> {
        let fetched = self.shared.fetch_state(replica, key).await?.1.pop()?;
        fetched.state.or_else(|| (!fetched.held_in_part).then(Bytes::new))
    }

    /// Returns a future that completes the next time the region's partition owners or this node's leases
    /// change.
    pub fn region_changed(&self) -> Notified<'_> {
        self.shared.region.view_changed.notified()
    }

    /// Waits until no replica in this region can serve a read that misses these local `writes`. Returns
    /// `true` if every write has also reached the memory of at least one other replica.
    pub async fn wait_for_region(&self, writes: &[(Partition, u64)]) -> bool {
        let shared = &self.shared;
        let written_at = shared.env.clock.monotonic();
        let mut remaining = writes;
        let mut is_replicated = true;
        loop {
            // Create the notification before checking, so that no acknowledgment is missed in between.
            let confirmed = shared.region.writes_acked.notified();
            let now = shared.env.clock.monotonic();
            let until = {
                let state = shared.state.lock();
                loop {
                    let Some(((partition, seq), rest)) = remaining.split_first() else {
                        return is_replicated;
                    };
                    let awaiting = state.core.write_ack_status(*partition, *seq, written_at, now);
                    if awaiting.wait_until > now {
                        break awaiting.wait_until;
                    }
                    is_replicated &= awaiting.is_replicated;
                    remaining = rest;
                }
            };
            shared.region.push_requested.notify_one();
            // The next iteration checks again, whether an acknowledgment arrived or the wait timed out.
            let _ = tokio::time::timeout(until - now, confirmed).await;
        }
    }
}
