//! The read cache's bounded map. It evicts the oldest entry first, because that entry is usually the next to
//! expire.

use std::collections::{BTreeMap, HashMap};

use bytes::Bytes;
use tokio::time::Instant;

use super::{CacheKey, ChangeFeedSessionKey};
use crate::model::{Read, Session};

/// The approximate memory that an entry uses in addition to the session's content, in bytes.
const ENTRY_OVERHEAD_BYTES: usize = 512;

pub(super) struct CacheEntry {
    /// The hash of the session ID that the cached read was requested with.
    pub(super) session_id_hash: [u8; blake3::OUT_LEN],
    pub(super) read_result: Read,
    /// The causal token that was sent with the cached read's request. Empty if the request had none.
    pub(super) request_causal_token: Bytes,
    pub(super) expires_at: Instant,
}

type OriginalSessionIdHash = [u8; blake3::OUT_LEN];

pub(super) struct CacheEntries {
    entries_max: usize,
    bytes_max: usize,
    /// The cached sessions. A session has at most one entry, even if a rotation gave it several IDs. Each
    /// value is (insertion sequence number, size in bytes, entry).
    entries_by_session: HashMap<OriginalSessionIdHash, (u64, usize, CacheEntry)>,
    /// The cached sessions by insertion sequence number, so that the oldest can be evicted first.
    sessions_by_insertion_order: BTreeMap<u64, OriginalSessionIdHash>,
    /// The cached sessions by the key that identifies them in change feed events.
    sessions_by_change_feed_key: HashMap<ChangeFeedSessionKey, OriginalSessionIdHash>,
    next_insertion_sequence: u64,
    total_bytes: usize,
}

impl CacheEntries {
    pub(super) fn new(entries_max: usize, bytes_max: usize) -> Self {
        let entries_by_session = HashMap::new();
        let sessions_by_insertion_order = BTreeMap::new();
        let sessions_by_change_feed_key = HashMap::new();
        Self {
            entries_max,
            bytes_max,
            entries_by_session,
            sessions_by_insertion_order,
            sessions_by_change_feed_key,
            next_insertion_sequence: 0,
            total_bytes: 0,
        }
    }

    pub(super) fn get(&mut self, key: &CacheKey, token: &[u8], now: Instant) -> Option<Read> {
        let (_, _, entry) = self.entries_by_session.get(&key.original_session_id_hash)?;
        // Another ID of the same session may have been rotated away or forged, so only a node can accept it.
        if entry.session_id_hash != key.requested_session_id_hash {
            return None;
        }
        if entry.expires_at <= now {
            self.remove(&key.original_session_id_hash);
            return None;
        }
        // Causal tokens are opaque to the client, so the entry is known to cover only the tokens that its
        // read sent or returned.
        let covered = token.is_empty()
            || token == entry.request_causal_token
            || token == entry.read_result.token.as_bytes();
        covered.then(|| entry.read_result.clone())
    }

    pub(super) fn put(&mut self, session: OriginalSessionIdHash, entry: CacheEntry) {
        self.remove(&session);
        let bytes = ENTRY_OVERHEAD_BYTES
            + entry.request_causal_token.len()
            + content_size_bytes(&entry.read_result.session);
        if bytes > self.bytes_max {
            return;
        }
        self.sessions_by_insertion_order.insert(self.next_insertion_sequence, session);
        self.sessions_by_change_feed_key.insert(entry.read_result.session.feed_key, session);
        self.entries_by_session.insert(session, (self.next_insertion_sequence, bytes, entry));
        self.total_bytes += bytes;
        self.next_insertion_sequence += 1;
        while self.total_bytes > self.bytes_max || self.entries_by_session.len() > self.entries_max {
            let Some((_, oldest)) = self.sessions_by_insertion_order.first_key_value() else { return };
            let oldest = *oldest;
            self.remove(&oldest);
        }
    }

    pub(super) fn remove_by_change_feed_key(&mut self, feed_key: &ChangeFeedSessionKey) {
        if let Some(session) = self.sessions_by_change_feed_key.get(feed_key).copied() {
            self.remove(&session);
        }
    }

    /// Removes all sessions of a principal.
    pub(super) fn remove_by_principal(&mut self, principal: &str) {
        let has_principal = |(_, _, entry): &&(u64, usize, CacheEntry)| {
            entry.read_result.session.principal() == Some(principal)
        };
        let sessions: Vec<ChangeFeedSessionKey> = self
            .entries_by_session
            .values()
            .filter(has_principal)
            .map(|(_, _, entry)| entry.read_result.session.feed_key)
            .collect();
        sessions.iter().for_each(|feed_key| self.remove_by_change_feed_key(feed_key));
    }

    /// Removes a session's cache entry, if there is one. The cache key, `session`, does not change when the
    /// session ID is rotated.
    pub(super) fn remove(&mut self, session: &OriginalSessionIdHash) {
        if let Some((sequence, bytes, entry)) = self.entries_by_session.remove(session) {
            self.sessions_by_insertion_order.remove(&sequence);
            self.sessions_by_change_feed_key.remove(&entry.read_result.session.feed_key);
            self.total_bytes -= bytes;
        }
    }
}

fn content_size_bytes(session: &Session) -> usize {
    let attributes = session.attributes.iter().map(|(name, value)| name.len() + value.as_bytes().len());
    let counters = session.counters.keys().map(|name| name.len() + size_of::<i64>());
    let sets = session.sets.iter().map(|(name, set)| name.len() + set.iter().map(Bytes::len).sum::<usize>());
    let auth = session.auth.iter().map(|auth| {
        let texts = auth.methods.iter().chain(&auth.roles).map(String::len).sum::<usize>();
        auth.principal.len() + auth.csrf_secret.len() + texts
    });
    attributes.chain(counters).chain(sets).chain(auth).sum()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::model::CausalToken;
    use crate::runtime;

    fn cache_key(number: usize) -> CacheKey {
        CacheKey::new("shop", &number.to_string())
    }

    fn sample_entry(number: usize, content_bytes: usize) -> CacheEntry {
        let mut session = Session::default();
        session.attributes.insert("a".to_owned(), "x".repeat(content_bytes).into());
        let read_result = Read {
            session,
            token: CausalToken::from_bytes("came"),
            replica_id: 1,
            id_replaced: false,
            revocations_staleness_ms: BTreeMap::new(),
        };
        CacheEntry {
            session_id_hash: cache_key(number).requested_session_id_hash,
            read_result,
            request_causal_token: "shown".into(),
            expires_at: runtime::now() + Duration::from_secs(1),
        }
    }

    #[test]
    fn serves_entry_until_it_expires() {
        let mut entries = CacheEntries::new(10, 10_000);
        entries.put(cache_key(1).original_session_id_hash, sample_entry(1, 1));
        let now = runtime::now();
        assert!(entries.get(&cache_key(1), b"", now).is_some());
        assert!(entries.get(&cache_key(1), b"", now + Duration::from_secs(2)).is_none());
        assert!(entries.get(&cache_key(1), b"", now).is_none(), "the entry must be removed permanently");
        assert_eq!((entries.total_bytes, entries.sessions_by_insertion_order.len()), (0, 0));
    }

    #[test]
    fn serves_entry_only_for_causal_tokens_it_covers() {
        let mut entries = CacheEntries::new(10, 10_000);
        entries.put(cache_key(1).original_session_id_hash, sample_entry(1, 1));
        let served = |entries: &mut CacheEntries, token: &[u8]| {
            entries.get(&cache_key(1), token, runtime::now()).is_some()
        };
        assert!(served(&mut entries, b"came") && served(&mut entries, b"shown"));
        assert!(!served(&mut entries, b"newer"));
    }

    #[test]
    fn entry_is_served_by_exact_id_but_removed_by_any_id() {
        let first = CacheKey::new("shop", "1");
        let rotated = CacheKey::new("shop", "1~secret");
        let mut entries = CacheEntries::new(10, 10_000);
        let rotated_entry =
            CacheEntry { session_id_hash: rotated.requested_session_id_hash, ..sample_entry(1, 1) };
        entries.put(rotated.original_session_id_hash, rotated_entry);
        assert!(entries.get(&first, b"", runtime::now()).is_none());
        assert!(entries.get(&rotated, b"", runtime::now()).is_some());
        entries.remove(&first.original_session_id_hash);
        assert!(entries.get(&rotated, b"", runtime::now()).is_none());
    }

    #[test]
    fn evicts_oldest_entries_when_full() {
        let mut entries = CacheEntries::new(3, 1 << 20);
        (0..5).for_each(|number| {
            entries.put(cache_key(number).original_session_id_hash, sample_entry(number, 1))
        });
        let remaining: Vec<usize> =
            (0..5).filter(|number| entries.get(&cache_key(*number), b"", runtime::now()).is_some()).collect();
        assert_eq!(remaining, [2, 3, 4]);

        let mut entries = CacheEntries::new(100, 3 * (ENTRY_OVERHEAD_BYTES + 100));
        (0..5).for_each(|number| {
            entries.put(cache_key(number).original_session_id_hash, sample_entry(number, 80))
        });
        assert_eq!(entries.entries_by_session.len(), 3);
        entries.put(cache_key(9).original_session_id_hash, sample_entry(9, 5_000));
        assert_eq!(entries.entries_by_session.len(), 3, "an entry larger than the cache must not be stored");
    }

    #[test]
    fn replacing_entry_counts_its_size_once() {
        let mut entries = CacheEntries::new(10, 10_000);
        (0..50).for_each(|_| entries.put(cache_key(1).original_session_id_hash, sample_entry(1, 100)));
        assert_eq!(entries.entries_by_session.len(), 1);
        entries.remove(&cache_key(1).original_session_id_hash);
        assert_eq!((entries.total_bytes, entries.sessions_by_insertion_order.len()), (0, 0));
    }
}
