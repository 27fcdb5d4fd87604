//! Reports which regions have received a set of writes, and how stale this node's view of each region may be.

use std::collections::BTreeMap;
use std::time::Duration;

use sojourn_membership::{Membership, Node};
use sojourn_model::session::epoch::includes_all_writes;
use sojourn_model::session::{Origin, Partition, ReplicaId, VersionVector};

use super::Consistency;
use super::acks::{ConfirmationTracker, WriteId};
use super::driver::{Replication, ReplicationContext};
use super::quorum::QuorumRequirements;

/// How many replicas have a given set of writes, by region name.
pub type ReplicationStatusByRegion = BTreeMap<String, RegionWriteReplicationStatus>;

/// How many of one region's replicas have a given set of writes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RegionWriteReplicationStatus {
    /// The number of the region's replicas that are known to have received every write in the checked version
    /// vector.
    pub holding: usize,
    /// The number of replicas of the partition in the region, including new replicas that are still being
    /// added.
    pub replicas: usize,
    /// Whether every replica in the region has all the writes that the caller asked about.
    pub complete: bool,
}

impl Replication {
    /// Returns, for each region, how many replicas are known to have all writes in `vector`. A replica counts
    /// if it has confirmed that the writes are on its disk. It also counts if it reported having them over a
    /// connection that is still open.
    #[must_use]
    pub fn replication_status_by_region(
        &self,
        partition: Partition,
        vector: &VersionVector,
    ) -> ReplicationStatusByRegion {
        let membership = self.context.membership();
        self.context.count_replicas_with_writes(&membership, partition, vector)
    }

    /// Waits until the writes in `vector` have reached enough replicas for `is_wanted` to return `true`, or
    /// until `timeout` expires. In both cases, returns how many replicas in each region have the writes.
    pub async fn wait_until_writes_are_replicated(
        &self,
        partition: Partition,
        vector: &VersionVector,
        is_wanted: &(dyn Fn(&ReplicationStatusByRegion) -> bool + Sync),
        timeout: Duration,
    ) -> ReplicationStatusByRegion {
        self.wait_for_replication_status(partition, vector, is_wanted, timeout).await
    }

    /// Also accepts a condition that is not `Sync`, as a released method does.
    pub(crate) async fn wait_for_replication_status(
        &self,
        partition: Partition,
        vector: &VersionVector,
        is_wanted: impl Fn(&ReplicationStatusByRegion) -> bool,
        timeout: Duration,
    ) -> ReplicationStatusByRegion {
        let count =
            |membership: &Membership| self.context.count_replicas_with_writes(membership, partition, vector);
        self.wait_for_count(count, is_wanted, timeout).await
    }

    /// Unstable. Waits up to `timeout` until all replicas have the writes in `vector`, except those of exempt nodes. The
    /// result does not count those either.
    #[doc(hidden)]
    pub async fn wait_for_all_replicas_except(
        &self,
        partition: Partition,
        vector: &VersionVector,
        is_exempt: &(dyn Fn(&Node) -> bool + Sync),
        timeout: Duration,
    ) -> ReplicationStatusByRegion {
        let count = |membership: &Membership| {
            let mut layout = (*membership.layout).clone();
            let replicas = membership.layout.replicas_for_writes(partition);
            if let Some((current, all)) = layout.partitions.get_mut(usize::from(partition.0)).zip(replicas) {
                current.clone_from(all);
            }
            layout.next = None;
            layout.remove_nodes_from_replica_lists(|replica| {
                membership.nodes.get(&replica).is_some_and(is_exempt)
            });
            let reduced = Membership { layout: layout.into(), ..membership.clone() };
            self.context.count_replicas_with_writes(&reduced, partition, vector)
        };
        self.wait_for_count(count, |regions| regions.values().all(|region| region.complete), timeout).await
    }

    async fn wait_for_count(
        &self,
        count: impl Fn(&Membership) -> ReplicationStatusByRegion,
        is_wanted: impl Fn(&ReplicationStatusByRegion) -> bool,
        timeout: Duration,
    ) -> ReplicationStatusByRegion {
        let mut membership = self.context.membership.clone();
        let coverage_reached = async {
            loop {
                let changed = self.context.peer_progress_notifier.notified();
                tokio::pin!(changed);
                // Register for the notification before checking, so that no update is missed in between.
                changed.as_mut().enable();
                let current = membership.borrow_and_update().clone();
                if is_wanted(&count(&current)) {
                    return;
                }
                tokio::select! {
                    () = changed => {}
                    Ok(()) = membership.changed() => {}
                }
            }
        };
        // A timeout is not an error: the caller gets the partial coverage.
        let _ = tokio::time::timeout(timeout, coverage_reached).await;
        count(&self.context.membership())
    }

    /// Returns how recent this node's copy of `partition` is, by region. Each value is the last monotonic
    /// time at which this node provably had every write that the region's replicas had. It is `None` if one
    /// of those replicas has not reported yet.
    #[must_use]
    pub fn fresh_as_of(&self, partition: Partition) -> BTreeMap<String, Option<Duration>> {
        let now = self.context.env.clock.monotonic();
        self.context.state.lock().core.fresh_as_of(partition, now, &*self.context.local_replica)
    }
}

impl ReplicationContext {
    fn count_replicas_with_writes(
        &self,
        membership: &Membership,
        partition: Partition,
        vector: &VersionVector,
    ) -> ReplicationStatusByRegion {
        let is_stored_locally = includes_all_writes(&self.local_replica.vector(partition), vector);
        let state = self.state.lock();
        compute_replication_status_by_region(
            self.local_origin,
            membership,
            partition,
            vector,
            &self.confirmation_tracker,
            |replica| {
                if replica == self.local_origin.replica {
                    is_stored_locally
                } else {
                    state.core.is_peer_known_to_have_entries(replica, partition, vector)
                }
            },
        )
    }
}

/// Computes, for each region, how many replicas have all writes in `vector`. A replica counts if `acks` has
/// its confirmation, or if `is_known_to_hold` returns `true` for it.
#[must_use]
pub fn compute_replication_status_by_region(
    me: Origin,
    membership: &Membership,
    partition: Partition,
    vector: &VersionVector,
    acks: &ConfirmationTracker,
    is_known_to_hold: impl Fn(ReplicaId) -> bool,
) -> ReplicationStatusByRegion {
    let Some(quorums) = QuorumRequirements::new(Consistency::All, me.replica, membership, partition) else {
        return ReplicationStatusByRegion::new();
    };
    let tally = acks.count_confirmations(
        write_id_if_single_local_write(me, partition, vector),
        &quorums,
        is_known_to_hold,
    );
    let regions = membership.layout.replicas_for_writes(partition).into_iter().flatten();
    let by_region = regions.filter(|(_, replicas)| !replicas.is_empty()).map(|(name, replicas)| {
        let holding = tally.responded_count_by_region.get(name).copied().unwrap_or_default();
        let complete = !tally.replicas_still_needed_by_region.contains_key(name)
            || sojourn_model::injected_bug!(ReceiptOfAMajority) && 2 * holding > replicas.len();
        (name.clone(), RegionWriteReplicationStatus { holding, replicas: replicas.len(), complete })
    });
    by_region.collect()
}

/// Returns the ID of the write that `vector` describes, if it describes a single write made by this node
/// (`me`). Returns `None` otherwise, because this node tracks confirmations only for its own writes.
fn write_id_if_single_local_write(
    me: Origin,
    partition: Partition,
    vector: &VersionVector,
) -> Option<WriteId> {
    let mut dots = vector.dots.iter();
    let (origin, seq) = dots.next()?;
    (dots.next().is_none() && *origin == me).then_some((partition, *origin, *seq))
}
