//! Tells clients that listen when a key was deleted or has expired, as Redis does with `notify-keyspace-events`.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;

use super::key::Key;
use crate::redis::channels::{Channels, EXPIRED};

/// Keys whose end is waited for. Of further ones nobody is told that they have expired.
const KEYS_MAX: usize = 200_000;

/// See the module.
pub(super) struct Events {
    channels: Arc<Channels>,
    expiries: Mutex<Expiries>,
}

/// PURE. When the keys end that this node has seen.
#[derive(Default)]
struct Expiries {
    keys: HashMap<[u8; 16], (u64, Key)>,
    order: BTreeSet<(u64, [u8; 16])>,
}

impl Events {
    pub(super) fn new(channels: Arc<Channels>) -> Self {
        Self { channels, expiries: Mutex::default() }
    }

    /// Whether any client listens, at any node.
    pub(super) fn are_heard(&self) -> bool {
        !self.channels.are_silent()
    }

    /// A key was deleted.
    pub(super) fn deleted(&self, key: &Key) {
        if self.are_heard() {
            self.expiries.lock().remove(&key.digest);
            self.tell(key, "del");
        }
    }

    /// A key will end at this time if nobody uses it.
    pub(super) fn will_expire(&self, key: &Key, at_ms: u64) {
        if self.are_heard() {
            self.expiries.lock().add(key, at_ms);
        }
    }

    /// A key that was to end is gone.
    pub(super) fn expired(&self, key: &Key) {
        self.tell(key, EXPIRED);
    }

    /// Keys that should have ended by now.
    pub(super) fn due(&self, now_ms: u64) -> Vec<Key> {
        self.expiries.lock().due(now_ms)
    }

    fn tell(&self, key: &Key, event: &'static str) {
        let event_name = Bytes::from_static(event.as_bytes());
        self.channels.publish(&format!("__keyevent@{}__:{event}", key.database).into(), &key.name);
        let of_key = [format!("__keyspace@{}__:", key.database).as_bytes(), &key.name].concat();
        self.channels.publish(&of_key.into(), &event_name);
    }
}

impl Expiries {
    fn add(&mut self, key: &Key, at_ms: u64) {
        self.remove(&key.digest);
        if self.keys.len() < KEYS_MAX {
            self.order.insert((at_ms, key.digest));
            self.keys.insert(key.digest, (at_ms, key.clone()));
        }
    }

    fn remove(&mut self, digest: &[u8; 16]) -> Option<Key> {
        let (at_ms, key) = self.keys.remove(digest)?;
        self.order.remove(&(at_ms, *digest));
        Some(key)
    }

    fn due(&mut self, now_ms: u64) -> Vec<Key> {
        let ended: Vec<_> = self.order.range(..=(now_ms, [0xff; 16])).map(|(_, digest)| *digest).collect();
        ended.iter().filter_map(|digest| self.remove(digest)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(name: &'static str) -> Key {
        Key::named(0, name.as_bytes())
    }

    #[test]
    fn each_key_is_due_once_at_its_last_time() {
        let mut expiries = Expiries::default();
        for (name, at_ms) in [("a", 10), ("b", 20), ("a", 30), ("c", 5)] {
            expiries.add(&key(name), at_ms);
        }
        expiries.remove(&key("c").digest);
        let mut due = |now_ms| expiries.due(now_ms).iter().map(|key| key.name.clone()).collect::<Vec<_>>();
        assert_eq!(due(19), Vec::<Bytes>::new());
        assert_eq!(due(30), ["b", "a"]);
        assert_eq!(due(u64::MAX), Vec::<Bytes>::new());
        assert!(expiries.order.is_empty() && expiries.keys.is_empty());
    }
}
