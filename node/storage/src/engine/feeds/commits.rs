//! Streams this node's committed writes to replication, which pushes them to peers.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::engine::Engine;
use crate::engine::log::LogEntry;

/// A size-limited buffer that keeps recent commits until all readers have consumed them.
#[derive(Debug)]
pub(in crate::engine) struct CommitRing {
    ring: Mutex<Ring>,
    /// Whether any reader is subscribed. It changes only while `ring` is locked.
    has_readers: AtomicBool,
    grown: Notify,
    /// Signals a new entry that other replicas must confirm.
    urgent: Notify,
    bytes_max: usize,
}

#[derive(Debug, Default)]
struct Ring {
    /// The buffered entries with their sizes in bytes. Storing the size avoids reading an old entry just to
    /// drop it.
    entries: VecDeque<(Arc<LogEntry>, usize)>,
    bytes: usize,
    /// The position of the oldest buffered entry, counted from the first entry ever pushed.
    first: u64,
    /// The position of each reader's next entry, by reader ID.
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

    /// Appends an entry and wakes any waiting readers. Calls `entry` only if a reader is subscribed.
    pub(in crate::engine) fn push(&self, entry: impl FnOnce() -> LogEntry) {
        // This check needs no lock, because a feed only promises the writes that are committed after its
        // creation.
        if !self.has_readers.load(Ordering::Acquire) {
            return;
        }
        let entry = Arc::new(entry());
        let (bytes, is_urgent) = (entry.bytes(), entry.ack);
        let mut ring = self.ring.lock();
        // A reader waits only after it has consumed every entry, so other readers need no wakeup.
        let is_awaited = ring.readers.values().any(|next| *next == ring.end());
        ring.bytes += bytes;
        ring.entries.push_back((entry, bytes));
        ring.drop_while(|ring| ring.bytes > self.bytes_max);
        drop(ring);
        if is_awaited {
            self.grown.notify_waiters();
        }
        if is_urgent {
            // `notify_one` stores a permit, so it also wakes a reader that starts waiting later.
            self.urgent.notify_one();
        }
    }
}

/// A subscription to the writes that this node commits, oldest first. It never includes writes from other
/// nodes.
///
/// The buffer has a size limit. A reader that falls too far behind skips entries, which gossip delivers
/// later.
#[derive(Debug)]
pub struct CommitFeed {
    commits: Arc<CommitRing>,
    reader: u64,
    skipped: u64,
}

impl Engine {
    /// Subscribes to the writes that this node commits from now on.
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

    /// Returns all entries committed since the previous call, waiting until there is at least one.
    pub async fn next(&mut self) -> Vec<Arc<LogEntry>> {
        let commits = Arc::clone(&self.commits);
        loop {
            let grown = commits.grown.notified();
            tokio::pin!(grown);
            // Register before checking, so that an entry pushed in between is not missed.
            grown.as_mut().enable();
            let entries = self.take();
            if !entries.is_empty() {
                return entries;
            }
            grown.await;
        }
    }

    /// Waits for a new entry that other replicas must confirm. Only one reader may call this.
    pub async fn urgent(&self) {
        self.commits.urgent.notified().await;
    }

    /// Returns how many entries this reader has missed by falling behind.
    #[must_use]
    pub fn skipped(&self) -> u64 {
        self.skipped
    }

    fn take(&mut self) -> Vec<Arc<LogEntry>> {
        let mut ring = self.commits.ring.lock();
        let end = ring.end();
        let next = ring.readers.insert(self.reader, end).unwrap_or(end);
        // Entries before the ring's first position were dropped before this reader consumed them.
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
