//! Queues the keys of incomplete records and idle sessions, which replication must query on the other replicas.

use std::collections::VecDeque;
use std::sync::Arc;

use parking_lot::Mutex;
use sojourn_model::session::{Key, Partition};
use tokio::sync::Notify;

use super::Feeds;

/// The maximum number of keys in a queue of records to check with other replicas. The queued records are idle
/// sessions, or records that lack some writes.
///
/// Dropping a key from a full queue is safe. The next expiry scan or [`Feeds::list_incomplete_record_keys`]
/// finds it again.
const QUEUED_KEYS_MAX: usize = 16_384;

/// A queue that drops its oldest keys when it is full.
#[derive(Debug, Default)]
pub(in crate::engine) struct BoundedRecordKeyQueue {
    keys: Mutex<VecDeque<Key>>,
    new_key_notify: Notify,
}

impl BoundedRecordKeyQueue {
    pub(in crate::engine) fn push(&self, key: Key) {
        let mut keys = self.keys.lock();
        if keys.len() >= QUEUED_KEYS_MAX {
            keys.pop_front();
        }
        keys.push_back(key);
        drop(keys);
        self.new_key_notify.notify_one();
    }
}

/// A queue of the keys of records that this node must query other replicas about. Either the record is
/// missing some writes, or its session appears to have exceeded its idle timeout. Each key is delivered to
/// only one reader.
#[derive(Debug)]
pub struct RecordKeyReceiver {
    queue: Arc<BoundedRecordKeyQueue>,
}

impl Feeds {
    /// Subscribes to the keys of records that are incomplete, because this node has received only some of
    /// their writes. The subscriber should fetch the full records from peers.
    #[must_use]
    pub fn subscribe_incomplete_record_keys(&self) -> RecordKeyReceiver {
        RecordKeyReceiver::new(Arc::clone(&self.shared.incomplete_record_fetch_queue))
    }

    /// Returns the keys of up to `items_max` records in `partition` whose full state this node still has to
    /// fetch from a peer.
    #[must_use]
    pub fn list_incomplete_record_keys(&self, partition: Partition, items_max: usize) -> Vec<Key> {
        self.shared.partition_cell(partition).map_or_else(Vec::new, |cell| {
            cell.state.lock().incomplete_record_keys().iter().take(items_max).copied().collect()
        })
    }
}

impl RecordKeyReceiver {
    pub(in crate::engine) fn new(queue: Arc<BoundedRecordKeyQueue>) -> Self {
        Self { queue }
    }

    /// Returns all keys queued since the previous call, waiting until there is at least one. A key may appear
    /// more than once.
    pub async fn next_record_keys(&mut self) -> Vec<Key> {
        loop {
            let keys: Vec<Key> = self.queue.keys.lock().drain(..).collect();
            if !keys.is_empty() {
                return keys;
            }
            // `notify_one` stores a permit, so a key that was pushed after the drain is not missed.
            self.queue.new_key_notify.notified().await;
        }
    }
}
