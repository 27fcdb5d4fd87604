//! The membership's part of a node's disk.

use std::sync::Arc;

use serde::Serialize;
use serde::de::DeserializeOwned;
use sojourn_base::env::Spawn;
use sojourn_storage::store::keys::{RaftKey, StoreKey, frame, unframe};
use sojourn_storage::store::{Batch, Store, StoreError, Tree};
use tokio::sync::watch;

/// Runs work on the store where it does not hold up other tasks. Clones are the same disk.
#[derive(Clone)]
pub struct Disk {
    store: Arc<dyn Store>,
    spawn: Arc<dyn Spawn>,
    failure: Arc<watch::Sender<Option<StoreError>>>,
}

impl Disk {
    /// Of a store, with `spawn` to run the work.
    #[must_use]
    pub fn new(store: Arc<dyn Store>, spawn: Arc<dyn Spawn>) -> Self {
        Self { store, spawn, failure: Arc::default() }
    }

    /// Completes once the disk has failed under any work, even a read, whoever asked for it. Corrupt values are no such
    /// failure.
    pub(super) async fn failed(&self) -> StoreError {
        let mut failure = self.failure.subscribe();
        loop {
            if let Some(error) = &*failure.borrow_and_update() {
                return error.clone();
            }
            // The sender lives as long as this disk.
            let _ = failure.changed().await;
        }
    }

    pub(super) async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce(&dyn Store) -> Result<T, StoreError> + Send + 'static,
    ) -> Result<T, StoreError> {
        let (store, failure) = (self.store.clone(), self.failure.clone());
        let work = move || {
            let worked = work(&*store);
            if let Some(error) = worked.as_ref().err().filter(|error| error.is_of_disk()) {
                failure.send_if_modified(|first| {
                    let is_first = first.is_none();
                    first.get_or_insert_with(|| error.clone());
                    is_first
                });
            }
            worked
        };
        let dropped = || StoreError::Io {
            doing: "accessing the membership state",
            detail: "the node is shutting down".to_owned(),
        };
        self.spawn.run_blocking(work).await.unwrap_or_else(|| Err(dropped()))
    }

    /// Reads a value of Raft's.
    pub(super) async fn read<T: DeserializeOwned + Send + 'static>(
        &self,
        key: RaftKey,
    ) -> Result<Option<T>, StoreError> {
        self.run(move |store| read(store, key)).await
    }

    /// Applies a batch and syncs.
    pub(super) async fn write(&self, batch: Batch) -> Result<(), StoreError> {
        let work = move |store: &dyn Store| {
            store.apply(batch)?;
            store.sync()
        };
        self.run(work).await
    }
}

/// Reads a value of Raft's.
pub(super) fn read<T: DeserializeOwned>(store: &dyn Store, key: RaftKey) -> Result<Option<T>, StoreError> {
    store.get(Tree::Raft, &key.encode())?.map(|value| from_value(&value)).transpose()
}

/// Adds a value of Raft's to a batch.
pub(super) fn put(batch: &mut Batch, key: RaftKey, value: &impl Serialize) -> Result<(), StoreError> {
    batch.put(Tree::Raft, key.encode(), frame(&encode(value)?));
    Ok(())
}

/// Takes a stored value apart.
pub(super) fn from_value<T: DeserializeOwned>(value: &[u8]) -> Result<T, StoreError> {
    decode(unframe("the membership state", value)?)
}

pub(super) fn encode(value: &impl Serialize) -> Result<Vec<u8>, StoreError> {
    serde_json::to_vec(value)
        .map_err(|error| StoreError::Io { doing: "encoding the membership state", detail: error.to_string() })
}

pub(super) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, StoreError> {
    serde_json::from_slice(bytes).map_err(|error| StoreError::Corrupt {
        place: "the membership state".to_owned(),
        detail: error.to_string(),
    })
}
