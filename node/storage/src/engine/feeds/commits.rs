//! Streams this node's committed writes to replication, which pushes them to peers.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::engine::Engine;
use crate::engine::log::LogEntry;

/// A size-limited ring buffer that keeps this node's recent writes until all subscribers have read them.
#[derive(Debug)]
pub(in crate::engine) struct CommitRing {
    ring: Mutex<CommitRingState>,
    /// Whether any reader is subscribed. It changes only while `state` is locked.
    has_readers: AtomicBool,
    entry_added: Notify,
    /// Notified when an entry is added whose writer is waiting for other replicas to confirm it.
    urgent_entry_added: Notify,
    bytes_max: usize,
}

#[derive(Debug, Default)]
struct CommitRingState {
    /// The buffered entries with their sizes in bytes. Storing the size avoids reading an old entry just to
    /// drop it.
    entries: VecDeque<(Arc<LogEntry>, usize)>,
    bytes: usize,
    /// The position of the oldest buffered entry, counted from the first entry ever pushed.
    first_position: u64,
    /// The position of each reader's next entry, by reader ID.
    reader_positions: BTreeMap<u64, u64>,
}

impl CommitRingState {
    fn end_position(&self) -> u64 {
        self.first_position + self.entries.len() as u64
    }

    fn drop_oldest_while(&mut self, should_drop: impl Fn(&Self) -> bool) {
        while should_drop(self) {
            let Some((_, bytes)) = self.entries.pop_front() else { break };
            self.bytes -= bytes;
            self.first_position += 1;
        }
    }
}

impl CommitRing {
    pub(in crate::engine) fn new(bytes_max: usize) -> Self {
        Self {
            ring: Mutex::default(),
            has_readers: false.into(),
            entry_added: Notify::new(),
            urgent_entry_added: Notify::new(),
            bytes_max,
        }
    }

    /// Appends the log entry that `build_entry` returns, and wakes any waiting readers. If no reader is
    /// subscribed, `build_entry` is not called.
    pub(in crate::engine) fn push(&self, entry: impl FnOnce() -> LogEntry) {
        // This check needs no lock, because a feed only promises the writes that are committed after its
        // creation.
        if !self.has_readers.load(Ordering::Acquire) {
            return;
        }
        let entry = Arc::new(entry());
        let bytes = entry.bytes();
        let is_urgent = entry.ack;
        let mut ring = self.ring.lock();
        // A reader waits only after it has consumed every entry, so other readers need no wakeup.
        let has_waiting_reader = ring.reader_positions.values().any(|next| *next == ring.end_position());
        ring.bytes += bytes;
        ring.entries.push_back((entry, bytes));
        ring.drop_oldest_while(|ring| ring.bytes > self.bytes_max);
        drop(ring);
        if has_waiting_reader {
            self.entry_added.notify_waiters();
        }
        if is_urgent {
            // `notify_one` stores a permit, so it also wakes a reader that starts waiting later.
            self.urgent_entry_added.notify_one();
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
    commit_ring: Arc<CommitRing>,
    reader_id: u64,
    skipped_count: u64,
}

impl Engine {
    /// Subscribes to the writes that this node commits from now on.
    #[must_use]
    pub fn subscribe_commits(&self) -> CommitFeed {
        CommitFeed::new(Arc::clone(&self.shared.commits))
    }
}

impl CommitFeed {
    fn new(commit_ring: Arc<CommitRing>) -> Self {
        let mut ring = commit_ring.ring.lock();
        let reader_id = ring.reader_positions.last_key_value().map_or(0, |(last, _)| last + 1);
        let end = ring.end_position();
        ring.reader_positions.insert(reader_id, end);
        commit_ring.has_readers.store(true, Ordering::Release);
        drop(ring);
        Self { commit_ring, reader_id, skipped_count: 0 }
    }

    /// Returns all entries committed since the previous call, waiting until there is at least one.
    pub async fn next(&mut self) -> Vec<Arc<LogEntry>> {
        let commits = Arc::clone(&self.commit_ring);
        loop {
            let grown = commits.entry_added.notified();
            tokio::pin!(grown);
            // Register before checking, so that an entry pushed in between is not missed.
            grown.as_mut().enable();
            let entries = self.take_new_entries();
            if !entries.is_empty() {
                return entries;
            }
            grown.await;
        }
    }

    /// Waits until a write is committed whose writer needs other replicas to confirm it. Only one reader may
    /// call this, because each such write wakes only one waiter.
    pub async fn wait_for_urgent_entry(&self) {
        self.commit_ring.urgent_entry_added.notified().await;
    }

    /// Returns how many entries this reader has missed by falling behind.
    #[must_use]
    pub fn skipped_count(&self) -> u64 {
        self.skipped_count
    }

    fn take_new_entries(&mut self) -> Vec<Arc<LogEntry>> {
        let mut ring = self.commit_ring.ring.lock();
        let end = ring.end_position();
        let next = ring.reader_positions.insert(self.reader_id, end).unwrap_or(end);
        // Entries before the ring's first position were dropped before this reader consumed them.
        self.skipped_count += ring.first_position.saturating_sub(next);
        let start_index = usize::try_from(next.saturating_sub(ring.first_position)).unwrap_or(usize::MAX);
        let entries = ring.entries.iter().skip(start_index).map(|(entry, _)| Arc::clone(entry)).collect();
        let slowest_position = ring.reader_positions.values().copied().fold(end, u64::min);
        ring.drop_oldest_while(|ring| ring.first_position < slowest_position);
        entries
    }
}

impl Drop for CommitFeed {
    fn drop(&mut self) {
        let mut ring = self.commit_ring.ring.lock();
        ring.reader_positions.remove(&self.reader_id);
        self.commit_ring.has_readers.store(!ring.reader_positions.is_empty(), Ordering::Release);
    }
}

impl Engine {
    #[deprecated(note = "renamed to `subscribe_commits`")]
    #[doc(hidden)]
    pub fn commits(&self) -> CommitFeed {
        self.subscribe_commits()
    }
}

impl CommitFeed {
    #[deprecated(note = "renamed to `wait_for_urgent_entry`")]
    #[doc(hidden)]
    pub async fn urgent(&self) {
        self.wait_for_urgent_entry().await
    }

    #[deprecated(note = "renamed to `skipped_count`")]
    #[doc(hidden)]
    pub fn skipped(&self) -> u64 {
        self.skipped_count()
    }
}
