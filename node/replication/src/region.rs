//! This node's view of its region: who owns each partition, whether its own replicas may be read, and the wait that
//! precedes the acknowledgment of a write. The rules are in `core/lease`.

use std::time::Duration;

use bytes::Bytes;
use parking_lot::{RwLock, RwLockReadGuard};
use sojourn_model::placement::Layout;
use sojourn_model::session::{Key, Partition, ReplicaId};
use tokio::sync::Notify;
use tokio::sync::futures::Notified;

use super::core::{Event, LeaseState, Topology};
use super::driver::Replication;

/// Renewal is requested again this long before it would stop.
const WANT_AHEAD: Duration = Duration::from_secs(1);

/// The node that runs the writes of a partition in this region.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Owner {
    Here,
    Peer(ReplicaId),
    /// A node of the last release, which only knows session requests.
    Outdated(ReplicaId),
    /// No replica in this region claims the partition now.
    Nobody,
}

#[derive(Clone, Copy, Debug)]
struct Route {
    owner: Owner,
    is_served_here: bool,
}

/// A snapshot of the leases and owners.
#[derive(Debug, Default)]
pub struct RegionView {
    leases: LeaseState,
    routes: Vec<Route>,
    has_other_regions: bool,
    is_complete: bool,
}

impl RegionView {
    pub fn owner(&self, partition: Partition) -> Owner {
        self.routes.get(usize::from(partition.0)).map_or(Owner::Nobody, |route| route.owner)
    }

    /// Whether this node's replica has every acknowledged write of the partition at `now`.
    #[inline]
    pub fn may_read(&self, partition: Partition, now: Duration) -> bool {
        // An outdated owner acknowledges writes without waiting for this node.
        let is_current = |route: &Route| route.is_served_here && !matches!(route.owner, Owner::Outdated(_));
        (now < self.leases.read_until || sojourn_model::injected_bug!(ReadWithoutLease))
            && self.routes.get(usize::from(partition.0)).is_some_and(is_current)
    }

    /// Whether this node is the only one of its region that writes the partition at `now`.
    pub fn may_write(&self, partition: Partition, now: Duration) -> bool {
        now < self.leases.write_until && self.owner(partition) == Owner::Here
    }

    /// Until when no other node can have taken over this node's partitions.
    pub fn write_until(&self) -> Duration {
        self.leases.write_until
    }

    /// Whether a node of this region is still believed to run writes.
    pub fn is_claimant(&self, replica: ReplicaId) -> bool {
        self.leases.claimants.contains(&replica)
    }

    /// Whether any node of this region runs writes.
    pub fn has_owners(&self) -> bool {
        !self.leases.claimants.is_empty() || !self.leases.outdated.is_empty()
    }

    pub fn has_other_regions(&self) -> bool {
        self.has_other_regions
    }

    /// Whether a key that this region's owner does not have can exist at a node that it has not heard from.
    pub fn may_miss_keys(&self) -> bool {
        self.has_other_regions || !self.is_complete
    }
}

/// Shared between the driver, which updates the view, and the request service.
#[derive(Default)]
pub(super) struct Region {
    /// Writers hold the read lock while they apply a write, so a change of owner waits for them.
    view: RwLock<RegionView>,
    changed: Notify,
    /// A neighbor may have confirmed writes.
    pub(super) confirmed: Notify,
    /// Somebody waits for a write to reach the neighbors.
    pub(super) push_wanted: Notify,
    /// The core wants its next tick sooner than planned.
    pub(super) tick_wanted: Notify,
}

impl Region {
    /// Called under the lock of the core, after each event that can change the leases.
    pub(super) fn publish(&self, leases: LeaseState, topology: &Topology, is_new_topology: bool) {
        if !is_new_topology && self.view.read().leases == leases {
            return;
        }
        let mut view = self.view.write();
        let is_rerouted =
            view.leases.claimants != leases.claimants || view.leases.outdated != leases.outdated;
        if is_rerouted || is_new_topology {
            view.routes = routes(&leases, &topology.layout(), topology);
            let peers = topology.peers();
            let is_local = |peer: &&ReplicaId| topology.region_of(**peer) == Some(topology.region());
            view.has_other_regions = !peers.iter().all(|peer| is_local(&peer));
            view.is_complete = peers.iter().filter(is_local).all(|peer| leases.claimants.contains(peer));
        }
        view.leases = leases;
        drop(view);
        self.changed.notify_waiters();
    }
}

fn routes(leases: &LeaseState, layout: &Layout, topology: &Topology) -> Vec<Route> {
    let me = topology.me().replica;
    let owner = |replica: &ReplicaId| match leases.claimants.contains(replica) {
        true if *replica == me => Some(Owner::Here),
        true => Some(Owner::Peer(*replica)),
        false => leases.outdated.contains(replica).then_some(Owner::Outdated(*replica)),
    };
    let route = |regions: &sojourn_model::placement::RegionReplicas| {
        let replicas = regions.get(topology.region()).map_or(&[][..], Vec::as_slice);
        Route {
            owner: replicas.iter().find_map(owner).unwrap_or(Owner::Nobody),
            is_served_here: replicas.contains(&me),
        }
    };
    layout.partitions.iter().map(route).collect()
}

impl Replication {
    /// Tells replication whether this node serves requests, and so may own partitions.
    pub fn set_serving(&self, is_serving: bool) {
        self.shared.handle(Event::Serving(is_serving));
    }

    /// The view at `now`. Keeps the leases renewed for a few seconds. The guard must not be held across a wait, nor while
    /// anything else of replication is called.
    pub fn region(&self, now: Duration) -> RwLockReadGuard<'_, RegionView> {
        let region = &self.shared.region;
        let view = region.view.read();
        if now + WANT_AHEAD < view.leases.wanted_until {
            return view;
        }
        drop(view);
        self.shared.handle(Event::LeasesWanted);
        region.view.read()
    }

    pub fn is_linked(&self, peer: ReplicaId) -> bool {
        self.shared.is_linked(peer)
    }

    /// Another replica's record of a key; empty if it has none. `None` if it does not respond, or has only a part.
    pub async fn fetch_record(&self, replica: ReplicaId, key: Key) -> Option<Bytes> {
        let fetched = self.shared.fetch_state(replica, key).await?.1.pop()?;
        fetched.state.or_else(|| (!fetched.held_in_part).then(Bytes::new))
    }

    /// Completes at the next change of the view after this call.
    pub fn region_changed(&self) -> Notified<'_> {
        self.shared.region.changed.notified()
    }

    /// Waits until no replica in this region can be read without these writes of this node. Returns whether each is in the
    /// memory of another replica.
    pub async fn wait_for_region(&self, writes: &[(Partition, u64)]) -> bool {
        let shared = &self.shared;
        let written_at = shared.env.clock.monotonic();
        let mut left = writes;
        let mut is_replicated = true;
        loop {
            let confirmed = shared.region.confirmed.notified();
            let now = shared.env.clock.monotonic();
            let until = {
                let state = shared.state.lock();
                loop {
                    let Some(((partition, seq), rest)) = left.split_first() else { return is_replicated };
                    let awaiting = state.core.awaiting(*partition, *seq, written_at, now);
                    if awaiting.until > now {
                        break awaiting.until;
                    }
                    is_replicated &= awaiting.is_replicated;
                    left = rest;
                }
            };
            shared.region.push_wanted.notify_one();
            // Either way the core decides again.
            let _ = tokio::time::timeout(until - now, confirmed).await;
        }
    }
}
