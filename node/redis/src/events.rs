//! Keyspace notifications: notifies subscribers when a key is deleted or expires, as Redis does with
//! `notify-keyspace-events`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use sojourn_service::access::Role;
use sojourn_service::service::keys::KeyAccess;

use super::channels::{Channels, EXPIRED, Message};
use super::client::{Client, Watched};
use super::keyspace::Transaction;

/// The maximum number of keys whose expiry is tracked. Additional keys expire without an event.
const KEYS_MAX: usize = 200_000;
/// The maximum total size of the tracked keys' names, in bytes.
const NAME_BYTES_MAX: usize = 32 << 20;
/// The delay before a key's expiry is checked again after a failed read, in milliseconds.
const RETRY_MS: u64 = 1_000;

/// A database number and a key name.
type Name = (u32, Bytes);

/// Publishes the `del` and `expired` keyspace notifications.
pub(super) struct Events {
    channels: Arc<Channels>,
    expiries: Mutex<Expiries>,
}

/// The expiry times of the keys whose TTL was set through this node, in milliseconds since the Unix epoch.
#[derive(Default)]
struct Expiries {
    keys: BTreeMap<Name, u64>,
    order: BTreeSet<(u64, Name)>,
    name_bytes: usize,
}

impl Events {
    pub(super) fn new(channels: Arc<Channels>) -> Self {
        Self { channels, expiries: Mutex::default() }
    }

    /// Returns whether any node has a pub/sub subscriber.
    pub(super) fn are_heard(&self) -> bool {
        !self.channels.are_silent()
    }

    pub(super) fn deleted(&self, client: &Client, name: &Bytes) {
        self.expiries.lock().remove(&(client.database, name.clone()));
        self.emit(client, name, "del");
    }

    pub(super) fn will_expire(&self, database: u32, name: Bytes, at_ms: u64) {
        self.expiries.lock().add((database, name), at_ms);
    }

    /// Emits an `expired` event for each tracked key that has expired. Reads each key first, because another
    /// node may have extended its TTL.
    pub(super) async fn emit_expired(&self, internal: &Client) {
        let now_ms = internal.shared.env.clock.wall_ms();
        let due = self.expiries.lock().due(now_ms);
        for (database, name) in due {
            let client = internal.in_database(database);
            let read = |keys: &mut Transaction<'_>| {
                let key = keys.key(&name);
                Ok(key.exists().then(|| key.ends_at_ms()))
            };
            let access = KeyAccess { writes: false, looks_up: false, locks_first: false };
            let Ok(permit) = client.permit("PTTL", Role::Read) else { continue };
            // The closure returns `None` if the key is gone, and `Some(None)` if it no longer has a TTL. A
            // key with an extended TTL is tracked again.
            match client.transact(&permit, [name.clone()], (access, None), &Watched::new(), read).await {
                Ok(Some(None)) => self.emit(&client, &name, EXPIRED),
                Ok(Some(Some(None))) => {}
                Ok(Some(Some(Some(at_ms)))) => self.will_expire(database, name, at_ms),
                Ok(None) | Err(_) => self.will_expire(database, name, now_ms + RETRY_MS),
            }
        }
    }

    fn emit(&self, client: &Client, name: &Bytes, event: &'static str) {
        let database = client.database;
        let of_event = (format!("__keyevent@{database}__:{event}").into(), name.clone());
        let of_key = ([format!("__keyspace@{database}__:").as_bytes(), name].concat().into(), event.into());
        for (channel, payload) in [of_event, of_key] {
            let message = Message { namespace: client.namespace().to_owned(), channel, payload };
            if message.is_within_limits() {
                self.channels.publish(message);
            }
        }
    }
}

impl Expiries {
    fn add(&mut self, name: Name, at_ms: u64) {
        self.remove(&name);
        if self.keys.len() < KEYS_MAX && self.name_bytes + name.1.len() <= NAME_BYTES_MAX {
            self.name_bytes += name.1.len();
            self.order.insert((at_ms, name.clone()));
            self.keys.insert(name, at_ms);
        }
    }

    fn remove(&mut self, name: &Name) {
        if let Some(at_ms) = self.keys.remove(name) {
            self.name_bytes -= name.1.len();
            self.order.remove(&(at_ms, name.clone()));
        }
    }

    fn due(&mut self, now_ms: u64) -> Vec<Name> {
        let due: Vec<Name> = self
            .order
            .iter()
            .take_while(|(at_ms, _)| *at_ms <= now_ms)
            .map(|(_, name)| name.clone())
            .collect();
        due.iter().for_each(|name| self.remove(name));
        due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_key_is_due_once_at_its_last_time() {
        let name = |text: &'static str| (0, Bytes::from(text));
        let mut expiries = Expiries::default();
        for (text, at_ms) in [("a", 10), ("b", 20), ("a", 30), ("c", 5)] {
            expiries.add(name(text), at_ms);
        }
        expiries.remove(&name("c"));
        assert_eq!(expiries.due(19), []);
        assert_eq!(expiries.due(30), [name("b"), name("a")]);
        assert_eq!(expiries.due(99), []);
    }
}
