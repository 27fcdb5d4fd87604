//! Gives Redis commands access to the region view, and waits for writes to become visible in the region.

use std::time::Duration;

use parking_lot::RwLockReadGuard;
use sojourn_model::session::{Partition, ReplicaId};
use tokio::sync::futures::Notified;

use super::Replication;
use super::ack_waiters::AwaitedWrite;
use crate::core::{Event, FailoverStatus};
use crate::region::{LEASE_RENEWAL_LEAD_TIME, PartitionOwnershipView};

impl Replication {
    /// Sets whether this node serves requests. Only a serving node may become the owner that commits a
    /// partition's Redis writes.
    pub fn set_serving_requests(&self, is_serving: bool) {
        self.context.handle_event(Event::ServingStatusChanged(is_serving));
    }

    /// Returns which node in the region handles each partition's Redis writes, and this node's leases
    /// (time-limited permissions to serve Redis requests locally). Each call also keeps lease renewal active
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

    /// Waits until every later read in this region is guaranteed to see `writes`. Each of them is a write
    /// that this node accepted, given as a partition and a sequence number. Returns `true` if each write is
    /// also in the memory of at least one other replica.
    pub async fn wait_until_visible_in_region(&self, writes: &[(Partition, u64)]) -> bool {
        let shared = &self.context;
        let written_at = shared.env.clock.monotonic();
        let mut now = written_at;
        let mut remaining = writes;
        let mut is_replicated = true;
        loop {
            // Check and register under one lock, so that no acknowledgment is missed in between.
            let (deadline, unblocked) = {
                let mut state = shared.state.lock();
                loop {
                    // Start with the newest write. It is usually confirmed last, so one wait covers them all.
                    let Some((&(partition, seq), rest)) = remaining.split_last() else {
                        return is_replicated;
                    };
                    let status = state.core.write_ack_status(partition, seq, written_at, now);
                    let deadline = status.replication_wait_deadline;
                    if deadline > now {
                        let write = AwaitedWrite { partition, seq, written_at, deadline };
                        break (deadline, state.ack_waiters.register(write));
                    }
                    is_replicated &= status.is_replicated;
                    remaining = rest;
                }
            };
            shared.partition_ownership.replicate_now_notifier.notify_one();
            // The next iteration checks again, whether an acknowledgment arrived or the wait timed out.
            let _ = tokio::time::timeout(deadline - now, unblocked).await;
            now = shared.env.clock.monotonic();
        }
    }

    /// Returns whether the region may have continued without this node since `earlier` was read. After a long
    /// wait or a pause, only the neighbors know that. If they do not respond within `timeout`, returns `true`.
    pub async fn may_have_failed_over_since(&self, earlier: FailoverStatus, timeout: Duration) -> bool {
        let clock = &self.context.env.clock;
        let called_at = clock.monotonic();
        let mut now = called_at;
        loop {
            // Subscribe before checking, so that a change between the check and the wait is not missed.
            let changed = self.wait_for_owner_or_lease_change();
            let current = self.partition_owners_and_leases(now).failover_status();
            if let Some(has_failed_over) = earlier.has_failed_over(called_at, current) {
                return has_failed_over;
            }
            let remaining = (called_at + timeout).saturating_sub(now);
            if remaining.is_zero() {
                return true;
            }
            // Check again in time to keep the leases renewing.
            let _ = tokio::time::timeout(remaining.min(LEASE_RENEWAL_LEAD_TIME), changed).await;
            now = clock.monotonic();
        }
    }
}
