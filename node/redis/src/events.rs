//! Keyspace notifications: notifies subscribers when a key is deleted or expires, as Redis does with
//! `notify-keyspace-events`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use sojourn_service::access::Role;
use sojourn_service::service::keys::KeyAccess;

use super::channels::{EXPIRED_EVENT, Message, PubSubBroker};
use super::client::{ClientContext, WatchedVersions};
use super::keyspace::Transaction;

/// The maximum number of keys that this node tracks in order to send their `expired` notifications.
/// Additional keys still expire, but without a notification.
const TRACKED_KEYS_MAX: usize = 200_000;
/// The maximum total size of the key names that this node stores in order to send `expired` notifications, in
/// bytes.
const TRACKED_NAME_BYTES_MAX: usize = 32 << 20;
/// The delay before a key's expiry is checked again after a failed read, in milliseconds.
const RETRY_DELAY_MS: u64 = 1_000;

/// A database number and a key name.
type QualifiedKeyName = (u32, Bytes);

/// Publishes the `del` and `expired` keyspace notifications.
pub(super) struct KeyEventNotifier {
    channels: Arc<PubSubBroker>,
    expiries: Mutex<ExpiryQueue>,
}

/// The expiry times of the keys whose TTL was set through this node, in milliseconds since the Unix epoch.
#[derive(Default)]
struct ExpiryQueue {
    expiry_ms_by_key: BTreeMap<QualifiedKeyName, u64>,
    keys_by_expiry: BTreeSet<(u64, QualifiedKeyName)>,
    name_bytes: usize,
}

impl KeyEventNotifier {
    pub(super) fn new(channels: Arc<PubSubBroker>) -> Self {
        Self { channels, expiries: Mutex::default() }
    }

    /// Returns whether any node of the cluster is known to have a pub/sub subscriber.
    pub(super) fn has_subscribers(&self) -> bool {
        !self.channels.has_no_subscribers()
    }

    pub(super) fn emit_deleted(&self, client: &ClientContext, name: &Bytes) {
        self.expiries.lock().remove(&(client.database, name.clone()));
        self.emit(client, name, "del");
    }

    pub(super) fn track_expiry(&self, database: u32, name: Bytes, at_ms: u64) {
        self.expiries.lock().add((database, name), at_ms);
    }

    /// Emits an `expired` notification for each key in the expiry queue whose expiry time has passed. Reads
    /// each key first, because another node may have extended its TTL.
    pub(super) async fn emit_expired(&self, internal_client: &ClientContext) {
        let now_ms = internal_client.shared.env.clock.wall_ms();
        let candidates = self.expiries.lock().pop_expired(now_ms);
        for (database, name) in candidates {
            let client = internal_client.in_database(database);
            let read = |keys: &mut Transaction<'_>| {
                let key = keys.key(&name);
                Ok(key.exists().then(|| key.effective_expiry_ms()))
            };
            let access = KeyAccess { may_write: false, needs_lookup: false, needs_locks: false };
            let Ok(permit) = client.request_permit("PTTL", Role::Read) else { continue };
            // The closure returns `None` if the key is gone, and `Some(None)` if it no longer has a TTL. A
            // key with an extended TTL is tracked again.
            match client
                .run_transaction(&permit, [name.clone()], (access, None), &WatchedVersions::new(), read)
                .await
            {
                Ok(Some(None)) => self.emit(&client, &name, EXPIRED_EVENT),
                Ok(Some(Some(None))) => {}
                Ok(Some(Some(Some(at_ms)))) => self.track_expiry(database, name, at_ms),
                Ok(None) | Err(_) => self.track_expiry(database, name, now_ms + RETRY_DELAY_MS),
            }
        }
    }

    fn emit(&self, client: &ClientContext, name: &Bytes, event: &'static str) {
        let database = client.database;
        let keyevent_message = (format!("__keyevent@{database}__:{event}").into(), name.clone());
        let keyspace_message =
            ([format!("__keyspace@{database}__:").as_bytes(), name].concat().into(), event.into());
        for (channel, payload) in [keyevent_message, keyspace_message] {
            let message = Message { namespace: client.namespace().to_owned(), channel, payload };
            if message.is_within_limits() {
                self.channels.publish(message);
            }
        }
    }
}

impl ExpiryQueue {
    fn add(&mut self, name: QualifiedKeyName, at_ms: u64) {
        self.remove(&name);
        if self.expiry_ms_by_key.len() < TRACKED_KEYS_MAX
            && self.name_bytes + name.1.len() <= TRACKED_NAME_BYTES_MAX
        {
            self.name_bytes += name.1.len();
            self.keys_by_expiry.insert((at_ms, name.clone()));
            self.expiry_ms_by_key.insert(name, at_ms);
        }
    }

    fn remove(&mut self, name: &QualifiedKeyName) {
        if let Some(at_ms) = self.expiry_ms_by_key.remove(name) {
            self.name_bytes -= name.1.len();
            self.keys_by_expiry.remove(&(at_ms, name.clone()));
        }
    }

    fn pop_expired(&mut self, now_ms: u64) -> Vec<QualifiedKeyName> {
        let expired: Vec<QualifiedKeyName> = self
            .keys_by_expiry
            .iter()
            .take_while(|(at_ms, _)| *at_ms <= now_ms)
            .map(|(_, name)| name.clone())
            .collect();
        expired.iter().for_each(|name| self.remove(name));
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
            expiries.add(name(text), at_ms);
        }
        expiries.remove(&name("c"));
        assert_eq!(expiries.pop_expired(19), []);
        assert_eq!(expiries.pop_expired(30), [name("b"), name("a")]);
        assert_eq!(expiries.pop_expired(99), []);
    }
}
