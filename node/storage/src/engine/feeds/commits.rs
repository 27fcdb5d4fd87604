//! The writes committed at this node, for replication to push to peers.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::engine::Engine;
use crate::engine::log::LogEntry;

/// The newest entries, until all readers have taken them.
#[derive(Debug)]
pub(in crate::engine) struct CommitRing {
    ring: Mutex<Ring>,
    /// Changes only under the lock of the ring.
    has_readers: AtomicBool,
    grown: Notify,
    /// There is a new entry that other replicas are to confirm.
    urgent: Notify,
    bytes_max: usize,
}

#[derive(Debug, Default)]
struct Ring {
    /// With their sizes, so that an old entry needs not be touched to be dropped.
    entries: VecDeque<(Arc<LogEntry>, usize)>,
    bytes: usize,
    /// The number of the first entry in the ring, counted from the start.
    first: u64,
    /// For each reader the number of the entry that it takes next.
    readers: BTreeMap<u64, u64>,
}

impl Ring {
    fn end(&self) -> u64 {
        self.first + self.entries.len() as u64
    }

    fn drop_while(&mut self, is_dropped: impl Fn(&Self) -> bool) {
        while is_dropped(self) {
            let Some((_, bytes)) = self.entries.pop_front() else { break };
            self.bytes -= bytes;
            self.first += 1;
        }
    }
}

impl CommitRing {
    pub(in crate::engine) fn new(bytes_max: usize) -> Self {
        Self {
            ring: Mutex::default(),
            has_readers: false.into(),
            grown: Notify::new(),
            urgent: Notify::new(),
            bytes_max,
        }
    }

    /// `entry` is called only if somebody follows the commits.
    pub(in crate::engine) fn push(&self, entry: impl FnOnce() -> LogEntry) {
        // Safe without the lock: a feed gives only the writes that are committed after it was made.
        if !self.has_readers.load(Ordering::Acquire) {
            return;
        }
        let entry = Arc::new(entry());
        let (bytes, is_urgent) = (entry.bytes(), entry.ack);
        let mut ring = self.ring.lock();
        // A reader waits only once it has taken everything.
        let is_awaited = ring.readers.values().any(|next| *next == ring.end());
        ring.bytes += bytes;
        ring.entries.push_back((entry, bytes));
        ring.drop_while(|ring| ring.bytes > self.bytes_max);
        drop(ring);
        if is_awaited {
            self.grown.notify_waiters();
        }
        if is_urgent {
            // Also for a reader that only begins to wait.
            self.urgent.notify_one();
        }
    }
}

/// Follows the writes committed at this node since the feed was made, oldest first.
///
/// Bounded in bytes: a reader that lags behind the ring skips entries, which gossip then delivers.
/// Entries of other nodes never appear here.
#[derive(Debug)]
pub struct CommitFeed {
    commits: Arc<CommitRing>,
    reader: u64,
    skipped: u64,
}

impl Engine {
    /// Follows the writes committed here from now on.
    #[must_use]
    pub fn commits(&self) -> CommitFeed {
        CommitFeed::new(Arc::clone(&self.shared.commits))
    }
}

impl CommitFeed {
    fn new(commits: Arc<CommitRing>) -> Self {
        let mut ring = commits.ring.lock();
        let (reader, end) = (ring.readers.last_key_value().map_or(0, |(last, _)| last + 1), ring.end());
        ring.readers.insert(reader, end);
        commits.has_readers.store(true, Ordering::Release);
        drop(ring);
        Self { commits, reader, skipped: 0 }
    }

    /// All entries since the last call; waits while there is none.
    pub async fn next(&mut self) -> Vec<Arc<LogEntry>> {
        let commits = Arc::clone(&self.commits);
        loop {
            let grown = commits.grown.notified();
            tokio::pin!(grown);
            // Registered before the look, so that nothing pushed in between is missed.
            grown.as_mut().enable();
            let entries = self.take();
            if !entries.is_empty() {
                return entries;
            }
            grown.await;
        }
    }

    /// Waits for an entry that other replicas are to confirm. Only one reader may wait for it.
    pub async fn urgent(&self) {
        self.commits.urgent.notified().await;
    }

    /// How many entries this reader has missed by lagging.
    #[must_use]
    pub fn skipped(&self) -> u64 {
        self.skipped
    }

    fn take(&mut self) -> Vec<Arc<LogEntry>> {
        let mut ring = self.commits.ring.lock();
        let end = ring.end();
        let next = ring.readers.insert(self.reader, end).unwrap_or(end);
        self.skipped += ring.first.saturating_sub(next);
        let from = usize::try_from(next.saturating_sub(ring.first)).unwrap_or(usize::MAX);
        let entries = ring.entries.iter().skip(from).map(|(entry, _)| Arc::clone(entry)).collect();
        let needed = ring.readers.values().copied().fold(end, u64::min);
        ring.drop_while(|ring| ring.first < needed);
        entries
    }
}

impl Drop for CommitFeed {
    fn drop(&mut self) {
        let mut ring = self.commits.ring.lock();
        ring.readers.remove(&self.reader);
        self.commits.has_readers.store(!ring.readers.is_empty(), Ordering::Release);
    }
}
