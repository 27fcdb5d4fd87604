//! Pub/sub across all nodes of the cluster.
//!
//! As in Redis, channels do not belong to a database. However, each message belongs to the namespace in which
//! it was published, and only subscribers with a grant for that namespace receive it.
//!
//! | module | responsibility |
//! |---|---|
//! | `subscriptions` | This node's subscribers and their message queues. |
//! | `index`, `glob` | Find the subscriptions that match a channel. |
//! | `copies`, `change_queue` | The copies of subscriptions that the nodes of a region keep for each other. |
//! | `counts` | Counts the region's subscriptions. |

mod change_queue;
mod copies;
mod counts;
mod glob;
mod index;
mod subscriptions;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};

use bytes::Bytes;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use sojourn_model::session::ReplicaId;
pub(super) use sojourn_replication::internal::{ChannelKind, SubscriptionKind};
use sojourn_replication::{PubSubBroadcast, Replication};
use sojourn_service::access::Caller;
use tokio::sync::watch;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed, xxh3_128_with_seed};

use self::copies::NeighborSubscriptions;
pub(super) use self::glob::{GLOB_MATCH_STEPS_MAX, glob_matches};
pub(super) use self::subscriptions::Subscriber;
use self::subscriptions::SubscriptionTable;
use super::error::{CommandResult, fail_with_reply};
use super::protocol::Reply;

/// The maximum length of a channel name or pattern, in bytes.
pub(super) const CHANNEL_NAME_BYTES_MAX: usize = 64 << 10;
/// The maximum number of channels and patterns that one client can subscribe to.
const SUBSCRIPTIONS_PER_CLIENT_MAX: usize = 100_000;

/// The name of the keyspace event for an expired key.
pub(super) const EXPIRED_EVENT: &str = "expired";

/// How long another node's announcement that it has subscribers stays valid, in timer ticks of 100 ms. This
/// node forwards published messages to the other nodes only while such an announcement is valid.
const REMOTE_SUBSCRIBER_TTL_TIMER_TICKS: u32 = 100;
/// How often this node announces to the other nodes that it has subscribers, in timer ticks of 100 ms.
const TIMER_TICKS_BETWEEN_ANNOUNCEMENTS: u32 = 20;
/// How long repeats of an `expired` notification are dropped, in timer ticks of 100 ms. Repeats occur because
/// several nodes may report the same expiry. If a key really expires twice within this window, its second
/// notification is lost.
const EXPIRED_EVENT_DEDUP_TIMER_TICKS: u32 = 9;

/// Completes when the neighbors have processed a command's effect. `None` if there is nothing to wait for.
pub(super) type NeighborConfirmation = Option<BoxFuture<'static, ()>>;

#[derive(Clone)]
pub(super) struct PubSubMessage {
    pub(super) namespace: String,
    pub(super) channel: Bytes,
    pub(super) payload: Bytes,
}

impl PubSubMessage {
    pub(super) fn size_bytes(&self) -> usize {
        self.channel.len() + self.payload.len()
    }

    pub(super) fn is_within_size_limits(&self) -> bool {
        self.channel.len() <= CHANNEL_NAME_BYTES_MAX
            && self.size_bytes() <= PubSubBroadcast::MESSAGE_BYTES_MAX
    }
}

/// Parses the database number from a `__keyevent@N__` or `__keyspace@N__` channel name.
pub(super) fn parse_database_from_event_channel(channel: &[u8]) -> Option<usize> {
    let rest = channel.strip_prefix(b"__keyevent@").or_else(|| channel.strip_prefix(b"__keyspace@"))?;
    str::from_utf8(rest.split(|byte| *byte == b'_').next()?).ok()?.parse().ok()
}

/// The node's pub/sub broker. It delivers messages to local subscribers, and broadcasts them to other nodes.
#[derive(Default)]
pub(super) struct PubSubBroker {
    subscriptions: Mutex<SubscriptionTable>,
    neighbors: Mutex<BTreeMap<ReplicaId, NeighborSubscriptions>>,
    /// Wakes the tasks that update the neighbors.
    news: watch::Sender<()>,
    /// Whether any client of this node has a subscription. The flag is kept outside the `subscriptions` mutex
    /// so that key writes, which all check it, do not need to take that lock.
    has_local_subscribers: AtomicBool,
    /// The remaining time for which this node assumes that some other node has subscribers, in timer ticks of
    /// 100 ms. Each announcement from another node restarts the countdown.
    ticks_until_remote_subscribers_expire: AtomicU32,
    timer_tick_count: AtomicU32,
    recent_expired_events: Mutex<RecentKeyExpiryNotifications>,
    /// Sends broadcasts to the other nodes. `None` in unit tests, which have no other nodes.
    replication: Option<Arc<Replication>>,
}

/// The hashes of recently delivered `expired` events, for deduplication.
#[derive(Default)]
struct RecentKeyExpiryNotifications {
    /// The delivery time and the hash of each `expired` notification, oldest first. The time is a value of
    /// the broker's tick counter, which advances every 100 ms.
    events_by_age: VecDeque<(u32, u128)>,
    event_hashes: BTreeSet<u128>,
}

impl PubSubBroker {
    pub(super) fn new(replication: Arc<Replication>) -> Self {
        let broker = Self { replication: Some(replication), ..Self::default() };
        broker.assume_remote_subscribers();
        broker
    }

    /// Broadcasts messages until every other node has had time to announce its subscribers. Call this while announcements
    /// may not reach this node.
    pub(super) fn assume_remote_subscribers(&self) {
        self.ticks_until_remote_subscribers_expire
            .fetch_max(TIMER_TICKS_BETWEEN_ANNOUNCEMENTS * 3 / 2, Ordering::Relaxed);
    }

    /// Returns whether no node is known to have a subscriber. In that case, keyspace notifications do not
    /// need to be generated.
    pub(super) fn has_no_subscribers(&self) -> bool {
        !self.has_local_subscribers.load(Ordering::Relaxed)
            && self.ticks_until_remote_subscribers_expire.load(Ordering::Relaxed) == 0
    }

    /// Advances the broker's timers, and periodically announces to the other nodes that this node has
    /// subscribers. The server calls this ten times per second.
    pub(super) fn advance_timers(&self) {
        let decrement = |ticks: u32| ticks.checked_sub(1);
        let _ = self.ticks_until_remote_subscribers_expire.fetch_update(
            Ordering::Relaxed,
            Ordering::Relaxed,
            decrement,
        );
        let ticks = self.timer_tick_count.fetch_add(1, Ordering::Relaxed);
        if ticks.is_multiple_of(TIMER_TICKS_BETWEEN_ANNOUNCEMENTS)
            && self.has_local_subscribers.load(Ordering::Relaxed)
        {
            self.announce_subscribers();
        }
    }

    /// Handles a broadcast from another node, which is either a published message or an announcement that the
    /// node has subscribers. `namespaces` lists the namespace of each database.
    pub(super) fn handle_broadcast(
        &self,
        broadcast: PubSubBroadcast,
        kind: ChannelKind,
        namespaces: &[String],
    ) {
        let PubSubBroadcast::Message { mut namespace, channel, message: payload } = broadcast else {
            return self
                .ticks_until_remote_subscribers_expire
                .store(REMOTE_SUBSCRIBER_TTL_TIMER_TICKS, Ordering::Relaxed);
        };
        // Nodes of earlier releases send no namespace.
        if namespace.is_empty() {
            namespace = namespaces
                .get(parse_database_from_event_channel(&channel).unwrap_or(0))
                .cloned()
                .unwrap_or_default();
        }
        let message = PubSubMessage { namespace, channel, payload };
        if kind == ChannelKind::Shard || self.passes_expiry_deduplication(&message) {
            self.subscriptions.lock().deliver_message(kind, &message);
        }
    }

    /// Publishes a message on a plain channel, without waiting for other nodes. Returns the number of receivers on
    /// this node.
    pub(super) fn publish(&self, message: PubSubMessage) -> usize {
        self.deliver_and_broadcast(ChannelKind::Plain, message, &[]).map_or(0, |(received, _)| received)
    }

    /// Publishes a message to the subscribers on all nodes. Returns the number of receivers in the region.
    ///
    /// The confirmation also covers neighbors without a receiver. Otherwise, a client that subscribes there after the
    /// reply could still receive the message.
    pub(super) fn publish_and_confirm(
        &self,
        kind: ChannelKind,
        message: PubSubMessage,
    ) -> (usize, NeighborConfirmation) {
        let (remote, neighbors) = self.find_remote_receivers(kind, &message);
        self.deliver_and_broadcast(kind, message, &neighbors)
            .map_or((0, None), |(local, confirmation)| (local + remote, confirmation))
    }

    /// Returns the number of receivers on this node, or `None` if the message is a repeated event.
    fn deliver_and_broadcast(
        &self,
        kind: ChannelKind,
        message: PubSubMessage,
        awaited: &[ReplicaId],
    ) -> Option<(usize, NeighborConfirmation)> {
        if kind == ChannelKind::Plain && !self.passes_expiry_deduplication(&message) {
            return None;
        }
        let received = self.subscriptions.lock().deliver_message(kind, &message);
        let has_remote_subscribers = self.ticks_until_remote_subscribers_expire.load(Ordering::Relaxed) > 0;
        let Some(replication) = self.replication.as_ref().filter(|_| has_remote_subscribers) else {
            return Some((received, None));
        };
        let PubSubMessage { namespace, channel, payload } = message;
        let broadcast = PubSubBroadcast::Message { namespace, channel, message: payload };
        let receipts = replication.broadcast_with_receipts(broadcast, kind, awaited);
        Some((received, replication.await_receipts(receipts)))
    }

    /// Sends a Sentinel `+switch-master` event that names this node to the local subscribers.
    pub(super) fn announce_master(&self, master_name: &str) {
        self.subscriptions.lock().announce_master(master_name);
    }

    fn announce_subscribers(&self) {
        if let Some(replication) = &self.replication {
            replication.broadcast(PubSubBroadcast::Listening);
        }
    }

    /// Signals that the next update to the neighbors should not wait for the heartbeat.
    pub(super) fn report_news(&self) {
        self.news.send_replace(());
    }

    pub(super) fn watch_news(&self) -> watch::Receiver<()> {
        self.news.subscribe()
    }

    /// Sends the changes to this node's subscriptions to the neighbors now.
    pub(super) fn share_subscriptions(&self) -> NeighborConfirmation {
        self.report_news();
        let receipts = self
            .subscriptions
            .lock()
            .change_queues
            .iter()
            .map(|(peer, queue)| queue.receipt(*peer))
            .collect();
        self.replication.as_ref()?.await_receipts(receipts)
    }

    /// Returns `false` if the message repeats a recent `expired` keyspace notification, and `true` for every
    /// other message. Records each new `expired` notification, so that its repeats are detected. Repeats
    /// occur because every node that has set a key's TTL reports the key's expiry.
    fn passes_expiry_deduplication(
        &self,
        PubSubMessage { namespace, channel, payload }: &PubSubMessage,
    ) -> bool {
        let is_expiry = channel.starts_with(b"__keyevent@") && channel.ends_with(b":expired")
            || channel.starts_with(b"__keyspace@") && payload == EXPIRED_EVENT;
        if !is_expiry {
            return true;
        }
        let event = xxh3_128_with_seed(payload, xxh3_64_with_seed(channel, xxh3_64(namespace.as_bytes())));
        let current_tick = self.timer_tick_count.load(Ordering::Relaxed);
        let mut expired = self.recent_expired_events.lock();
        while let Some(&(recorded_tick, old_event)) = expired.events_by_age.front()
            && current_tick.wrapping_sub(recorded_tick) > EXPIRED_EVENT_DEDUP_TIMER_TICKS
        {
            expired.events_by_age.pop_front();
            expired.event_hashes.remove(&old_event);
        }
        let is_new = expired.event_hashes.insert(event);
        if is_new {
            expired.events_by_age.push_back((current_tick, event));
        }
        is_new
    }

    /// Subscribes a connection to a channel or pattern. For the connection's first subscription, calls
    /// `create` to build its `Subscriber`.
    pub(super) fn subscribe(
        &self,
        subscriber: &mut Option<Subscriber>,
        create: impl FnOnce() -> Subscriber,
        kind: SubscriptionKind,
        name: &Bytes,
    ) -> CommandResult {
        let is_full = subscriber.as_ref().map(Subscriber::subscriptions).is_some_and(|existing| {
            existing.len() >= SUBSCRIPTIONS_PER_CLIENT_MAX && !existing.contains(&(kind, name.clone()))
        });
        if name.len() > CHANNEL_NAME_BYTES_MAX || is_full {
            return fail_with_reply(format!(
                "ERR a client may subscribe to at most {SUBSCRIPTIONS_PER_CLIENT_MAX} channels, and a channel name may \
                 have at most {CHANNEL_NAME_BYTES_MAX} bytes"
            ));
        }
        self.update_subscriptions(|subscriptions| {
            subscriptions.add_subscription(subscriber.get_or_insert_with(create), kind, name)
        });
        let action = match kind {
            SubscriptionKind::Channel(ChannelKind::Plain) => "subscribe",
            SubscriptionKind::Channel(ChannelKind::Shard) => "ssubscribe",
            SubscriptionKind::Pattern => "psubscribe",
        };
        Ok(subscription_reply(action, Some(name), kind, subscriber.as_ref()))
    }

    /// Unsubscribes a connection from the channels or patterns in `names`. If `names` is empty, removes all
    /// of its subscriptions of `kind`. Returns the messages that it has not received yet, and then one confirmation
    /// per name. If `names` is empty and there is no subscription to remove, the confirmation has a nil name.
    pub(super) fn unsubscribe(
        &self,
        subscriber: &mut Option<Subscriber>,
        kind: SubscriptionKind,
        names: &[Bytes],
    ) -> Vec<Reply> {
        let action = match kind {
            SubscriptionKind::Channel(ChannelKind::Plain) => "unsubscribe",
            SubscriptionKind::Channel(ChannelKind::Shard) => "sunsubscribe",
            SubscriptionKind::Pattern => "punsubscribe",
        };
        let mut names = names.to_vec();
        if let Some(subscriber) = subscriber.as_ref().filter(|_| names.is_empty()) {
            let subscribed = subscriber.subscriptions().range((kind, Bytes::new())..);
            names.extend(subscribed.take_while(|(found, _)| *found == kind).map(|(_, name)| name.clone()));
        }
        let mut confirmations = Vec::new();
        for name in &names {
            if let Some(subscriber) = subscriber {
                self.update_subscriptions(|table| table.remove_subscription(subscriber, kind, name));
            }
            confirmations.push(subscription_reply(action, Some(name), kind, subscriber.as_ref()));
        }
        if names.is_empty() {
            confirmations.push(subscription_reply(action, None, kind, subscriber.as_ref()));
        }
        let mut replies = subscriber.as_mut().map(Subscriber::take_queued_messages).unwrap_or_default();
        replies.append(&mut confirmations);
        subscriber.take_if(|subscriber| subscriber.subscriptions().is_empty());
        replies
    }

    /// Removes all subscriptions of a connection that has closed or was reset.
    pub(super) fn remove_subscriber(&self, subscriber: Option<Subscriber>) {
        let Some(mut subscriber) = subscriber else { return };
        while let Some((kind, name)) = subscriber.subscriptions().first().cloned() {
            self.update_subscriptions(|table| table.remove_subscription(&mut subscriber, kind, &name));
        }
        self.report_news();
    }

    /// Sets the user whose permissions decide which messages the subscriber receives. Called when a
    /// subscribed connection authenticates again.
    pub(super) fn set_caller(&self, subscriber: &Subscriber, caller: Caller) {
        self.subscriptions.lock().set_caller(subscriber, caller);
        self.report_news();
    }

    fn update_subscriptions(&self, change: impl FnOnce(&mut SubscriptionTable)) {
        let mut subscriptions = self.subscriptions.lock();
        change(&mut subscriptions);
        let has_subscribers = !subscriptions.index.is_empty();
        // Other regions broadcast their messages only after an announcement.
        if !self.has_local_subscribers.swap(has_subscribers, Ordering::Relaxed) && has_subscribers {
            self.announce_subscribers();
        }
    }
}

fn subscription_reply(
    action: &'static str,
    name: Option<&Bytes>,
    kind: SubscriptionKind,
    subscriber: Option<&Subscriber>,
) -> Reply {
    let name = name.map_or(Reply::Nil, |name| Reply::BulkString(name.clone()));
    let count = subscriber.map_or(0, |subscriber| subscriber.reported_count(kind));
    Reply::Push(vec![Reply::bulk(action), name, Reply::Integer(i64::try_from(count).unwrap_or(i64::MAX))])
}
