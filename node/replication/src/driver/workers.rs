//! The background tasks of replication: ticking the core, completing incomplete records and
//! expiring idle sessions.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use parking_lot::Mutex;
use sojourn_model::session::{Key, Partition, ReplicaId, VersionVector};

use super::ReplicationContext;
use crate::core::{CoreInput, DriverWaits, Event};
use crate::fetch::{
    FetchScope, RECORDS_REPAIRED_PER_FETCH_MAX, discard_unrecoverable_records, group_keys_by_partition,
    repair_lost_or_incomplete_records, replicas_nearest_first,
};
use crate::idle_expiry::expire_idle_sessions;
use crate::record_comparison::compare_records_with_nearest_replica;

/// How often this node retries fetching the records that it has received only in part. The timer restarts
/// whenever another such record appears.
const INCOMPLETE_RECORD_RETRY_INTERVAL: Duration = Duration::from_secs(1);

impl ReplicationContext {
    /// Runs the replication core's timer until shutdown, delivering a tick at each time that the core
    /// requests.
    pub(super) async fn run_tick_loop(self: Arc<Self>) {
        loop {
            let wake_at = self.state.lock().core.next_tick_at();
            let slept_at = self.env.clock.monotonic();
            let wait = wake_at.saturating_sub(slept_at);
            tokio::select! {
                () = tokio::time::sleep(wait.max(Duration::from_millis(1))) => {}
                () = self.partition_ownership.timer_reschedule_notifier.notified() => continue,
            }
            let now = self.env.clock.monotonic();
            let probes = self.probe_neighbors(now);
            let write = self.state.lock().ack_waiters.oldest_write(now);
            let lease_delay = self.state.lock().core.in_sync().longest_member_delay();
            let lateness = now.saturating_sub(slept_at + wait);
            let is_busy = self.record_timer_lateness(lateness, lease_delay, now);
            self.handle_input(CoreInput::Tick(DriverWaits { probes, write, is_busy }));
            self.expire_forwarded_commands();
            let ahead = self.state.lock().core.in_sync().neighbor_with_newer_layout();
            if let Some(neighbor) = ahead {
                self.sync_and_link_loss_reporter.layout_outdated(neighbor);
            }
        }
    }

    /// Repairs incomplete records until shutdown, by fetching their full state from other replicas. A record is
    /// partial if this node has only some of its writes.
    pub(super) async fn run_incomplete_record_repair(self: Arc<Self>) {
        let mut partials = self.local_replica.partial_keys();
        loop {
            let keys = tokio::select! {
                keys = partials.next() => keys,
                // Retry the records that no replica could complete so far, and those from before the last
                // restart.
                () = tokio::time::sleep(INCOMPLETE_RECORD_RETRY_INTERVAL) => self.list_incomplete_record_keys(),
            };
            for (partition, keys) in group_keys_by_partition(&self.membership, keys) {
                for keys in keys.chunks(RECORDS_REPAIRED_PER_FETCH_MAX) {
                    self.fetch_missing_records(partition, keys.to_vec()).await;
                }
            }
        }
    }

    /// Expires idle sessions until shutdown. In each partition, only the replica with the lowest ID does
    /// this.
    pub(super) async fn run_idle_session_expiry_loop(self: Arc<Self>) {
        let mut idle_keys = self.local_replica.idle_keys();
        loop {
            let keys = idle_keys.next().await;
            let me = self.local_origin.replica;
            let timeout = Duration::from_millis(self.config.fetch_timeout_ms);
            let fetch_heads = |replica, keys: Vec<Key>| {
                let shared = &self;
                async move { shared.fetch_heads(replica, &keys).await }
            };
            expire_idle_sessions(&*self.local_replica, &self.membership, me, keys, timeout, fetch_heads)
                .await;
        }
    }

    /// Checks whether another replica has all records of the `partitions` that this node is about to delete.
    /// Reports the result to the replication state machine as an `Event::RecordsCompared`.
    pub(super) async fn compare_records_before_deletion(self: Arc<Self>, partitions: Vec<Partition>) {
        let fetch_states = |replica, keys: Vec<Key>| {
            let shared = &self;
            async move { shared.fetch_from_replica(replica, &keys, FetchScope::State).await.ok() }
        };
        let replica = &*self.local_replica;
        let me = self.local_origin.replica;
        let compared =
            compare_records_with_nearest_replica(replica, &self.membership, me, partitions, fetch_states)
                .await;
        self.handle_event(Event::RecordsCompared(compared));
    }

    fn list_incomplete_record_keys(&self) -> Vec<Key> {
        let partition_count = self.membership.borrow().layout.partitions.len();
        let partitions = (0..partition_count).filter_map(|number| u16::try_from(number).ok());
        partitions
            .flat_map(|number| self.local_replica.partials(Partition(number), RECORDS_REPAIRED_PER_FETCH_MAX))
            .collect()
    }

    /// Repairs records that this node has lost or only partly received, by fetching them from the connected
    /// replicas, nearest first. Returns the keys that could not be repaired, and the replicas that responded.
    pub(super) async fn fetch_missing_records(
        &self,
        partition: Partition,
        missing: Vec<Key>,
    ) -> (Vec<Key>, Vec<ReplicaId>) {
        let connected = self.connected_peers();
        let mut replicas = replicas_nearest_first(&self.membership(), self.local_origin.replica, partition);
        let replica_count = replicas.iter().filter(|replica| **replica != self.local_origin.replica).count();
        replicas.retain(|replica| connected.contains(replica));
        let unsupplied_count = &Mutex::new(missing.len());
        let common_writes = &Mutex::new(None::<VersionVector>);
        let fetch_from = |replica, keys: Vec<Key>| async move {
            let fetched = self.fetch_from_replica(replica, &keys, FetchScope::State).await;
            for record in fetched.iter().flat_map(|(_, records)| records) {
                common_writes.lock().get_or_insert_with(|| record.vector.clone()).glb(&record.vector);
                *unsupplied_count.lock() -= usize::from(record.state.is_some());
            }
            fetched
                .inspect_err(
                    |error| sojourn_base::debug!(peer = %replica, %error, "cannot fetch full records"),
                )
                .ok()
        };
        let (mut missing, responded) =
            repair_lost_or_incomplete_records(&*self.local_replica, partition, missing, replicas, fetch_from)
                .await;
        let common_writes = common_writes.lock().take().filter(|_| responded.len() == replica_count);
        if let Some(vector) = common_writes {
            discard_unrecoverable_records(&*self.local_replica, &mut missing, &vector).await;
        }
        // This includes records that a peer seems to have deleted. If the partition's version vector was lost too, a
        // peer that never had the record looks the same.
        let count = *unsupplied_count.lock() - missing.len();
        if count > 0 {
            self.unrecoverable_record_count.fetch_add(count as u64, Ordering::Relaxed);
            sojourn_base::error!(
                partition = partition.0,
                count,
                "discarded corrupt records that no replica supplied"
            );
        }
        (missing, responded)
    }

    pub(crate) fn partition_for_key(&self, key: Key) -> Partition {
        key.partition(self.membership.borrow().layout.partition_count)
    }
}
