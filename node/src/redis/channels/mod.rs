//! Messages from one client to others, at this node and at all others.

mod pattern;

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::mpsc;
use xxhash_rust::xxh3::{xxh3_64, xxh3_128_with_seed};

pub(super) use self::pattern::matches;
use super::error::{Answer, error};
use super::protocol::Reply;
use crate::replication::{Broadcast, Replication};

/// Messages that wait for one client. One that is further behind loses its connection, as with Redis.
const MESSAGES_MAX: usize = 1_024;
/// The name of a channel, a pattern or a message.
const BYTES_MAX: usize = 64 << 10;
/// Channels and patterns of one client.
const SUBSCRIPTIONS_MAX: usize = 1_024;

/// The event that a key has ended by its time-out.
pub(super) const EXPIRED: &str = "expired";

/// What a client listens to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// One channel.
    Channel,
    /// All whose names match.
    Pattern,
}

/// For how many looks other nodes are told messages after they have said that somebody listens there.
const LOOKS_ELSEWHERE: u32 = 100;
/// After how many looks they are told again that somebody listens here.
const LOOKS_BETWEEN: u32 = 20;
/// For how many looks an expiry is remembered, because several nodes may report it. A second expiry of the same key
/// within that time is taken for the first.
const LOOKS_EXPIRED: u32 = 9;

/// Who listens to what.
#[derive(Default)]
pub(super) struct Channels {
    listeners: Mutex<Listeners>,
    /// Whether there are any: looked at by each change of a key.
    are_heard: AtomicBool,
    /// How many more looks somebody listens at another node.
    heard_elsewhere: AtomicU32,
    looks: AtomicU32,
    /// Expiries that were told, with the number of the look.
    expired: Mutex<VecDeque<(u32, u128)>>,
    /// Reaches them. None where there are no others.
    others: Option<Arc<Replication>>,
}

type Clients = HashMap<i64, mpsc::Sender<Reply>>;

#[derive(Default)]
struct Listeners {
    channels: HashMap<Bytes, Clients>,
    patterns: HashMap<Bytes, Clients>,
}

/// A client that listens.
pub(super) struct Subscriber {
    id: i64,
    sender: mpsc::WeakSender<Reply>,
    messages: mpsc::Receiver<Reply>,
    names: Vec<(Kind, Bytes)>,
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

    /// Another node has told something.
    pub(super) fn hear(&self, broadcast: Broadcast) {
        match broadcast {
            Broadcast::Listening => self.heard_elsewhere.store(LOOKS_ELSEWHERE, Ordering::Relaxed),
            Broadcast::Message { channel, message } => {
                if self.is_new(&channel, &message) {
                    self.publish_here(&channel, &message);
                }
            }
        }
    }

    /// Sends a message to all that listen, and says how many of them are at this node.
    pub(super) fn publish(&self, channel: &Bytes, message: &Bytes) -> usize {
        if !self.is_new(channel, message) {
            return 0;
        }
        if self.heard_elsewhere.load(Ordering::Relaxed) > 0 {
            let (channel, message) = (channel.clone(), message.clone());
            self.tell_others(Broadcast::Message { channel, message });
        }
        self.publish_here(channel, message)
    }

    fn tell_others(&self, broadcast: Broadcast) {
        if let Some(others) = &self.others {
            others.broadcast(broadcast);
        }
    }

    /// False for the event that a key has expired if it was told before: each node tells it that has seen the key.
    fn is_new(&self, channel: &Bytes, message: &Bytes) -> bool {
        let is_expiry = channel.starts_with(b"__keyevent@") && channel.ends_with(b":expired")
            || channel.starts_with(b"__keyspace@") && message == EXPIRED;
        if !is_expiry {
            return true;
        }
        let event = xxh3_128_with_seed(message, xxh3_64(channel));
        let (look, mut expired) = (self.looks.load(Ordering::Relaxed), self.expired.lock());
        while expired.front().is_some_and(|(at, _)| look.wrapping_sub(*at) > LOOKS_EXPIRED) {
            expired.pop_front();
        }
        let is_new = expired.iter().all(|(_, told)| *told != event);
        if is_new {
            expired.push_back((look, event));
        }
        is_new
    }

    fn publish_here(&self, channel: &Bytes, message: &Bytes) -> usize {
        let (name, message) = (Reply::Bulk(channel.clone()), Reply::Bulk(message.clone()));
        let mut received = 0;
        let mut send = |clients: &mut Clients, push: Vec<Reply>| {
            // Who is too far behind is forgotten, and notices that by its closed channel.
            clients.retain(|_, client| client.try_send(Reply::Push(push.clone())).is_ok());
            received += clients.len();
        };
        let mut listeners = self.listeners.lock();
        if let Some(clients) = listeners.channels.get_mut(channel) {
            send(clients, vec![Reply::bulk("message"), name.clone(), message.clone()]);
        }
        for (wanted, clients) in listeners.patterns.iter_mut().filter(|(wanted, _)| matches(wanted, channel))
        {
            let wanted = Reply::Bulk(wanted.clone());
            send(clients, vec![Reply::bulk("pmessage"), wanted, name.clone(), message.clone()]);
        }
        received
    }

    /// How many clients at this node would receive a message on a channel.
    pub(super) fn receivers(&self, channel: &Bytes) -> usize {
        let listeners = self.listeners.lock();
        let by_pattern = listeners.patterns.iter().filter(|(wanted, _)| matches(wanted, channel));
        by_pattern.map(|(_, clients)| clients).chain(listeners.channels.get(channel)).map(HashMap::len).sum()
    }

    /// How many clients listen to a channel.
    pub(super) fn listeners(&self, channel: &Bytes) -> usize {
        self.listeners.lock().channels.get(channel).map_or(0, HashMap::len)
    }

    /// How many patterns are listened to.
    pub(super) fn patterns(&self) -> usize {
        self.listeners.lock().patterns.len()
    }

    /// Has a client listen to one thing more.
    pub(super) fn subscribe(
        &self,
        subscriber: &mut Option<Subscriber>,
        id: i64,
        kind: Kind,
        name: &Bytes,
    ) -> Answer {
        let count = subscriber.as_ref().map_or(0, Subscriber::count);
        if name.len() > BYTES_MAX || count >= SUBSCRIPTIONS_MAX {
            return error(format!(
                "ERR a client listens to at most {SUBSCRIPTIONS_MAX} channels, with names of {BYTES_MAX} bytes"
            ));
        }
        let (sender, subscriber) = match subscriber.take() {
            Some(held) => (held.sender.upgrade(), subscriber.insert(held)),
            None => {
                let (sender, messages) = mpsc::channel(MESSAGES_MAX);
                let new = Subscriber { id, sender: sender.downgrade(), messages, names: Vec::new() };
                (Some(sender), subscriber.insert(new))
            }
        };
        let of = (kind, name.clone());
        if let Some(sender) = sender
            && !subscriber.names.contains(&of)
        {
            self.listeners.lock().of(kind).entry(name.clone()).or_default().insert(id, sender);
            self.are_heard.store(true, Ordering::Relaxed);
            self.tell_others(Broadcast::Listening);
            subscriber.names.push(of);
        }
        Ok(told(
            if kind == Kind::Channel { "subscribe" } else { "psubscribe" },
            Some(name),
            subscriber.count(),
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
                self.forget(subscriber.id, &(kind, name.clone()));
                subscriber.names.retain(|held| *held != (kind, name.clone()));
            }
            replies.push(told(word, Some(name), subscriber.as_ref().map_or(0, Subscriber::count)));
        }
        if names.is_empty() {
            replies.push(told(word, None, subscriber.as_ref().map_or(0, Subscriber::count)));
        }
        subscriber.take_if(|subscriber| subscriber.names.is_empty());
        replies
    }

    /// Forgets a client that has gone.
    pub(super) fn leave(&self, subscriber: Option<Subscriber>) {
        let Some(Subscriber { id, names, .. }) = subscriber else { return };
        names.iter().for_each(|name| self.forget(id, name));
    }

    fn forget(&self, id: i64, (kind, name): &(Kind, Bytes)) {
        let mut listeners = self.listeners.lock();
        if let Some(clients) = listeners.of(*kind).get_mut(name) {
            clients.remove(&id);
            if clients.is_empty() {
                listeners.of(*kind).remove(name);
            }
        }
        let are_heard = !(listeners.channels.is_empty() && listeners.patterns.is_empty());
        self.are_heard.store(are_heard, Ordering::Relaxed);
    }
}

impl Listeners {
    fn of(&mut self, kind: Kind) -> &mut HashMap<Bytes, Clients> {
        if kind == Kind::Channel { &mut self.channels } else { &mut self.patterns }
    }
}

impl Subscriber {
    fn count(&self) -> usize {
        self.names.len()
    }

    /// The next message. None: the client was too far behind.
    pub(super) async fn next(&mut self) -> Option<Reply> {
        self.messages.recv().await
    }
}

fn told(word: &'static str, name: Option<&Bytes>, count: usize) -> Reply {
    let name = name.map_or(Reply::Nil, |name| Reply::Bulk(name.clone()));
    Reply::Push(vec![Reply::bulk(word), name, Reply::Integer(i64::try_from(count).unwrap_or(i64::MAX))])
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bytes(text: &'static str) -> Bytes {
        Bytes::from_static(text.as_bytes())
    }

    #[tokio::test]
    async fn a_message_reaches_those_who_listen() {
        let (channels, mut one, mut other) = (Channels::default(), None, None);
        channels.subscribe(&mut one, 1, Kind::Channel, &bytes("news")).unwrap();
        channels.subscribe(&mut one, 1, Kind::Channel, &bytes("news")).unwrap();
        channels.subscribe(&mut other, 2, Kind::Pattern, &bytes("n*")).unwrap();
        assert_eq!(channels.publish(&bytes("news"), &bytes("hi")), 2);
        assert_eq!(channels.publish(&bytes("old"), &bytes("hi")), 0);
        let told = |word, of: &[&'static str]| {
            Reply::Push([word].iter().chain(of).map(|part| Reply::bulk(*part)).collect())
        };
        assert_eq!(one.as_mut().unwrap().next().await, Some(told("message", &["news", "hi"])));
        assert_eq!(other.as_mut().unwrap().next().await, Some(told("pmessage", &["n*", "news", "hi"])));
        assert_eq!(channels.unsubscribe(&mut one, Kind::Channel, &[]).len(), 1);
        assert!(one.is_none());
        channels.leave(other);
        assert!(channels.are_silent());
    }

    #[tokio::test]
    async fn an_expiry_that_several_nodes_tell_is_told_once_and_a_later_one_again() {
        let (channels, mut ears) = (Channels::default(), None);
        let (channel, key) = (bytes("__keyevent@0__:expired"), bytes("key"));
        channels.subscribe(&mut ears, 1, Kind::Channel, &channel).unwrap();
        let told = || Broadcast::Message { channel: channel.clone(), message: key.clone() };
        assert_eq!(channels.publish(&channel, &key), 1);
        channels.hear(told());
        assert_eq!(channels.publish(&channel, &key), 0);
        (0..=LOOKS_EXPIRED).for_each(|_| channels.look());
        channels.hear(told());
        let mut ears = ears.unwrap();
        assert!(ears.next().await.is_some() && ears.next().await.is_some());
        channels.leave(Some(ears));
        channels.hear(Broadcast::Listening);
        assert!(!channels.are_silent(), "another node is to be told");
        (0..LOOKS_ELSEWHERE).for_each(|_| channels.look());
        assert!(channels.are_silent());
    }

    #[tokio::test]
    async fn who_does_not_read_is_dropped() {
        let (channels, mut slow) = (Channels::default(), None);
        channels.subscribe(&mut slow, 1, Kind::Channel, &bytes("news")).unwrap();
        for _ in 0..MESSAGES_MAX {
            assert_eq!(channels.publish(&bytes("news"), &bytes("hi")), 1);
        }
        assert_eq!(channels.publish(&bytes("news"), &bytes("hi")), 0);
        let mut slow = slow.unwrap();
        for _ in 0..MESSAGES_MAX {
            assert!(slow.next().await.is_some());
        }
        assert!(slow.next().await.is_none());
    }
}
