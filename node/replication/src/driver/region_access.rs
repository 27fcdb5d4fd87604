//! Gives Redis commands access to the region view, and waits for writes to become visible in the region.

use std::time::Duration;

use parking_lot::RwLockReadGuard;
use sojourn_model::session::{Partition, ReplicaId};
use tokio::sync::futures::Notified;

use super::ack_waiters::{AckCondition, AwaitedWrites, RegionAck};
use super::{Replication, ReplicationContext};
use crate::core::{Event, FailoverStatus};
use crate::region::{LEASE_RENEWAL_LEAD_TIME, PartitionOwnershipView};

impl Replication {
    /// Sets whether this node serves requests. Only a serving node may become the owner that commits a
    /// partition's Redis writes.
    pub fn set_serving_requests(&self, is_serving: bool) {
        self.context.handle_event(Event::ServingStatusChanged(is_serving));
    }

    /// Returns which node in the region handles each partition's Redis writes, and this node's leases
    /// (time-limited permissions to serve Redis requests locally). Each call also keeps lease renewal frequent
    /// for a few more seconds.
    ///
    /// Do not hold the guard across an await, or while calling any other method of `Replication`. Those
    /// methods may need the write lock to update the view.
    pub fn partition_owners_and_leases(&self, now: Duration) -> RwLockReadGuard<'_, PartitionOwnershipView> {
        let region = &self.context.partition_ownership;
        let view = region.owners_and_leases.read();
        if now + LEASE_RENEWAL_LEAD_TIME < view.read_and_write_leases.renew_leases_until {
            return view;
        }
        // Release the read lock first, because handling the event takes the write lock to publish the new
        // view.
        drop(view);
        self.context.handle_event(Event::ReadLeasesNeeded);
        region.owners_and_leases.read()
    }

    /// Returns whether this node has an open link to `peer`.
    pub fn has_open_link(&self, peer: ReplicaId) -> bool {
        self.context.has_open_link(peer)
    }

    /// Returns a future that completes the next time the region's partition owners or this node's leases
    /// change.
    pub fn wait_for_owner_or_lease_change(&self) -> Notified<'_> {
        self.context.partition_ownership.view_change_notifier.notified()
    }

    /// Unstable. Waits until every later read in this region is guaranteed to see `writes`. Each of them is a
    /// write that this node accepted, given as a partition and a sequence number. `failover_status` must be
    /// from before the first one.
    #[doc(hidden)]
    pub async fn wait_for_region(
        &self,
        writes: Vec<(Partition, u64)>,
        failover_status: FailoverStatus,
        timeout: Duration,
    ) -> RegionAck {
        self.context.wait_for_region(writes, AckCondition::AllWithoutFailover(failover_status), timeout).await
    }

    /// Unstable. Waits until another in-sync replica of this region has a write of this node, if there is such a
    /// replica. Returns `false` after `timeout`.
    #[doc(hidden)]
    pub async fn wait_for_second_copy(&self, partition: Partition, seq: u64, timeout: Duration) -> bool {
        self.context.wait_for_region(vec![(partition, seq)], AckCondition::One, timeout).await
            != RegionAck::TimedOut
    }

    /// Unstable. Waits until the in-sync replicas of this region have these writes of this node, for at most `timeout`.
    #[doc(hidden)]
    pub async fn wait_for_all_copies(&self, writes: Vec<(Partition, u64)>, timeout: Duration) {
        // Ticks are too far apart for a short timeout.
        let _ =
            tokio::time::timeout(timeout, self.context.wait_for_region(writes, AckCondition::All, timeout))
                .await;
    }
}

impl ReplicationContext {
    pub(super) async fn wait_for_region(
        &self,
        writes: Vec<(Partition, u64)>,
        condition: AckCondition,
        timeout: Duration,
    ) -> RegionAck {
        let mut result = {
            let mut state = self.state.lock();
            let now = self.env.clock.monotonic();
            state.await_acks(AwaitedWrites::new(writes, condition, now, timeout), true, now)
        };
        if let Ok(ack) = result.try_recv() {
            return ack;
        }
        self.partition_ownership.replicate_now_notifier.notify_one();
        result.await.unwrap_or(RegionAck::TimedOut)
    }
}
