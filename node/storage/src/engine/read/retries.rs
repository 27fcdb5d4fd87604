//! Reports what retry detection between nodes needs to know about this node's writes.

use sojourn_model::session::{Dot, Key, Partition};

use crate::engine::Engine;
use crate::engine::partition::idempotency::IdempotencyCache;

impl Engine {
    /// Returns the hash that identifies a request. Nodes exchange it, so it must not change between releases.
    #[doc(hidden)]
    #[must_use]
    pub fn hash_request(key: &Key, idempotency_key: &[u8]) -> u128 {
        IdempotencyCache::hash_request(key, idempotency_key)
    }

    /// Returns `Some` if this node has recently executed the request. It contains the write's dot, unless the
    /// request changed nothing.
    #[doc(hidden)]
    #[must_use]
    pub fn find_executed_request(&self, partition: Partition, request_hash: u128) -> Option<Option<Dot>> {
        let now_ms = self.shared.env.clock.wall_ms();
        let mut state = self.shared.partition_cell(partition)?.state.lock();
        state.idempotency_cache.find_outcome(request_hash, now_ms).map(|outcome| outcome.dot)
    }
}
