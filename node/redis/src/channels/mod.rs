//! Pub/sub, at this node and across all others.
//!
//! As in Redis, channels do not belong to a database. But each message belongs to the namespace in which it was published,
//! and reaches only the subscribers that have a grant there.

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

/// The name of a channel or a pattern.
pub(super) const NAME_BYTES_MAX: usize = 64 << 10;
/// Channels and patterns of one client.
const SUBSCRIPTIONS_MAX: usize = 1_024;

/// The event that a key has ended by its time-out.
pub(super) const EXPIRED: &str = "expired";

/// For how many looks other nodes are told messages after they have said that somebody listens there.
const LOOKS_ELSEWHERE: u32 = 100;
/// After how many looks they are told again that somebody listens here.
const LOOKS_BETWEEN: u32 = 20;
/// For how many looks an expiry is remembered, because several nodes may report it. A second expiry of the same key
/// within that time is taken for the first.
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

/// The database that the name of a key event channel contains.
pub(super) fn database_of(channel: &[u8]) -> Option<usize> {
    let rest = channel.strip_prefix(b"__keyevent@").or_else(|| channel.strip_prefix(b"__keyspace@"))?;
    str::from_utf8(rest.split(|byte| *byte == b'_').next()?).ok()?.parse().ok()
}

/// Who listens to what.
#[derive(Default)]
pub(super) struct Channels {
    subscriptions: Mutex<Subscriptions>,
    /// Whether there are any: looked at by each change of a key.
    are_heard: AtomicBool,
    /// How many more looks somebody listens at another node.
    heard_elsewhere: AtomicU32,
    looks: AtomicU32,
    expired: Mutex<RecentExpiries>,
    /// Reaches them. None where there are no others.
    others: Option<Arc<Replication>>,
}

/// Hashes of the expiry events that were delivered.
#[derive(Default)]
struct RecentExpiries {
    /// With the number of the look.
    in_order: VecDeque<(u32, u128)>,
    events: BTreeSet<u128>,
}

impl Channels {
    pub(super) fn new(others: Arc<Replication>) -> Self {
        Self { others: Some(others), ..Self::default() }
    }

    /// Whether nobody listens to anything at any node: then nobody needs to make a message.
    pub(super) fn are_silent(&self) -> bool {
        !self.are_heard.load(Ordering::Relaxed) && self.heard_elsewhere.load(Ordering::Relaxed) == 0
    }

    /// Looked after ten times a second: other nodes know whether somebody listens here.
    pub(super) fn look(&self) {
        let one_less = |looks: u32| looks.checked_sub(1);
        let _ = self.heard_elsewhere.fetch_update(Ordering::Relaxed, Ordering::Relaxed, one_less);
        let looks = self.looks.fetch_add(1, Ordering::Relaxed);
        if looks.is_multiple_of(LOOKS_BETWEEN) && self.are_heard.load(Ordering::Relaxed) {
            self.tell_others(Broadcast::Listening);
        }
    }

    /// Handles another node's broadcast. `namespaces` are those of the databases.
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

    /// Sends a message to all subscribers, and returns how many of them are at this node.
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

    /// False for the event that a key has expired if it was told before: each node tells it that has seen the key.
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

    /// How many clients at this node would receive a message.
    pub(super) fn receivers(&self, message: &Message) -> usize {
        self.subscriptions.lock().count_receivers(message)
    }

    /// How many clients listen to a channel in a namespace.
    pub(super) fn listeners(&self, namespace: &str, channel: &Bytes) -> usize {
        self.subscriptions.lock().count_subscribers(namespace, channel)
    }

    /// How many patterns are listened to in a namespace.
    pub(super) fn patterns(&self, namespace: &str) -> usize {
        self.subscriptions.lock().count_patterns(namespace)
    }

    /// Adds a subscription. `create` makes the subscriber if this is the connection's first.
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
        self.tell_others(Broadcast::Listening);
        Ok(told(
            if kind == Kind::Channel { "subscribe" } else { "psubscribe" },
            Some(name),
            count(subscriber),
        ))
    }

    /// Ends one subscription, or all of a kind. There is a reply for each.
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

    /// Forgets a client that has gone.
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
