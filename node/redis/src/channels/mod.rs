//! Pub/sub across all nodes of the cluster.
//!
//! As in Redis, channels do not belong to a database. However, each message belongs to the namespace in which
//! it was published, and only subscribers with a grant for that namespace receive it.

mod pattern;
mod subscriptions;
#[cfg(test)]
mod tests;

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};

use bytes::Bytes;
use parking_lot::Mutex;
use sojourn_replication::{Broadcast, Replication};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed, xxh3_128_with_seed};

pub(super) use self::pattern::{STEPS_MAX, matches};
use self::subscriptions::Subscriptions;
pub(super) use self::subscriptions::{Kind, Subscriber};
use super::error::{Answer, error};
use super::protocol::Reply;

/// The maximum length of a channel name or pattern, in bytes.
pub(super) const NAME_BYTES_MAX: usize = 64 << 10;
/// The maximum number of channels and patterns that one client can subscribe to.
const SUBSCRIPTIONS_MAX: usize = 1_024;

/// The name of the keyspace event for an expired key.
pub(super) const EXPIRED: &str = "expired";

/// The number of ticks for which this node broadcasts its messages after another node has announced
/// subscribers.
const LOOKS_ELSEWHERE: u32 = 100;
/// The number of ticks between two announcements that this node has subscribers.
const LOOKS_BETWEEN: u32 = 20;
/// The number of ticks for which `expired` events are deduplicated, because several nodes may report the same
/// expiry. If a key expires twice within this window, the second event is dropped.
const LOOKS_EXPIRED: u32 = 9;

#[derive(Clone)]
pub(super) struct Message {
    pub(super) namespace: String,
    pub(super) channel: Bytes,
    pub(super) payload: Bytes,
}

impl Message {
    pub(super) fn bytes(&self) -> usize {
        self.channel.len() + self.payload.len()
    }

    pub(super) fn is_within_limits(&self) -> bool {
        self.channel.len() <= NAME_BYTES_MAX && self.bytes() <= Broadcast::BYTES_MAX
    }
}

/// Parses the database number from a `__keyevent@N__` or `__keyspace@N__` channel name.
pub(super) fn database_of(channel: &[u8]) -> Option<usize> {
    let rest = channel.strip_prefix(b"__keyevent@").or_else(|| channel.strip_prefix(b"__keyspace@"))?;
    str::from_utf8(rest.split(|byte| *byte == b'_').next()?).ok()?.parse().ok()
}

/// The node's pub/sub broker. It delivers messages to local subscribers, and broadcasts them to other nodes.
#[derive(Default)]
pub(super) struct Channels {
    subscriptions: Mutex<Subscriptions>,
    /// Whether `subscriptions` is non-empty. Every key write checks this flag, so it is readable without the
    /// lock.
    are_heard: AtomicBool,
    /// The number of ticks for which another node is still assumed to have subscribers.
    heard_elsewhere: AtomicU32,
    looks: AtomicU32,
    expired: Mutex<RecentExpiries>,
    /// Sends broadcasts to the other nodes. `None` in unit tests, which have no other nodes.
    others: Option<Arc<Replication>>,
}

/// The hashes of recently delivered `expired` events, for deduplication.
#[derive(Default)]
struct RecentExpiries {
    /// The tick number and hash of each event, oldest first.
    in_order: VecDeque<(u32, u128)>,
    events: BTreeSet<u128>,
}

impl Channels {
    pub(super) fn new(others: Arc<Replication>) -> Self {
        Self { others: Some(others), ..Self::default() }
    }

    /// Returns whether no node has a subscriber, in which case events do not need to be generated.
    pub(super) fn are_silent(&self) -> bool {
        !self.are_heard.load(Ordering::Relaxed) && self.heard_elsewhere.load(Ordering::Relaxed) == 0
    }

    /// Advances the broker's timers, and periodically announces to the other nodes that this node has
    /// subscribers. The server calls this ten times per second.
    pub(super) fn look(&self) {
        let one_less = |looks: u32| looks.checked_sub(1);
        let _ = self.heard_elsewhere.fetch_update(Ordering::Relaxed, Ordering::Relaxed, one_less);
        let looks = self.looks.fetch_add(1, Ordering::Relaxed);
        if looks.is_multiple_of(LOOKS_BETWEEN) && self.are_heard.load(Ordering::Relaxed) {
            self.tell_others(Broadcast::Listening);
        }
    }

    /// Handles a message or a subscriber announcement from another node. `namespaces` lists the namespace of
    /// each database.
    pub(super) fn hear(&self, broadcast: Broadcast, namespaces: &[String]) {
        let Broadcast::Message { mut namespace, channel, message: payload } = broadcast else {
            return self.heard_elsewhere.store(LOOKS_ELSEWHERE, Ordering::Relaxed);
        };
        // Nodes of earlier releases send no namespace.
        if namespace.is_empty() {
            namespace = namespaces.get(database_of(&channel).unwrap_or(0)).cloned().unwrap_or_default();
        }
        let message = Message { namespace, channel, payload };
        if self.is_new(&message) {
            self.subscriptions.lock().deliver(&message);
        }
    }

    /// Publishes a message to the subscribers on all nodes. Returns the number of receivers on this node.
    pub(super) fn publish(&self, message: Message) -> usize {
        if !self.is_new(&message) {
            return 0;
        }
        let received = self.subscriptions.lock().deliver(&message);
        if self.heard_elsewhere.load(Ordering::Relaxed) > 0 {
            let Message { namespace, channel, payload } = message;
            self.tell_others(Broadcast::Message { namespace, channel, message: payload });
        }
        received
    }

    fn tell_others(&self, broadcast: Broadcast) {
        if let Some(others) = &self.others {
            others.broadcast(broadcast);
        }
    }

    /// Returns `false` if the message repeats a recent `expired` event, and records new `expired` events.
    /// Duplicates occur because every node that tracks a key reports its expiry.
    fn is_new(&self, Message { namespace, channel, payload }: &Message) -> bool {
        let is_expiry = channel.starts_with(b"__keyevent@") && channel.ends_with(b":expired")
            || channel.starts_with(b"__keyspace@") && payload == EXPIRED;
        if !is_expiry {
            return true;
        }
        let event = xxh3_128_with_seed(payload, xxh3_64_with_seed(channel, xxh3_64(namespace.as_bytes())));
        let look = self.looks.load(Ordering::Relaxed);
        let mut expired = self.expired.lock();
        while let Some(&(at, old)) = expired.in_order.front()
            && look.wrapping_sub(at) > LOOKS_EXPIRED
        {
            expired.in_order.pop_front();
            expired.events.remove(&old);
        }
        let is_new = expired.events.insert(event);
        if is_new {
            expired.in_order.push_back((look, event));
        }
        is_new
    }

    /// Returns the number of subscriptions on this node that would receive `message`.
    pub(super) fn receivers(&self, message: &Message) -> usize {
        self.subscriptions.lock().count_receivers(message)
    }

    /// Returns the number of clients on this node that subscribe to `channel` and have a grant for
    /// `namespace`.
    pub(super) fn listeners(&self, namespace: &str, channel: &Bytes) -> usize {
        self.subscriptions.lock().count_subscribers(namespace, channel)
    }

    /// Returns the number of distinct patterns among this node's subscribers that have a grant for
    /// `namespace`.
    pub(super) fn patterns(&self, namespace: &str) -> usize {
        self.subscriptions.lock().count_patterns(namespace)
    }

    /// Subscribes a connection to a channel or pattern. Calls `create` if this is the connection's first
    /// subscription.
    pub(super) fn subscribe(
        &self,
        subscriber: &mut Option<Subscriber>,
        create: impl FnOnce() -> Subscriber,
        kind: Kind,
        name: &Bytes,
    ) -> Answer {
        if name.len() > NAME_BYTES_MAX || count(subscriber) >= SUBSCRIPTIONS_MAX {
            return error(format!(
                "ERR a client may subscribe to at most {SUBSCRIPTIONS_MAX} channels, and a channel name may \
                 have at most {NAME_BYTES_MAX} bytes"
            ));
        }
        self.change(|subscriptions| subscriptions.add(subscriber.get_or_insert_with(create), kind, name));
        // Announce the subscriber immediately. Other nodes broadcast their messages only after an
        // announcement.
        self.tell_others(Broadcast::Listening);
        Ok(told(
            if kind == Kind::Channel { "subscribe" } else { "psubscribe" },
            Some(name),
            count(subscriber),
        ))
    }

    /// Removes the named subscriptions, or all subscriptions of `kind` if `names` is empty. Returns one reply
    /// per name, and always at least one reply.
    pub(super) fn unsubscribe(
        &self,
        subscriber: &mut Option<Subscriber>,
        kind: Kind,
        names: &[Bytes],
    ) -> Vec<Reply> {
        let word = if kind == Kind::Channel { "unsubscribe" } else { "punsubscribe" };
        let held = subscriber.iter().flat_map(|subscriber| &subscriber.names);
        let all: Vec<Bytes> = held.filter(|(of, _)| *of == kind).map(|(_, name)| name.clone()).collect();
        let names = if names.is_empty() { &all } else { names };
        let mut replies = Vec::new();
        for name in names {
            if let Some(subscriber) = subscriber {
                self.change(|subscriptions| subscriptions.remove(subscriber, kind, name));
            }
            replies.push(told(word, Some(name), count(subscriber)));
        }
        if names.is_empty() {
            replies.push(told(word, None, count(subscriber)));
        }
        subscriber.take_if(|subscriber| subscriber.names.is_empty());
        replies
    }

    /// Removes all subscriptions of a connection that has closed or was reset.
    pub(super) fn leave(&self, mut subscriber: Option<Subscriber>) {
        if subscriber.is_some() {
            self.unsubscribe(&mut subscriber, Kind::Channel, &[]);
            self.unsubscribe(&mut subscriber, Kind::Pattern, &[]);
        }
    }

    fn change(&self, change: impl FnOnce(&mut Subscriptions)) {
        let mut subscriptions = self.subscriptions.lock();
        change(&mut subscriptions);
        self.are_heard.store(!subscriptions.is_empty(), Ordering::Relaxed);
    }
}

fn count(subscriber: &Option<Subscriber>) -> usize {
    subscriber.as_ref().map_or(0, |subscriber| subscriber.names.len())
}

fn told(word: &'static str, name: Option<&Bytes>, count: usize) -> Reply {
    let name = name.map_or(Reply::Nil, |name| Reply::Bulk(name.clone()));
    Reply::Push(vec![Reply::bulk(word), name, Reply::Integer(i64::try_from(count).unwrap_or(i64::MAX))])
}
