//! Finds the record of a Redis key in a cluster that has several index secrets. See `service::index_secrets`.

use std::sync::Arc;

use bytes::Bytes;
use sojourn_base::status::Failure;
use sojourn_model::session::Key;

use super::{RedisKeyService, name};
use crate::coordinator::{Deadline, RequestPriority};
use crate::service::index_secrets::sort_duplicates;

impl RedisKeyService {
    /// Unstable. Returns the keys under which the Redis key `name` may be stored, starting with [`Self::record_key`].
    #[doc(hidden)]
    #[must_use]
    pub fn possible_record_keys(&self, namespace: &str, name: &[u8]) -> Vec<Key> {
        self.hash_with_each_secret(namespace, &name::session_id_for_key_name(name))
    }

    /// Returns whether this node certainly has no record of the Redis key `name` except under `key`.
    pub(super) fn has_no_other_record(&self, namespace: &str, name: &[u8], key: Key) -> bool {
        let engine = &self.coordinator.engine;
        let mut others = self.possible_record_keys(namespace, name).into_iter().filter(|other| *other != key);
        others.all(|other| engine.try_inspect_record(other, |record| record.is_none()) == Some(true))
    }

    /// Reads the record of a session ID, which is empty if there is none. If it is a tombstone, also ends its duplicates.
    pub(super) async fn read_record_by_id(
        &self,
        namespace: &Arc<str>,
        id: &str,
        deadline: Deadline,
    ) -> Result<(Key, Bytes), Failure> {
        let mut records = Vec::new();
        for key in self.hash_with_each_secret(namespace, id) {
            let record = self.read_record(namespace, key, false, RequestPriority::Normal, deadline).await?;
            records.push((key, record));
        }
        if records.len() == 1 {
            return Ok(records.remove(0));
        }
        // A key without any record gets the current secret, which is first.
        sort_duplicates(&mut records, |key| *key, &self.coordinator.decode_limits);
        let (chosen, others) = records.split_first().ok_or_else(Failure::not_found)?;
        let duplicates: Vec<_> =
            others.iter().filter(|it| !it.1.is_empty()).map(|it| (it.0, &it.1)).collect();
        if !duplicates.is_empty() {
            Box::pin(self.coordinator.endings().end_duplicates(&chosen.1, duplicates.into_iter())).await;
        }
        Ok(chosen.clone())
    }

    fn hash_with_each_secret(&self, namespace: &str, id: &str) -> Vec<Key> {
        self.index_secrets.load().iter().map(|secret| Key::derive(secret, namespace, id)).collect()
    }
}
