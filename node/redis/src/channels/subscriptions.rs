//! Tracks this node's pub/sub subscriptions, and delivers messages to the subscribers.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use sojourn_base::transport::{Account, Charge};
use sojourn_service::access::{Caller, Role};
use tokio::sync::mpsc;

use super::{Message, STEPS_MAX, matches};
use crate::protocol::Reply;

/// The maximum number of queued messages per subscriber. As in Redis, a subscriber that falls further behind
/// is disconnected.
const MESSAGES_MAX: usize = 1_024;
/// The maximum number of steps for matching one subscriber's patterns against one message. A subscriber that
/// needs more is disconnected, because matching delays the publisher.
const SUBSCRIBER_STEPS_MAX: usize = 1 << 20;
/// The reduced per-subscriber step limit, which applies once a message has used [`STEPS_MAX`] steps in total.
const SUBSCRIBER_STEPS_MIN: usize = 1 << 12;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Kind {
    /// A subscription to one channel (`SUBSCRIBE`).
    Channel,
    /// A subscription to all channels that match a glob pattern (`PSUBSCRIBE`).
    Pattern,
}

/// A connection's subscriptions, and the receiving end of its message queue.
pub(crate) struct Subscriber {
    mailbox: Arc<Mailbox>,
    messages: mpsc::Receiver<(Reply, Charge)>,
    pub(super) names: BTreeSet<(Kind, Bytes)>,
    name_bytes: Charge,
}

/// The sending end of a subscriber's message queue, which publishers use.
struct Mailbox {
    id: i64,
    caller: Mutex<Caller>,
    account: Account,
    messages: mpsc::Sender<(Reply, Charge)>,
}

impl Subscriber {
    pub(crate) fn new(id: i64, caller: Caller, account: Account) -> Self {
        let (sender, messages) = mpsc::channel(MESSAGES_MAX);
        let name_bytes = account.charge(0);
        let mailbox = Arc::new(Mailbox { id, caller: Mutex::new(caller), account, messages: sender });
        Self { mailbox, messages, names: BTreeSet::new(), name_bytes }
    }

    /// Updates the identity whose grants are checked for each message, after the connection authenticates
    /// again.
    pub(crate) fn set_caller(&self, caller: Caller) {
        *self.mailbox.caller.lock() = caller;
    }

    pub(crate) async fn next(&mut self) -> Option<Reply> {
        self.messages.recv().await.map(|(message, _)| message)
    }
}

impl Mailbox {
    /// Returns whether the subscriber is still connected and has a grant for `namespace`.
    ///
    /// Messages can contain session IDs, which are credentials. The grant is therefore checked for each
    /// message, so that revoking it also affects existing subscriptions.
    fn may_receive(&self, namespace: &str) -> bool {
        !self.account.evicted().is_cancelled() && self.caller.lock().has_role(Role::App, namespace)
    }

    /// Queues a message, or disconnects the subscriber if its queue is full. Returns whether the subscriber
    /// is still connected.
    fn send(&self, message: Reply) -> bool {
        let charge = self.account.charge(message.bytes());
        if self.messages.try_send((message, charge)).is_err() {
            self.disconnect();
        }
        !self.account.evicted().is_cancelled()
    }

    fn disconnect(&self) {
        self.account.evicted().cancel();
    }
}

#[derive(Default)]
pub(super) struct Subscriptions {
    channels: HashMap<Bytes, BTreeMap<i64, Arc<Mailbox>>>,
    /// The mailbox and the patterns of each pattern subscriber, by connection ID.
    patterns: BTreeMap<i64, (Arc<Mailbox>, BTreeSet<Bytes>)>,
}

impl Subscriptions {
    pub(super) fn is_empty(&self) -> bool {
        self.channels.is_empty() && self.patterns.is_empty()
    }

    pub(super) fn add(&mut self, subscriber: &mut Subscriber, kind: Kind, name: &Bytes) {
        if !subscriber.names.insert((kind, name.clone())) {
            return;
        }
        subscriber.name_bytes.set(subscriber.name_bytes.bytes() + name.len());
        let mailbox = subscriber.mailbox.clone();
        match kind {
            Kind::Channel => _ = self.channels.entry(name.clone()).or_default().insert(mailbox.id, mailbox),
            Kind::Pattern => {
                _ = self
                    .patterns
                    .entry(mailbox.id)
                    .or_insert((mailbox, BTreeSet::new()))
                    .1
                    .insert(name.clone())
            }
        }
    }

    pub(super) fn remove(&mut self, subscriber: &mut Subscriber, kind: Kind, name: &Bytes) {
        if !subscriber.names.remove(&(kind, name.clone())) {
            return;
        }
        subscriber.name_bytes.set(subscriber.name_bytes.bytes() - name.len());
        let id = subscriber.mailbox.id;
        if kind == Kind::Channel
            && let Some(mailboxes) = self.channels.get_mut(name)
            && mailboxes.remove(&id).is_some()
            && mailboxes.is_empty()
        {
            self.channels.remove(name);
        }
        if kind == Kind::Pattern
            && let Some((_, patterns)) = self.patterns.get_mut(&id)
            && patterns.remove(name)
            && patterns.is_empty()
        {
            self.patterns.remove(&id);
        }
    }

    /// Delivers a message to all matching subscriptions, and returns the number of successful deliveries.
    pub(super) fn deliver(&self, message: &Message) -> usize {
        let send = |(mailbox, pattern): &(&Mailbox, Option<&Bytes>)| {
            let mut parts = vec![Reply::bulk(if pattern.is_some() { "pmessage" } else { "message" })];
            parts.extend(
                pattern.iter().copied().chain([&message.channel, &message.payload]).cloned().map(Reply::Bulk),
            );
            mailbox.send(Reply::Push(parts))
        };
        self.matching(message).into_iter().filter(send).count()
    }

    pub(super) fn count_receivers(&self, message: &Message) -> usize {
        self.matching(message).len()
    }

    /// Returns the number of subscribers to `channel` that have a grant for `namespace`.
    pub(super) fn count_subscribers(&self, namespace: &str, channel: &Bytes) -> usize {
        self.of_channel(namespace, channel).count()
    }

    /// Returns the number of distinct patterns among the subscribers that have a grant for `namespace`.
    pub(super) fn count_patterns(&self, namespace: &str) -> usize {
        self.with_patterns(namespace).flat_map(|(_, patterns)| patterns).collect::<BTreeSet<_>>().len()
    }

    fn of_channel<'a>(&'a self, namespace: &'a str, channel: &Bytes) -> impl Iterator<Item = &'a Mailbox> {
        let mailboxes = self.channels.get(channel).into_iter().flat_map(BTreeMap::values);
        mailboxes.map(Arc::as_ref).filter(move |mailbox| mailbox.may_receive(namespace))
    }

    fn with_patterns<'a>(
        &'a self,
        namespace: &'a str,
    ) -> impl Iterator<Item = &'a (Arc<Mailbox>, BTreeSet<Bytes>)> {
        self.patterns.values().filter(move |(mailbox, _)| mailbox.may_receive(namespace))
    }

    /// Returns the mailbox of each subscription that matches `message`, and the pattern if it is a pattern
    /// subscription. Disconnects subscribers whose patterns exceed the step limit.
    fn matching<'a>(&'a self, message: &'a Message) -> Vec<(&'a Mailbox, Option<&'a Bytes>)> {
        let Message { namespace, channel, .. } = message;
        let mut found: Vec<_> = self.of_channel(namespace, channel).map(|mailbox| (mailbox, None)).collect();
        let mut steps_spent = 0;
        for (mailbox, patterns) in self.with_patterns(namespace) {
            let steps = if steps_spent < STEPS_MAX { SUBSCRIBER_STEPS_MAX } else { SUBSCRIBER_STEPS_MIN };
            let mut steps_left = steps;
            for pattern in patterns {
                match matches(pattern, channel, &mut steps_left) {
                    Some(is_match) => found.extend(is_match.then_some((&**mailbox, Some(pattern)))),
                    None => mailbox.disconnect(),
                }
            }
            steps_spent += steps - steps_left;
        }
        found
    }
}
