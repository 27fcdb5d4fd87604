//! Keyspace notifications: notifies subscribers when a key is deleted or expires, as Redis does with
//! `notify-keyspace-events`.
//!
//! An `expired` event needs the key's name, which is not stored. So the node that sets a TTL keeps the name in
//! memory, and one neighbor, its *standby*, keeps a copy.
//!
//! | module | responsibility |
//! |---|---|
//! | `ended_sessions` | Reports Sojourn's own logouts to Spring. |
//! | `expiry_queue` | The keys that this node tracks. |
//! | `expired_keys` | Checks the keys that are due, and emits their events. |
//! | `queue_copies` | The copies that this node keeps as a standby. |
//! | `standby` | The state of both ends of a copy. |
//! | `queue_exchange` | Sends this node's queue to its standby, and takes over the queues of silent neighbors. |

mod ended_sessions;
mod expired_keys;
mod expiry_queue;
mod queue_copies;
mod queue_exchange;
mod standby;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use sojourn_base::env::Clock;

pub(super) use self::ended_sessions::report_ended_sessions;
use self::expiry_queue::ExpiryQueue;
use self::standby::{OutgoingCopy, Standby};
use super::channels::{PubSubBroker, PubSubMessage};

/// A database number and a key name.
type DatabaseAndKeyName = (u32, Bytes);

/// Publishes the `del` and `expired` keyspace notifications.
pub(super) struct KeyEventNotifier {
    pubsub_broker: Arc<PubSubBroker>,
    expiry_queue: Mutex<ExpiryQueue>,
    outgoing_copy: tokio::sync::Mutex<Option<OutgoingCopy>>,
    pub(super) standby: Arc<Standby>,
}

impl KeyEventNotifier {
    pub(super) fn new(pubsub_broker: Arc<PubSubBroker>, clock: Arc<dyn Clock>) -> Self {
        Self {
            pubsub_broker,
            expiry_queue: Mutex::default(),
            outgoing_copy: tokio::sync::Mutex::default(),
            standby: Arc::new(Standby::new(clock)),
        }
    }

    /// Returns whether any node of the cluster is known to have a pub/sub subscriber.
    pub(super) fn has_subscribers(&self) -> bool {
        !self.pubsub_broker.has_no_subscribers()
    }

    pub(super) fn emit_del_event(&self, namespace: &str, database: u32, name: &Bytes) {
        self.expiry_queue.lock().untrack(&(database, name.clone()));
        self.publish_key_event(namespace, database, name, "del");
    }

    pub(super) fn track_expiry(&self, database: u32, name: Bytes, at_ms: u64) {
        self.expiry_queue.lock().track((database, name), at_ms);
    }

    fn publish_key_event(&self, namespace: &str, database: u32, name: &Bytes, event: &'static str) {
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
