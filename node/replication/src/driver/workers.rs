//! The background tasks of replication: ticking the core, pushing writes, completing partial records and
//! expiring idle sessions.

use std::sync::Arc;
use std::time::Duration;

use sojourn_membership::Membership;
use sojourn_model::session::{Key, Partition, ReplicaId};
use tokio::sync::{mpsc, oneshot};

use super::Shared;
use crate::core::Event;
use crate::fetch::{COMPLETED_KEYS_MAX, Wanted, by_partition, complete, nearest_first};
use crate::lapse::lapse_idle;
use crate::release::compare_records;

/// How long to wait without a new partial record before retrying all partial records.
const PARTIALS_RETRY: Duration = Duration::from_secs(1);

/// How long to collect writes into one batch before the next push, if no request is waiting for them.
const PUSH_PAUSE: Duration = Duration::from_millis(1);

impl Shared {
    /// Sends `Event::Tick` to the core at the times that it requests, until shutdown.
    pub(super) async fn tick(self: Arc<Self>) {
        loop {
            let wake_at = self.state.lock().core.wake_at();
            let wait = wake_at.saturating_sub(self.env.clock.monotonic());
            tokio::select! {
                () = self.stopping.cancelled() => return,
                () = tokio::time::sleep(wait.max(Duration::from_millis(1))) => {}
                () = self.region.tick_wanted.notified() => continue,
            }
            self.handle(Event::Tick);
        }
    }

    /// Pushes this node's writes to its peers as they are committed, until shutdown.
    pub(super) async fn push(self: Arc<Self>, mut barriers: mpsc::UnboundedReceiver<oneshot::Sender<()>>) {
        if self.stopping.run_until_cancelled(self.wait_for_peer(&mut barriers)).await.is_none() {
            return;
        }
        let mut commits = self.replica.commits();
        // Writes that were committed before this subscription reach the peers through gossip.
        self.handle(Event::CommitsSkipped);
        loop {
            let new = tokio::select! {
                // Poll commits before barriers, so that a barrier completes only when no write is pending.
                biased;
                () = self.stopping.cancelled() => return,
                new = commits.next() => new,
                Some(passed) = barriers.recv() => {
                    // An error only means that the caller has stopped waiting.
                    let _ = passed.send(());
                    continue;
                }
            };
            if new.skipped {
                self.handle(Event::CommitsSkipped);
            }
            self.handle(Event::Committed(new.entries));
            // The first write after an idle period is sent immediately. Under load, this pause lets the
            // following writes share a message, because one message costs both nodes as much as many writes
            // do.
            tokio::select! {
                () = commits.urgent() => {}
                () = self.region.push_wanted.notified() => {}
                () = tokio::time::sleep(PUSH_PAUSE) => {}
            }
        }
    }

    /// Waits until the cluster has a second member, and completes barriers immediately in the meantime. A
    /// single node has nothing to push, so it avoids copying its writes into a commit subscription.
    async fn wait_for_peer(&self, barriers: &mut mpsc::UnboundedReceiver<oneshot::Sender<()>>) {
        let mut membership = self.membership.clone();
        let has_peer = |membership: &Arc<Membership>| {
            membership.nodes.values().any(|node| node.replica != self.me.replica)
        };
        loop {
            tokio::select! {
                biased;
                _ = membership.wait_for(has_peer) => return,
                Some(passed) = barriers.recv() => drop(passed.send(())),
            }
        }
    }

    /// Fetches the full state of partial records from other replicas, until shutdown. A record is partial if
    /// this node has only some of its fragments.
    pub(super) async fn complete_partials(self: Arc<Self>) {
        let mut partials = self.replica.partial_keys();
        loop {
            let keys = tokio::select! {
                () = self.stopping.cancelled() => return,
                keys = partials.next() => keys,
                // Retry the records that no replica could complete so far, and those from before the last
                // restart.
                () = tokio::time::sleep(PARTIALS_RETRY) => self.partials(),
            };
            for (partition, keys) in by_partition(&self.membership, keys) {
                for keys in keys.chunks(COMPLETED_KEYS_MAX) {
                    self.complete(partition, keys.to_vec()).await;
                }
            }
        }
    }

    /// Expires the idle sessions that this node is responsible for, until shutdown.
    pub(super) async fn lapse(self: Arc<Self>) {
        let mut idle = self.replica.idle_keys();
        loop {
            let keys = tokio::select! {
                () = self.stopping.cancelled() => return,
                keys = idle.next() => keys,
            };
            let (me, timeout) = (self.me.replica, Duration::from_millis(self.config.fetch_timeout_ms));
            let fetch_heads = |replica, keys: Vec<Key>| {
                let shared = &self;
                async move { shared.fetch_from(replica, &keys, Wanted::Head).await.ok() }
            };
            lapse_idle(&*self.replica, &self.membership, me, keys, timeout, fetch_heads).await;
        }
    }

    /// Checks whether another replica has all records of the `partitions` that this node is about to delete,
    /// and passes the result to the core.
    pub(super) async fn compare_records(self: Arc<Self>, partitions: Vec<Partition>) {
        let fetch_states = |replica, keys: Vec<Key>| {
            let shared = &self;
            async move { shared.fetch_from(replica, &keys, Wanted::State).await.ok() }
        };
        let (replica, me) = (&*self.replica, self.me.replica);
        let compared = compare_records(replica, &self.membership, me, partitions, fetch_states).await;
        self.handle(Event::RecordsCompared(compared));
    }

    fn partials(&self) -> Vec<Key> {
        let count = self.membership.borrow().layout.partitions.len();
        let partitions = (0..count).filter_map(|number| u16::try_from(number).ok());
        partitions.flat_map(|number| self.replica.partials(Partition(number), COMPLETED_KEYS_MAX)).collect()
    }

    /// Fetches the `missing` records from the linked replicas, nearest first, until all are complete. Returns
    /// the keys that are still missing, and the replicas that responded.
    pub(super) async fn complete(
        &self,
        partition: Partition,
        missing: Vec<Key>,
    ) -> (Vec<Key>, Vec<ReplicaId>) {
        let connected = self.connected();
        let mut replicas = nearest_first(&self.membership(), self.me.replica, partition);
        replicas.retain(|replica| connected.contains(replica));
        let fetch_from = |replica, keys: Vec<Key>| async move {
            let fetched = self.fetch_from(replica, &keys, Wanted::State).await;
            fetched
                .inspect_err(
                    |error| sojourn_base::debug!(peer = %replica, %error, "cannot fetch full records"),
                )
                .ok()
        };
        complete(&*self.replica, partition, missing, replicas, fetch_from).await
    }

    pub(crate) fn partition(&self, key: Key) -> Partition {
        key.partition(self.membership.borrow().layout.partition_count)
    }
}
