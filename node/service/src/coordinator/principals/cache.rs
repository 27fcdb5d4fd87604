//! Caches the decoded form of a record until the record changes.

use std::collections::HashMap;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use sojourn_model::session::Key;

/// The maximum number of cached records. A full cache is cleared completely.
const CACHED_RECORDS_MAX: usize = 4_096;

/// A cache of values that were decoded from records.
pub(super) struct DecodedRecordCache<T>(Mutex<HashMap<Key, (Bytes, Arc<T>)>>);

impl<T> Default for DecodedRecordCache<T> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<T> DecodedRecordCache<T> {
    /// Returns the decoded form of the encoded record `state`. On a cache miss, calls `decode` and caches its
    /// result.
    ///
    /// A cache hit requires that `state` has the same memory address and length as the cached record. This is
    /// safe because the cache keeps those bytes alive, so no other record can reuse their memory.
    pub(super) fn get_or_decode<E>(
        &self,
        key: Key,
        state: &Bytes,
        decode: impl FnOnce() -> Result<T, E>,
    ) -> Result<Arc<T>, E> {
        let is_same = |cached_state: &Bytes| {
            cached_state.as_ptr() == state.as_ptr() && cached_state.len() == state.len()
        };
        if let Some((_, value)) = self.0.lock().get(&key).filter(|(cached_state, _)| is_same(cached_state)) {
            return Ok(value.clone());
        }
        let value = Arc::new(decode()?);
        let mut entries = self.0.lock();
        if entries.len() >= CACHED_RECORDS_MAX {
            entries.clear();
        }
        entries.insert(key, (state.clone(), value.clone()));
        Ok(value)
    }

    pub(super) fn remove(&self, key: Key) {
        self.0.lock().remove(&key);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn decodes_record_once_until_it_changes() {
        let cache = DecodedRecordCache::default();
        let key = Key([1; 16]);
        let read = |state: &Bytes, value: u8| {
            cache.get_or_decode(key, state, || Ok::<_, ()>(value)).map(|cached| *cached)
        };
        let one = Bytes::from(vec![1, 2]);
        let other = Bytes::from(vec![1, 2]);
        assert_eq!((read(&one, 1), read(&one.clone(), 2), read(&other, 3)), (Ok(1), Ok(1), Ok(3)));
        assert_eq!(cache.get_or_decode(key, &one, || Err::<u8, _>("malformed")), Err("malformed"));
    }

    #[test]
    fn cache_size_is_bounded() {
        let cache = DecodedRecordCache::default();
        for number in 0..2 * CACHED_RECORDS_MAX as u64 {
            let mut key = Key([0; 16]);
            key.0[..8].copy_from_slice(&number.to_be_bytes());
            cache.get_or_decode(key, &Bytes::from(vec![0; 8]), || Ok::<_, ()>(number)).unwrap();
            assert!(cache.0.lock().len() <= CACHED_RECORDS_MAX);
        }
    }
}
