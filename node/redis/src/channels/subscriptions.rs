//! Tracks this node's pub/sub subscriptions, and delivers messages to the subscribers.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use sojourn_base::transport::{BufferMemoryGuard, ConnectionMemoryAccount};
use sojourn_service::access::{Caller, Role};
use tokio::sync::mpsc;

use super::{GLOB_MATCH_STEPS_MAX, PubSubMessage, glob_matches};
use crate::address::HostPort;
use crate::protocol::Reply;

/// The maximum number of queued messages per subscriber. As in Redis, a subscriber that falls further behind
/// is disconnected. One command or one moment can produce an event for each of many keys, faster than any client reads.
/// The messages also count against the node's limit for client buffers.
const QUEUED_MESSAGES_PER_SUBSCRIBER_MAX: usize = 250_000;
/// The memory of a subscription's entries in the indexes, without its name.
const SUBSCRIPTION_OVERHEAD_BYTES: usize = 256;
/// The maximum work for matching one subscriber's patterns against one message, in steps of about one byte
/// comparison each. A subscriber that needs more is disconnected, because matching delays the publisher.
const GLOB_MATCH_BUDGET_PER_SUBSCRIBER: usize = 1 << 20;
/// The lower per-subscriber limit on glob matching steps, which applies to expensive messages. Once matching
/// one message has taken [`GLOB_MATCH_STEPS_MAX`] steps in total, each subscriber that remains to be checked
/// gets only this many steps.
const THROTTLED_GLOB_MATCH_STEPS_MAX: usize = 1 << 12;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum SubscriptionKind {
    /// A subscription to one channel (`SUBSCRIBE`).
    Channel,
    /// A subscription to all channels that match a glob pattern (`PSUBSCRIBE`).
    Pattern,
}

/// A connection's subscriptions, and the receiving end of its message queue.
pub(crate) struct Subscriber {
    mailbox: Arc<SubscriberMailbox>,
    message_rx: mpsc::Receiver<(Reply, BufferMemoryGuard)>,
    pub(super) subscriptions: BTreeSet<(SubscriptionKind, Bytes)>,
    channel_names_memory_usage: BufferMemoryGuard,
}

/// The sending end of a subscriber's message queue, which publishers use.
struct SubscriberMailbox {
    connection_id: i64,
    /// The address at which the subscriber reaches this node.
    node_address: HostPort,
    caller: Mutex<Caller>,
    buffer_memory_account: ConnectionMemoryAccount,
    message_tx: mpsc::Sender<(Reply, BufferMemoryGuard)>,
}

impl Subscriber {
    pub(crate) fn new(
        connection_id: i64,
        node_address: HostPort,
        caller: Caller,
        buffer_memory_account: ConnectionMemoryAccount,
    ) -> Self {
        let (sender, message_rx) = mpsc::channel(QUEUED_MESSAGES_PER_SUBSCRIBER_MAX);
        let channel_names_memory_usage = buffer_memory_account.track_memory(0);
        let mailbox = Arc::new(SubscriberMailbox {
            connection_id,
            node_address,
            caller: Mutex::new(caller),
            buffer_memory_account,
            message_tx: sender,
        });
        Self { mailbox, message_rx, subscriptions: BTreeSet::new(), channel_names_memory_usage }
    }

    /// Sets the user whose permissions decide which messages the subscriber receives. Called when a
    /// subscribed connection authenticates again.
    pub(crate) fn set_caller(&self, caller: Caller) {
        *self.mailbox.caller.lock() = caller;
    }

    pub(crate) async fn next_message(&mut self) -> Option<Reply> {
        self.message_rx.recv().await.map(|(message, _)| message)
    }
}

impl SubscriberMailbox {
    /// Returns whether the subscriber is still connected and is authorized for `namespace`.
    ///
    /// Messages can contain session IDs, which are credentials. Authorization is therefore checked for each
    /// message, so that revoking a user's access also affects existing subscriptions. A Sentinel event has no
    /// namespace, and every subscriber may receive it.
    fn may_receive_from(&self, namespace: Option<&str>) -> bool {
        !self.buffer_memory_account.close_connection_token().is_cancelled()
            && namespace.is_none_or(|namespace| self.caller.lock().has_role(Role::App, namespace))
    }

    /// Queues a message, or disconnects the subscriber if its queue is full. Returns whether the subscriber
    /// is still connected.
    fn enqueue_message(&self, pattern: Option<&Bytes>, channel: &Bytes, payload: &Bytes) -> bool {
        let mut parts = vec![Reply::bulk(if pattern.is_some() { "pmessage" } else { "message" })];
        parts.extend(pattern.into_iter().chain([channel, payload]).cloned().map(Reply::BulkString));
        let message = Reply::Push(parts);
        let charge = self.buffer_memory_account.track_memory(message.memory_bytes());
        if self.message_tx.try_send((message, charge)).is_err() {
            self.disconnect();
        }
        !self.buffer_memory_account.close_connection_token().is_cancelled()
    }

    fn disconnect(&self) {
        self.buffer_memory_account.close_connection_token().cancel();
    }
}

#[derive(Default)]
pub(super) struct SubscriptionTable {
    mailboxes_by_channel: HashMap<Bytes, BTreeMap<i64, Arc<SubscriberMailbox>>>,
    /// The message queue and the glob patterns of each connection that has used `PSUBSCRIBE`, by connection
    /// ID.
    patterns_by_connection: BTreeMap<i64, (Arc<SubscriberMailbox>, BTreeSet<Bytes>)>,
}

impl SubscriptionTable {
    pub(super) fn is_empty(&self) -> bool {
        self.mailboxes_by_channel.is_empty() && self.patterns_by_connection.is_empty()
    }

    pub(super) fn add_subscription(
        &mut self,
        subscriber: &mut Subscriber,
        kind: SubscriptionKind,
        name: &Bytes,
    ) {
        if !subscriber.subscriptions.insert((kind, name.clone())) {
            return;
        }
        subscriber
            .channel_names_memory_usage
            .resize(subscriber.channel_names_memory_usage.bytes() + SUBSCRIPTION_OVERHEAD_BYTES + name.len());
        let mailbox = subscriber.mailbox.clone();
        match kind {
            SubscriptionKind::Channel => {
                _ = self
                    .mailboxes_by_channel
                    .entry(name.clone())
                    .or_default()
                    .insert(mailbox.connection_id, mailbox)
            }
            SubscriptionKind::Pattern => {
                _ = self
                    .patterns_by_connection
                    .entry(mailbox.connection_id)
                    .or_insert((mailbox, BTreeSet::new()))
                    .1
                    .insert(name.clone())
            }
        }
    }

    pub(super) fn remove_subscription(
        &mut self,
        subscriber: &mut Subscriber,
        kind: SubscriptionKind,
        name: &Bytes,
    ) {
        if !subscriber.subscriptions.remove(&(kind, name.clone())) {
            return;
        }
        subscriber
            .channel_names_memory_usage
            .resize(subscriber.channel_names_memory_usage.bytes() - SUBSCRIPTION_OVERHEAD_BYTES - name.len());
        let id = subscriber.mailbox.connection_id;
        if kind == SubscriptionKind::Channel
            && let Some(mailboxes) = self.mailboxes_by_channel.get_mut(name)
            && mailboxes.remove(&id).is_some()
            && mailboxes.is_empty()
        {
            self.mailboxes_by_channel.remove(name);
        }
        if kind == SubscriptionKind::Pattern
            && let Some((_, patterns)) = self.patterns_by_connection.get_mut(&id)
            && patterns.remove(name)
            && patterns.is_empty()
        {
            self.patterns_by_connection.remove(&id);
        }
    }

    /// Delivers a message to all matching subscriptions, and returns the number of successful deliveries.
    pub(super) fn deliver_message(&self, message: &PubSubMessage) -> usize {
        let PubSubMessage { namespace, channel, payload } = message;
        let receivers = self.find_receivers(Some(namespace), channel).into_iter();
        receivers.filter(|(mailbox, pattern)| mailbox.enqueue_message(*pattern, channel, payload)).count()
    }

    pub(super) fn announce_master(&self, master_name: &str) {
        let channel = Bytes::from_static(b"+switch-master");
        for (mailbox, pattern) in self.find_receivers(None, &channel) {
            let HostPort { host, port } = &mailbox.node_address;
            // The previous master's address is unknown, and clients ignore it.
            mailbox.enqueue_message(
                pattern,
                &channel,
                &format!("{master_name} 0.0.0.0 0 {host} {port}").into(),
            );
        }
    }

    pub(super) fn count_receivers(&self, message: &PubSubMessage) -> usize {
        self.find_receivers(Some(&message.namespace), &message.channel).len()
    }

    /// Returns the number of subscribers to `channel` that are authorized for `namespace`.
    pub(super) fn count_subscribers(&self, namespace: &str, channel: &Bytes) -> usize {
        self.channel_subscribers(Some(namespace), channel).count()
    }

    /// Returns the number of distinct subscribed patterns. Counts only the subscribers that are authorized
    /// for `namespace`.
    pub(super) fn count_patterns(&self, namespace: &str) -> usize {
        self.pattern_subscribers(Some(namespace))
            .flat_map(|(_, patterns)| patterns)
            .collect::<BTreeSet<_>>()
            .len()
    }

    fn channel_subscribers<'a>(
        &'a self,
        namespace: Option<&'a str>,
        channel: &Bytes,
    ) -> impl Iterator<Item = &'a SubscriberMailbox> {
        let mailboxes = self.mailboxes_by_channel.get(channel).into_iter().flat_map(BTreeMap::values);
        mailboxes.map(Arc::as_ref).filter(move |mailbox| mailbox.may_receive_from(namespace))
    }

    fn pattern_subscribers<'a>(
        &'a self,
        namespace: Option<&'a str>,
    ) -> impl Iterator<Item = &'a (Arc<SubscriberMailbox>, BTreeSet<Bytes>)> {
        self.patterns_by_connection.values().filter(move |(mailbox, _)| mailbox.may_receive_from(namespace))
    }

    /// Returns the mailbox of each subscription that matches `channel`, together with the matching pattern
    /// for a pattern subscription. Disconnects any subscriber whose patterns take too long to match.
    fn find_receivers<'a>(
        &'a self,
        namespace: Option<&'a str>,
        channel: &Bytes,
    ) -> Vec<(&'a SubscriberMailbox, Option<&'a Bytes>)> {
        let mut receivers: Vec<_> =
            self.channel_subscribers(namespace, channel).map(|mailbox| (mailbox, None)).collect();
        let mut steps_spent = 0;
        for (mailbox, patterns) in self.pattern_subscribers(namespace) {
            let steps = if steps_spent < GLOB_MATCH_STEPS_MAX {
                GLOB_MATCH_BUDGET_PER_SUBSCRIBER
            } else {
                THROTTLED_GLOB_MATCH_STEPS_MAX
            };
            let mut steps_left = steps;
            for pattern in patterns {
                match glob_matches(pattern, channel, &mut steps_left) {
                    Some(is_match) => receivers.extend(is_match.then_some((&**mailbox, Some(pattern)))),
                    None => mailbox.disconnect(),
                }
            }
            steps_spent += steps - steps_left;
        }
        receivers
    }
}
