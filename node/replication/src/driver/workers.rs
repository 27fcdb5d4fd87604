//! The tasks that run as long as the node does.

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

/// How long no record must have become partial before all partial ones are tried again.
const PARTIALS_RETRY: Duration = Duration::from_secs(1);

/// How long writes gather that nobody waits for.
const PUSH_PAUSE: Duration = Duration::from_millis(1);

impl Shared {
    /// Ticks the core when it wants to be ticked.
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

    /// Pushes this node's writes as they are committed.
    pub(super) async fn push(self: Arc<Self>, mut barriers: mpsc::UnboundedReceiver<oneshot::Sender<()>>) {
        if self.stopping.run_until_cancelled(self.wait_for_peer(&mut barriers)).await.is_none() {
            return;
        }
        let mut commits = self.replica.commits();
        // Writes from before this moment reach peers by gossip.
        self.handle(Event::CommitsSkipped);
        loop {
            let new = tokio::select! {
                // So that a barrier is passed only when no write is left.
                biased;
                () = self.stopping.cancelled() => return,
                new = commits.next() => new,
                Some(passed) = barriers.recv() => {
                    // Who asked may have gone.
                    let _ = passed.send(());
                    continue;
                }
            };
            if new.skipped {
                self.handle(Event::CommitsSkipped);
            }
            self.handle(Event::Committed(new.entries));
            // The first write after a rest leaves at once. Under load the following ones share a message, which costs
            // sender and receiver as much as many writes do.
            tokio::select! {
                () = commits.urgent() => {}
                () = self.region.push_wanted.notified() => {}
                () = tokio::time::sleep(PUSH_PAUSE) => {}
            }
        }
    }

    /// Waits while this node is the only member: it has nothing to push then, and its writes need no copy for that.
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

    /// Fetches the full states of records of which only fragments are here.
    pub(super) async fn complete_partials(self: Arc<Self>) {
        let mut partials = self.replica.partial_keys();
        loop {
            let keys = tokio::select! {
                () = self.stopping.cancelled() => return,
                keys = partials.next() => keys,
                // Those that nobody could complete so far, and those of before the start.
                () = tokio::time::sleep(PARTIALS_RETRY) => self.partials(),
            };
            for (partition, keys) in by_partition(&self.membership, keys) {
                for keys in keys.chunks(COMPLETED_KEYS_MAX) {
                    self.complete(partition, keys.to_vec()).await;
                }
            }
        }
    }

    /// Ends sessions that lay idle, where this node is the one that asks the others.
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

    /// Looks whether a replica holds what this node is about to release.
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

    /// Asks one replica after the other, those of this region first, until none is
    /// missing. Says which still are, and who has answered.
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

    /// The partition of a key.
    pub(crate) fn partition(&self, key: Key) -> Partition {
        key.partition(self.membership.borrow().layout.partition_count)
    }
}
