//! Lets the script caches of a region's nodes act as one. A node fetches the scripts that it lacks from its neighbors.

use std::sync::Arc;

use bytes::Bytes;
use futures::future::join_all;
use sojourn_replication::{GRPC_MESSAGE_TARGET_BYTES, PartitionOwner};

use super::RedisKeyService;
use super::owner_messages::{PartitionOwnerOperation, PartitionOwnerRequest, PartitionOwnerResponse};
use crate::coordinator::Deadline;

const HASHES_PER_REQUEST_MAX: usize = 4_096;

/// The front end's script cache.
pub trait ScriptStore: Send + Sync {
    /// Returns the script with this hexadecimal SHA-1 hash, in either case.
    fn get(&self, hash: &[u8]) -> Option<Bytes>;
    /// Caches a script and returns its hash.
    fn insert(&self, text: &Bytes) -> String;
    /// Removes all scripts.
    fn clear(&self);
}

impl RedisKeyService {
    /// Unstable. Shares a cache with the region's other nodes. Only the first call has an effect.
    #[doc(hidden)]
    pub fn share_scripts(&self, store: Arc<dyn ScriptStore>) {
        self.scripts.get_or_init(|| store);
    }

    /// Unstable. Caches those of the scripts that only a neighbor has.
    #[doc(hidden)]
    pub async fn fetch_missing_scripts(&self, hashes: &[&[u8]]) {
        const HASH_LEN: usize = 40;
        let Some(store) = self.scripts.get() else { return };
        let deadline = self.default_deadline();
        for hashes in hashes.chunks(HASHES_PER_REQUEST_MAX) {
            let missing = hashes.iter().filter(|hash| hash.len() == HASH_LEN && store.get(hash).is_none());
            let mut missing: Vec<Bytes> = missing.map(|hash| Bytes::copy_from_slice(hash)).collect();
            // A response may be too small for all scripts, so continue while some arrive.
            let mut requested_count = usize::MAX;
            while (1..requested_count).contains(&missing.len()) {
                requested_count = missing.len();
                let operation = PartitionOwnerOperation::FetchScripts(missing.clone());
                for text in Box::pin(self.send_to_neighbors(operation, deadline)).await {
                    // Copy the script, so that the cache does not keep the whole message in memory.
                    let found = store.insert(&Bytes::copy_from_slice(&text));
                    missing.retain(|hash| !hash.eq_ignore_ascii_case(found.as_bytes()));
                }
            }
        }
    }

    /// Unstable. Empties the caches of the region's in-sync nodes.
    #[doc(hidden)]
    pub async fn flush_scripts(&self) {
        self.flush_local_scripts();
        self.send_to_neighbors(PartitionOwnerOperation::FlushScripts, self.default_deadline()).await;
    }

    pub(super) fn flush_local_scripts(&self) {
        if let Some(store) = self.scripts.get() {
            store.clear();
        }
    }

    pub(super) fn find_local_scripts(&self, hashes: &[Bytes]) -> Vec<Bytes> {
        let mut bytes = 0;
        let fits = |text: &Bytes| {
            let has_space = bytes < GRPC_MESSAGE_TARGET_BYTES;
            bytes += text.len();
            has_space
        };
        hashes.iter().filter_map(|hash| self.scripts.get()?.get(hash)).take_while(fits).collect()
    }

    /// Returns the records of all responses. A neighbor that fails has none, because clients must expect `NOSCRIPT`
    /// after a failover in Redis too.
    async fn send_to_neighbors(&self, operation: PartitionOwnerOperation, deadline: Deadline) -> Vec<Bytes> {
        let request = PartitionOwnerRequest { namespace: Arc::default(), record_keys: Vec::new(), operation };
        let send = |node| self.send_to_partition_owner(PartitionOwner::Peer(node), request.clone(), deadline);
        let records = |response| match response {
            Ok(PartitionOwnerResponse::Records(records)) => records,
            _ => Vec::new(),
        };
        join_all(self.in_sync_neighbors().into_iter().map(send)).await.into_iter().flat_map(records).collect()
    }
}
