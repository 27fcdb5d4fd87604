//! The optional client-side read cache, which trades bounded staleness for lower read latency.

mod config;
mod entries;
mod follow;
mod key;
mod told;

pub use config::ReadCacheConfig;
pub use follow::CacheFollow;

use std::fmt;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::clock::NodesClock;
use crate::model::Read;
use crate::runtime;
use entries::{Entries, Entry};
pub(crate) use key::Key;
use told::Told;

/// The session key that identifies a session in the change feed.
type FeedKey = [u8; 16];

/// The number of write counters. Sessions are hashed to these stripes to detect a write that overlaps a read.
const STRIPES: usize = 256;

/// Caches one client's session reads until they expire or are invalidated.
pub(crate) struct ReadCache {
    config: ReadCacheConfig,
    kept: Mutex<Kept>,
}

struct Kept {
    entries: Entries,
    /// One counter per [`Key::stripe`], incremented when this client starts or finishes a write.
    writes: [u64; STRIPES],
    /// The sessions that the change feed invalidated most recently.
    told: Told,
}

/// The cache's state at the start of a read, used to decide whether the read's result may be cached.
pub(crate) struct Ticket {
    key: Key,
    sent: Instant,
    /// The stripe's write counter at the start of the read. If the counter has changed since, the result may
    /// be stale.
    writes: u64,
    /// The total number of change feed invalidations at the start of the read.
    told: u64,
}

impl ReadCache {
    pub(crate) fn new(config: ReadCacheConfig) -> Self {
        let entries = Entries::new(config.entries_max, config.bytes_max);
        Self { config, kept: Mutex::new(Kept { entries, writes: [0; STRIPES], told: Told::default() }) }
    }

    /// Returns the cached read, if it has not expired and is known to cover the causal token.
    pub(crate) fn get(&self, key: &Key, token: &[u8]) -> Option<Read> {
        self.kept.lock().entries.get(key, token, runtime::now())
    }

    /// Records the start of a read. Call this before sending the request, because the entry's age counts from
    /// here.
    pub(crate) fn begin(&self, key: Key) -> Ticket {
        let (writes, told) = {
            let kept = self.kept.lock();
            (kept.writes[key.stripe()], kept.told.count())
        };
        Ticket { key, sent: runtime::now(), writes, told }
    }

    /// Caches the result of a read, unless a write or an invalidation overlapped the read. The entry lasts
    /// for `age_max_ms`, or until the session expires according to `clock`. `request_token` is the causal
    /// token that the read sent.
    pub(crate) fn fill(&self, ticket: Ticket, shown: Bytes, read: &Read, clock: &NodesClock) {
        let live_ms = read.session.expires_at_ms.saturating_sub(clock.at(ticket.sent));
        let usable = Duration::from_millis(live_ms.min(self.config.age_max_ms.into()));
        let entry =
            Entry { id: ticket.key.id, read: read.clone(), shown, usable_until: ticket.sent + usable };
        let mut kept = self.kept.lock();
        // A response can arrive after the write or feed event that made it stale. Caching it then would undo
        // the invalidation.
        let is_told_of = kept.told.has_since(ticket.told, &read.session.feed_key);
        if kept.writes[ticket.key.stripe()] == ticket.writes && !is_told_of {
            kept.entries.put(ticket.key.session, entry);
        }
    }

    /// Evicts a session, and prevents reads in flight from caching it again.
    pub(crate) fn forget(&self, key: &Key) {
        let mut kept = self.kept.lock();
        let writes = &mut kept.writes[key.stripe()];
        *writes = writes.wrapping_add(1);
        kept.entries.remove(&key.session);
    }

    /// Evicts a session that the change feed reports as changed, and prevents reads in flight from caching it
    /// again.
    fn tell(&self, feed_key: FeedKey) {
        let mut kept = self.kept.lock();
        kept.told.push(feed_key);
        kept.entries.remove_told(&feed_key);
    }

    /// Evicts all sessions of a principal after the change feed reports a global logout.
    fn log_out(&self, principal: &str) {
        let mut kept = self.kept.lock();
        // The principal of a read in flight is not known yet, so none of those reads may be cached.
        kept.forget_reads_under_way();
        kept.entries.remove_of(principal);
    }

    /// Invalidates a session now, and again when the returned guard is dropped. Reads from before the end of
    /// the write are then no longer served, whether or not the write succeeded.
    pub(crate) fn writing(&self, key: Key) -> Writing<'_> {
        self.forget(&key);
        Writing { cache: self, key }
    }

    /// Clears the cache now, and again when the returned guard is dropped. Used for logouts by principal or
    /// namespace, where the client does not know which session IDs are affected.
    pub(crate) fn ending(&self) -> Ending<'_> {
        self.forget_all();
        Ending { cache: self }
    }

    fn forget_all(&self) {
        let mut kept = self.kept.lock();
        kept.forget_reads_under_way();
        kept.entries = Entries::new(self.config.entries_max, self.config.bytes_max);
    }
}

impl Kept {
    fn forget_reads_under_way(&mut self) {
        self.writes.iter_mut().for_each(|writes| *writes = writes.wrapping_add(1));
    }
}

/// A guard that is held during a logout by principal or namespace. Dropping it clears the cache.
pub(crate) struct Ending<'c> {
    cache: &'c ReadCache,
}

impl Drop for Ending<'_> {
    fn drop(&mut self) {
        self.cache.forget_all();
    }
}

/// A guard that is held while this client writes a session. Dropping it invalidates that session.
pub(crate) struct Writing<'c> {
    cache: &'c ReadCache,
    key: Key,
}

impl Drop for Writing<'_> {
    fn drop(&mut self) {
        self.cache.forget(&self.key);
    }
}

impl fmt::Debug for ReadCache {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ReadCache").field("config", &self.config).finish_non_exhaustive()
    }
}
