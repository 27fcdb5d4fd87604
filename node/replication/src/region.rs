//! This node's view of its region for Redis commands: who owns each partition, and whether the local replicas
//! may be read. The rules are in `in_sync`.

use std::collections::BTreeSet;
use std::time::Duration;

use parking_lot::RwLock;
use sojourn_model::placement::Layout;
use sojourn_model::session::{Partition, ReplicaId};
use tokio::sync::Notify;

use super::core::{FailoverStatus, RedisLeaseState, ReplicationCore, Topology};
use super::in_sync::Nodes;

/// A node renews its leases frequently for a while after a Redis request. A new request extends that period
/// if less than this much of it remains.
pub(super) const LEASE_RENEWAL_LEAD_TIME: Duration = Duration::from_secs(1);

/// The node that commits a partition's Redis writes in this region.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PartitionOwner {
    /// This node commits the partition's Redis writes.
    ThisNode,
    /// Another node of the region commits the partition's Redis writes.
    Peer(ReplicaId),
    #[deprecated(note = "never returned, because nodes without lease support are rejected")]
    #[doc(hidden)]
    PeerOnOlderRelease(ReplicaId),
    /// No replica in this region currently accepts Redis writes for the partition.
    Unowned,
}

#[derive(Clone, Copy, Debug)]
struct PartitionRoute {
    owner: PartitionOwner,
    has_local_replica: bool,
    lacks_current_replica: bool,
}

/// A snapshot of how Redis requests are routed in this region. It lists the node that commits each
/// partition's writes (its owner), and says until when this node may serve reads and writes itself.
#[derive(Debug, Default)]
pub struct PartitionOwnershipView {
    pub(super) read_and_write_leases: RedisLeaseState,
    in_sync_members: Nodes,
    in_sync_hash: u64,
    are_owners_pinned: bool,
    unavailable_groups: BTreeSet<Nodes>,
    partition_routes: Vec<PartitionRoute>,
    last_handover_at: Option<Duration>,
    has_other_regions: bool,
    all_region_peers_accept_redis_writes: bool,
}

impl PartitionOwnershipView {
    /// Returns the node that commits the Redis writes of `partition` in this region.
    pub fn owner(&self, partition: Partition) -> PartitionOwner {
        self.partition_routes
            .get(usize::from(partition.0))
            .map_or(PartitionOwner::Unowned, |route| route.owner)
    }

    /// Returns whether this node may serve Redis reads of `partition` from its own copy at time `now`. That
    /// requires a guarantee that the copy has every write that the region has acknowledged.
    #[inline]
    pub fn may_read_locally(&self, partition: Partition, now: Duration) -> bool {
        (now < self.read_and_write_leases.may_serve_local_reads_until
            || sojourn_model::injected_bug!(ReadWithoutLease))
            && self
                .partition_routes
                .get(usize::from(partition.0))
                .is_some_and(|route| route.has_local_replica)
    }

    /// Returns whether this node is the only writer of `partition` in its region at `now`.
    pub fn may_write_locally(&self, partition: Partition, now: Duration) -> bool {
        now < self.read_and_write_leases.may_commit_writes_until
            && self.owner(partition) == PartitionOwner::ThisNode
    }

    /// Unstable. Returns the monotonic time from which this node may no longer read its own copies.
    #[doc(hidden)]
    pub fn read_lease_expires_at(&self) -> Duration {
        self.read_and_write_leases.may_serve_local_reads_until
    }

    /// Unstable. Returns the monotonic time from which this node may no longer write the partitions that it owns.
    #[doc(hidden)]
    pub fn write_lease_expires_at(&self) -> Duration {
        self.read_and_write_leases.may_commit_writes_until
    }

    /// Returns a number that increases whenever this node resumes ownership after an interruption.
    pub fn ownership_term(&self) -> u64 {
        self.read_and_write_leases.ownership_term
    }

    /// Returns what this node knows about failovers away from it.
    pub fn failover_status(&self) -> FailoverStatus {
        self.read_and_write_leases.failover
    }

    /// Returns whether `replica` still claims the right to commit Redis writes in this region, as far as this
    /// node knows.
    pub fn claims_partition_ownership(&self, replica: ReplicaId) -> bool {
        self.read_and_write_leases.nodes_claiming_partition_ownership.contains(&replica)
    }

    /// Unstable. Returns whether only excluded nodes may have the partition's latest writes.
    #[doc(hidden)]
    pub fn lacks_current_replica(&self, partition: Partition) -> bool {
        self.partition_routes.get(usize::from(partition.0)).is_some_and(|route| route.lacks_current_replica)
    }

    /// Unstable. Returns whether every partition has an owner in this region.
    #[doc(hidden)]
    pub fn has_all_owners(&self) -> bool {
        self.partition_routes.iter().all(|route| route.owner != PartitionOwner::Unowned)
    }

    /// Unstable. Returns the monotonic time at which a partition last left its owner.
    #[doc(hidden)]
    pub fn last_handover_at(&self) -> Option<Duration> {
        self.last_handover_at
    }

    /// Unstable. Returns whether `replica` is in the region's in-sync set.
    #[doc(hidden)]
    pub fn is_in_sync(&self, replica: ReplicaId) -> bool {
        self.in_sync_members.contains(&replica)
    }

    /// Unstable. Returns whether the in-sync set has more than one member.
    #[doc(hidden)]
    pub fn has_several_members(&self) -> bool {
        self.in_sync_members.len() > 1
    }

    /// Unstable. Returns whether this node is a member of the in-sync set that serves the region at `now`.
    #[doc(hidden)]
    pub fn has_leases(&self, now: Duration) -> bool {
        now < self.read_and_write_leases.may_serve_local_reads_until
    }

    /// Unstable. Returns whether this node keeps its partitions for as long as the current set lasts.
    #[doc(hidden)]
    pub fn are_owners_pinned(&self) -> bool {
        self.are_owners_pinned
    }

    /// Unstable. Identifies the in-sync set and the placement under which this node has leases at `now`, if it has them.
    #[doc(hidden)]
    pub fn serving_hash(&self, now: Duration) -> Option<u64> {
        self.has_leases(now).then_some(self.in_sync_hash)
    }

    /// Returns whether any node in this region can act as a partition owner, which is the replica that
    /// commits a partition's Redis writes.
    pub fn has_partition_owners(&self) -> bool {
        !self.read_and_write_leases.nodes_claiming_partition_ownership.is_empty()
    }

    /// Returns whether the cluster has more than one region.
    pub fn has_other_regions(&self) -> bool {
        self.has_other_regions
    }

    /// Returns whether another node may have a Redis key that the key's primary replica in this region lacks.
    /// This is possible if there are other regions, or if some node in this region is not accepting Redis
    /// writes.
    pub fn redis_keys_may_exist_on_other_nodes(&self) -> bool {
        self.has_other_regions || !self.all_region_peers_accept_redis_writes
    }
}

/// The current partition owners and leases of the region, and the notifications that Redis requests wait for.
/// Replication updates this state, and the request service reads it.
#[derive(Default)]
pub(super) struct PartitionOwnershipState {
    /// Which node commits each partition's Redis writes, and until when this node may serve Redis requests. A
    /// Redis write holds the read lock while it is applied, so a partition changes owners only after
    /// in-flight writes finish.
    pub(super) owners_and_leases: RwLock<PartitionOwnershipView>,
    pub(super) view_change_notifier: Notify,
    /// Notified when a request is waiting for a write or a forwarded command. That is then handled immediately,
    /// instead of waiting to be batched.
    pub(super) replicate_now_notifier: Notify,
    /// Notified when the replication core's timer must fire sooner than scheduled.
    pub(super) timer_reschedule_notifier: Notify,
}

impl PartitionOwnershipState {
    /// Publishes which node commits each partition's Redis writes, and how long this node may serve Redis
    /// requests (its leases). Wakes the tasks that wait for a change.
    ///
    /// Must be called with the replication core locked, after each event that can change the leases.
    pub(super) fn publish_leases_and_owners(
        &self,
        core: &ReplicationCore,
        is_new_topology: bool,
        is_settled: bool,
    ) {
        let mut leases = core.redis_lease_state();
        if !is_settled {
            leases.may_serve_local_reads_until = Duration::ZERO;
            leases.may_commit_writes_until = Duration::ZERO;
        }
        let are_owners_pinned = core.in_sync().are_owners_pinned();
        let members = core.in_sync().members();
        let topology = core.topology();
        let in_sync_hash = core.in_sync().set_and_placement_hash();
        let unavailable_groups = core.in_sync().unavailable_groups();
        // Most events change nothing. Check under the read lock first, because the write lock blocks all
        // requests.
        let is_current = |view: &PartitionOwnershipView| {
            view.read_and_write_leases == leases
                && view.in_sync_hash == in_sync_hash
                && view.are_owners_pinned == are_owners_pinned
                && view.unavailable_groups == unavailable_groups
        };
        if !is_new_topology && is_current(&self.owners_and_leases.read()) {
            return;
        }
        let mut view = self.owners_and_leases.write();
        let owners_changed = view.read_and_write_leases.nodes_claiming_partition_ownership
            != leases.nodes_claiming_partition_ownership
            || view.unavailable_groups != unavailable_groups;
        if owners_changed || is_new_topology {
            let routes = compute_partition_routes(&leases, &unavailable_groups, &topology.layout(), topology);
            let is_handed_over = |(old, new): (&PartitionRoute, &PartitionRoute)| {
                old.owner != new.owner && old.owner != PartitionOwner::Unowned
            };
            if members.len() > 1 && view.partition_routes.iter().zip(&routes).any(is_handed_over) {
                view.last_handover_at = Some(core.in_sync().last_input_at());
            }
            view.partition_routes = routes;
            let peers = topology.peers();
            let is_local = |peer: &&ReplicaId| topology.region_of(**peer) == Some(topology.region());
            view.has_other_regions = !peers.iter().all(|peer| is_local(&peer));
            view.all_region_peers_accept_redis_writes = peers
                .iter()
                .filter(is_local)
                .all(|peer| leases.nodes_claiming_partition_ownership.contains(peer));
        }
        view.read_and_write_leases = leases;
        view.in_sync_members.clone_from(members);
        view.in_sync_hash = in_sync_hash;
        view.are_owners_pinned = are_owners_pinned;
        view.unavailable_groups = unavailable_groups;
        drop(view);
        self.view_change_notifier.notify_waiters();
    }
}

/// Determines, for every partition, whether this node has a replica and which node is the owner (the node
/// that commits its Redis writes).
///
/// The owner is the first replica in this region that claims ownership.
fn compute_partition_routes(
    leases: &RedisLeaseState,
    unavailable_groups: &BTreeSet<Nodes>,
    layout: &Layout,
    topology: &Topology,
) -> Vec<PartitionRoute> {
    let me = topology.local_origin().replica;
    let owner = |replica: &ReplicaId| match leases.nodes_claiming_partition_ownership.contains(replica) {
        true if *replica == me => Some(PartitionOwner::ThisNode),
        true => Some(PartitionOwner::Peer(*replica)),
        false => None,
    };
    let route = |regions: &sojourn_model::placement::RegionReplicas| {
        let lacks_current_replica =
            !unavailable_groups.is_empty() && unavailable_groups.contains(&topology.regional_group(regions));
        let replicas =
            regions.get(topology.region()).filter(|_| !lacks_current_replica).map_or(&[][..], Vec::as_slice);
        PartitionRoute {
            lacks_current_replica,
            owner: replicas.iter().find_map(owner).unwrap_or(PartitionOwner::Unowned),
            has_local_replica: replicas.contains(&me),
        }
    };
    layout.partitions.iter().map(route).collect()
}
