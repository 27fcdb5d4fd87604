//! Keys of records about which replication must ask the other replicas.

use std::collections::VecDeque;
use std::sync::Arc;

use parking_lot::Mutex;
use sojourn_model::session::{Key, Partition};
use tokio::sync::Notify;

use crate::engine::Engine;

/// Keys kept for the reader. Older ones are dropped and found again: partial records by
/// [`Engine::partials`], idle sessions by the next sweep.
const KEYS_MAX: usize = 16_384;

/// A queue that drops its oldest keys when it is full.
#[derive(Debug, Default)]
pub(in crate::engine) struct KeyQueue {
    keys: Mutex<VecDeque<Key>>,
    grown: Notify,
}

impl KeyQueue {
    pub(in crate::engine) fn push(&self, key: Key) {
        let mut keys = self.keys.lock();
        if keys.len() >= KEYS_MAX {
            keys.pop_front();
        }
        keys.push_back(key);
        drop(keys);
        self.grown.notify_one();
    }
}

/// Follows keys of records to ask about. Each key goes to one reader only.
#[derive(Debug)]
pub struct KeyFeed {
    queue: Arc<KeyQueue>,
}

impl Engine {
    /// Follows the keys of records that become partial from now on.
    #[must_use]
    pub fn partial_keys(&self) -> KeyFeed {
        KeyFeed::new(Arc::clone(&self.shared.partial_keys))
    }

    /// The records of a partition that are partial now, at most `items_max`.
    #[must_use]
    pub fn partials(&self, partition: Partition, items_max: usize) -> Vec<Key> {
        self.shared.cell(partition).map_or_else(Vec::new, |cell| {
            cell.state.lock().partial().iter().take(items_max).copied().collect()
        })
    }
}

impl KeyFeed {
    pub(in crate::engine) fn new(queue: Arc<KeyQueue>) -> Self {
        Self { queue }
    }

    /// All keys since the last call, maybe with repetitions; waits while there is none.
    pub async fn next(&mut self) -> Vec<Key> {
        loop {
            let keys: Vec<Key> = self.queue.keys.lock().drain(..).collect();
            if !keys.is_empty() {
                return keys;
            }
            self.queue.grown.notified().await;
        }
    }
}
