//! Exchanges subscriptions and Sentinel state with the region's other nodes.
//!
//! A node sends each neighbor a series of updates, which starts with all of its subscriptions. After any failure, it
//! starts a new series. Each neighbor is updated independently, so that a slow one delays no other.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use sojourn_base::env::Rng as _;
use sojourn_model::session::ReplicaId;
use sojourn_replication::PubSubBroadcast;
use sojourn_replication::internal::{
    ChannelKind, NEIGHBOR_WAIT_MAX, NeighborUpdate, NeighborUpdateError, RedisPeerHandler,
};
use tokio::time::MissedTickBehavior;

use super::client::SharedServerState;
use super::failover::parse_departure_notice;

/// How often links are checked, and how soon a failed series is replaced.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);
/// How often an idle node sends an update, from which it learns whether the neighbor has lost its copy.
const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(500);
const EXCHANGE_POLL_INTERVAL: Duration = Duration::from_millis(10);

impl RedisPeerHandler for SharedServerState {
    fn handle_broadcast(&self, broadcast: PubSubBroadcast, kind: ChannelKind) {
        if self.handle_usage_broadcast(&broadcast) {
            return;
        }
        match parse_departure_notice(&broadcast) {
            Some(peer) => self.handle_departure_notice(peer),
            None => self.pubsub_broker.handle_broadcast(broadcast, kind, &self.namespace_by_database),
        }
    }

    fn handle_neighbor_update(&self, neighbor: ReplicaId, mut update: NeighborUpdate) -> bool {
        let address = std::mem::take(&mut update.sentinel_address);
        let named_masters = std::mem::take(&mut update.named_masters);
        let caller_for = |user: &str| self.key_service.access_control().caller_for_client(user);
        if !self.pubsub_broker.update_copy(neighbor, update, caller_for) {
            return false;
        }
        let mut sentinels = self.sentinels.lock();
        sentinels.set_address(neighbor, &address);
        sentinels.adopt_masters(named_masters, self.env.clock.monotonic());
        true
    }
}

impl SharedServerState {
    /// Waits until counts cover the region, which they may not shortly after a node has started or reconnected.
    pub(super) async fn wait_for_subscription_exchange(&self) {
        while self.awaits_subscription_exchange() {
            tokio::time::sleep(EXCHANGE_POLL_INTERVAL).await;
        }
    }

    fn awaits_subscription_exchange(&self) -> bool {
        let peers = self.verdicts.borrow().region.in_sync_peers.clone();
        let is_incomplete = peers.into_iter().any(|peer| {
            !self.pubsub_broker.has_exchanged_subscriptions(peer)
                && self.key_service.replication().has_open_link(peer)
        });
        let now = self.env.clock.monotonic();
        let mut since = self.exchange_incomplete_since.lock();
        *since = is_incomplete.then(|| since.unwrap_or(now));
        since.is_some_and(|since| now < since + NEIGHBOR_WAIT_MAX)
    }

    pub(super) async fn update_neighbors(self: Arc<Self>) {
        let mut updated = BTreeSet::new();
        let mut tasks = FuturesUnordered::new();
        let mut checks = tokio::time::interval(RETRY_INTERVAL);
        checks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                biased;
                _ = checks.tick() => {}
                Some(neighbor) = tasks.next() => {
                    updated.remove(&neighbor);
                    continue;
                }
            }
            let linked = self.key_service.replication().linked_neighbors();
            self.pubsub_broker.retain_copies(&linked);
            self.sentinels.lock().forget_outdated(&linked, self.env.clock.monotonic());
            // The wait must start and end even if no command asks for it.
            self.awaits_subscription_exchange();
            for neighbor in linked.into_iter().filter(|neighbor| updated.insert(*neighbor)) {
                tasks.push(self.update_neighbor_until_failure(neighbor));
            }
        }
    }

    async fn update_neighbor_until_failure(&self, neighbor: ReplicaId) -> ReplicaId {
        let Err(error) = self.send_updates(neighbor).await;
        self.pubsub_broker.stop_sending_changes(neighbor);
        if error == NeighborUpdateError::Unsupported {
            self.pubsub_broker.mark_copy_unavailable(neighbor);
            self.sentinels.lock().set_address(neighbor, "");
            tokio::time::sleep(HEARTBEAT_INTERVAL).await;
        }
        neighbor
    }

    async fn send_updates(&self, neighbor: ReplicaId) -> Result<Infallible, NeighborUpdateError> {
        let replication = self.key_service.replication();
        let broker = &self.pubsub_broker;
        let copy_id = self.env.rng.with(|rng| rng.random());
        let mut address = self.sentinel_address();
        // The first update is empty, because collecting the subscriptions is expensive and it may fail.
        let first =
            NeighborUpdate { copy_id, sentinel_address: address.clone(), ..NeighborUpdate::default() };
        replication.update_neighbor(neighbor, first).await?;
        broker.start_sending_changes(neighbor);

        let mut news = broker.watch_news();
        let mut masters_version = 0;
        let mut sequence = 0;
        let mut heartbeat_at = Duration::ZERO;
        loop {
            let batch = broker.take_changes(neighbor).ok_or(NeighborUpdateError::Failed)?;
            let named_masters = self.sentinels.lock().masters_named_since(&mut masters_version);
            let previous_address = std::mem::replace(&mut address, self.sentinel_address());
            let until_heartbeat = heartbeat_at.saturating_sub(self.env.clock.monotonic());
            let has_news =
                !batch.changes.is_empty() || !named_masters.is_empty() || address != previous_address;
            if !has_news && !until_heartbeat.is_zero() {
                let _ = tokio::time::timeout(until_heartbeat, news.changed()).await;
                continue;
            }
            sequence += 1;
            let update = NeighborUpdate {
                copy_id,
                sequence,
                changes: batch.changes,
                is_complete: batch.is_complete,
                sentinel_address: address.clone(),
                named_masters,
            };
            replication.update_neighbor(neighbor, update).await?;
            broker.confirm_changes(neighbor, batch.last_position);
            heartbeat_at = self.env.clock.monotonic() + HEARTBEAT_INTERVAL;
        }
    }
}
