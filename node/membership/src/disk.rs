//! Asynchronous access to the membership data in the node's store.

use std::sync::Arc;

use serde::Serialize;
use serde::de::DeserializeOwned;
use sojourn_base::env::Spawn;
use sojourn_storage::store::keys::{RaftKey, StoreKey, prepend_version_byte, strip_version_byte};
use sojourn_storage::store::{Batch, Store, StoreError, Tree};
use tokio::sync::watch;

/// A handle for asynchronous access to the membership data in the node's key-value store. Clones share the
/// same store, and all of them see the first disk error.
#[derive(Clone)]
pub struct MembershipStore {
    store: Arc<dyn Store>,
    spawner: Arc<dyn Spawn>,
    first_disk_error: Arc<watch::Sender<Option<StoreError>>>,
}

impl MembershipStore {
    /// Creates a handle that uses `spawner` to run blocking operations on `store`.
    #[must_use]
    pub fn new(store: Arc<dyn Store>, spawner: Arc<dyn Spawn>) -> Self {
        Self { store, spawner, first_disk_error: Arc::default() }
    }

    /// Waits until a read or write through this handle or one of its clones fails with a disk error, and
    /// returns that error. A corrupt value does not count as a disk error.
    pub(super) async fn wait_for_failure(&self) -> StoreError {
        let mut failure = self.first_disk_error.subscribe();
        loop {
            if let Some(error) = &*failure.borrow_and_update() {
                return error.clone();
            }
            // This cannot fail, because `self` owns the sender.
            let _ = failure.changed().await;
        }
    }

    /// Runs the blocking function `work` on the store without stalling other tasks. If it fails with a disk
    /// error, wakes the callers of `wait_for_failure`.
    pub(super) async fn run_on_store<T: Send + 'static>(
        &self,
        work: impl FnOnce(&dyn Store) -> Result<T, StoreError> + Send + 'static,
    ) -> Result<T, StoreError> {
        let store = self.store.clone();
        let failure = self.first_disk_error.clone();
        let work = move || {
            let outcome = work(&*store);
            if let Some(error) = outcome.as_ref().err().filter(|error| error.is_disk_failure()) {
                failure.send_if_modified(|first| {
                    let is_first = first.is_none();
                    first.get_or_insert_with(|| error.clone());
                    is_first
                });
            }
            outcome
        };
        let shutdown_error = || StoreError::Io {
            doing: "accessing the membership state",
            detail: "the node is shutting down".to_owned(),
        };
        self.spawner.run_blocking(work).await.unwrap_or_else(|| Err(shutdown_error()))
    }

    /// Reads and decodes one value of the persistent Raft state, such as the vote. Returns `None` if `key` is
    /// not stored.
    pub(super) async fn read_raft_value<T: DeserializeOwned + Send + 'static>(
        &self,
        key: RaftKey,
    ) -> Result<Option<T>, StoreError> {
        self.run_on_store(move |store| read_raft_value_blocking(store, key)).await
    }

    /// Applies a batch of writes to the store, and syncs them to disk.
    pub(super) async fn write_and_sync(&self, batch: Batch) -> Result<(), StoreError> {
        let work = move |store: &dyn Store| {
            store.apply(batch)?;
            store.sync()
        };
        self.run_on_store(work).await
    }
}

/// Reads and decodes one value of the persistent Raft state, such as the vote. This function blocks the
/// calling thread.
pub(super) fn read_raft_value_blocking<T: DeserializeOwned>(
    store: &dyn Store,
    key: RaftKey,
) -> Result<Option<T>, StoreError> {
    store.get(Tree::Raft, &key.encode())?.map(|value| decode_stored_value(&value)).transpose()
}

/// Encodes one value of the persistent Raft state, and adds a write of that value to `batch`.
pub(super) fn put_raft_value(
    batch: &mut Batch,
    key: RaftKey,
    value: &impl Serialize,
) -> Result<(), StoreError> {
    batch.put(Tree::Raft, key.encode(), prepend_version_byte(&encode_json(value)?));
    Ok(())
}

/// Checks and strips the format version byte of a value that was read from disk, and decodes the JSON that
/// follows it.
pub(super) fn decode_stored_value<T: DeserializeOwned>(value: &[u8]) -> Result<T, StoreError> {
    decode_json(strip_version_byte("the membership state", value)?)
}

pub(super) fn encode_json(value: &impl Serialize) -> Result<Vec<u8>, StoreError> {
    serde_json::to_vec(value)
        .map_err(|error| StoreError::Io { doing: "encoding the membership state", detail: error.to_string() })
}

pub(super) fn decode_json<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, StoreError> {
    serde_json::from_slice(bytes).map_err(|error| StoreError::Corrupt {
        place: "the membership state".to_owned(),
        detail: error.to_string(),
    })
}
