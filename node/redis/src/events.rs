//! Keyspace notifications: notifies subscribers when a key is deleted or expires, as Redis does with
//! `notify-keyspace-events`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;

use super::channels::{PubSubBroker, PubSubMessage};

/// The maximum number of keys that this node tracks in order to send their `expired` notifications.
/// Additional keys still expire, but without a notification.
const TRACKED_EXPIRIES_MAX: usize = 200_000;
/// The maximum total size of the key names that this node stores in order to send `expired` notifications, in
/// bytes.
const TRACKED_KEY_NAMES_TOTAL_BYTES_MAX: usize = 32 << 20;

/// A database number and a key name.
type DatabaseAndKeyName = (u32, Bytes);

/// Publishes the `del` and `expired` keyspace notifications.
pub(super) struct KeyEventNotifier {
    pubsub_broker: Arc<PubSubBroker>,
    expiry_queue: Mutex<ExpiryQueue>,
}

/// The expiry times of the keys whose TTL was set through this node, in milliseconds since the Unix epoch.
#[derive(Default)]
struct ExpiryQueue {
    expiry_ms_by_key: BTreeMap<DatabaseAndKeyName, u64>,
    keys_by_expiry: BTreeSet<(u64, DatabaseAndKeyName)>,
    total_key_name_bytes: usize,
}

impl KeyEventNotifier {
    pub(super) fn new(pubsub_broker: Arc<PubSubBroker>) -> Self {
        Self { pubsub_broker, expiry_queue: Mutex::default() }
    }

    /// Returns whether any node of the cluster is known to have a pub/sub subscriber.
    pub(super) fn has_subscribers(&self) -> bool {
        !self.pubsub_broker.has_no_subscribers()
    }

    pub(super) fn emit_del_event(&self, namespace: &str, database: u32, name: &Bytes) {
        self.expiry_queue.lock().remove_key(&(database, name.clone()));
        self.publish_key_event(namespace, database, name, "del");
    }

    pub(super) fn track_expiry(&self, database: u32, name: Bytes, at_ms: u64) {
        self.expiry_queue.lock().insert_key((database, name), at_ms);
    }

    pub(super) fn pop_expired_keys(&self, now_ms: u64) -> Vec<DatabaseAndKeyName> {
        self.expiry_queue.lock().pop_expired_keys(now_ms)
    }

    pub(super) fn publish_key_event(
        &self,
        namespace: &str,
        database: u32,
        name: &Bytes,
        event: &'static str,
    ) {
        let keyevent_message = (format!("__keyevent@{database}__:{event}").into(), name.clone());
        let keyspace_message =
            ([format!("__keyspace@{database}__:").as_bytes(), name].concat().into(), event.into());
        for (channel, payload) in [keyevent_message, keyspace_message] {
            let message = PubSubMessage { namespace: namespace.to_owned(), channel, payload };
            if message.is_within_size_limits() {
                self.pubsub_broker.publish(message);
            }
        }
    }
}

impl ExpiryQueue {
    fn insert_key(&mut self, name: DatabaseAndKeyName, at_ms: u64) {
        self.remove_key(&name);
        if self.expiry_ms_by_key.len() < TRACKED_EXPIRIES_MAX
            && self.total_key_name_bytes + name.1.len() <= TRACKED_KEY_NAMES_TOTAL_BYTES_MAX
        {
            self.total_key_name_bytes += name.1.len();
            self.keys_by_expiry.insert((at_ms, name.clone()));
            self.expiry_ms_by_key.insert(name, at_ms);
        }
    }

    fn remove_key(&mut self, name: &DatabaseAndKeyName) {
        if let Some(at_ms) = self.expiry_ms_by_key.remove(name) {
            self.total_key_name_bytes -= name.1.len();
            self.keys_by_expiry.remove(&(at_ms, name.clone()));
        }
    }

    fn pop_expired_keys(&mut self, now_ms: u64) -> Vec<DatabaseAndKeyName> {
        let expired: Vec<DatabaseAndKeyName> = self
            .keys_by_expiry
            .iter()
            .take_while(|(at_ms, _)| *at_ms <= now_ms)
            .map(|(_, name)| name.clone())
            .collect();
        expired.iter().for_each(|name| self.remove_key(name));
        expired
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_key_expires_once_at_its_latest_expiry_time() {
        let name = |text: &'static str| (0, Bytes::from(text));
        let mut expiries = ExpiryQueue::default();
        for (text, at_ms) in [("a", 10), ("b", 20), ("a", 30), ("c", 5)] {
            expiries.insert_key(name(text), at_ms);
        }
        expiries.remove_key(&name("c"));
        assert_eq!(expiries.pop_expired_keys(19), []);
        assert_eq!(expiries.pop_expired_keys(30), [name("b"), name("a")]);
        assert_eq!(expiries.pop_expired_keys(99), []);
    }
}
