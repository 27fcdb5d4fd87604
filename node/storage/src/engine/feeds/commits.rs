//! Streams this node's committed writes to replication, which pushes them to peers.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use tokio::sync::Notify;

use super::Feeds;
use crate::engine::log::LogEntry;

/// The number of lazy entries that justifies a separate message.
const LAZY_ENTRIES_MAX: usize = 256;

/// A size-limited ring buffer that keeps this node's recent writes until all subscribers have read them.
#[derive(Debug)]
pub(in crate::engine) struct CommitRingBuffer {
    state: Mutex<CommitRingBufferState>,
    /// Whether any reader is subscribed. It changes only while `state` is locked.
    has_readers: AtomicBool,
    new_entry_notify: Notify,
    /// Notified when a write is added that other replicas must confirm.
    write_needs_replica_ack_notifier: Notify,
    first_lazy_entry_notify: Notify,
    buffered_bytes_max: usize,
}

#[derive(Debug, Default)]
struct CommitRingBufferState {
    /// The buffered entries with their sizes in bytes. Storing the size avoids reading an old entry just to
    /// drop it.
    entries: VecDeque<(Arc<LogEntry>, usize)>,
    /// Later entries that readers do not see yet.
    lazy_entries: Vec<Arc<LogEntry>>,
    buffered_bytes: usize,
    /// The position of the oldest buffered entry, counted from the first entry ever pushed.
    oldest_entry_position: u64,
    /// The position in the ring buffer at which each reader continues reading, by reader ID.
    reader_positions: BTreeMap<u64, u64>,
}

impl CommitRingBufferState {
    fn end_position(&self) -> u64 {
        self.oldest_entry_position + self.entries.len() as u64
    }

    fn drop_oldest_while(&mut self, should_drop: impl Fn(&Self) -> bool) {
        while should_drop(self) {
            let Some((_, bytes)) = self.entries.pop_front() else { break };
            self.buffered_bytes -= bytes;
            self.oldest_entry_position += 1;
        }
    }
}

impl CommitRingBuffer {
    pub(in crate::engine) fn new(buffered_bytes_max: usize) -> Self {
        Self {
            state: Mutex::default(),
            has_readers: false.into(),
            new_entry_notify: Notify::new(),
            write_needs_replica_ack_notifier: Notify::new(),
            first_lazy_entry_notify: Notify::new(),
            buffered_bytes_max,
        }
    }

    /// Adds a newly committed write to the ring buffer, and wakes any waiting subscribers. `build_entry`
    /// creates the write's log entry, and is not called if there are no subscribers.
    pub(in crate::engine) fn push(&self, build_entry: impl FnOnce() -> LogEntry) {
        // This check needs no lock, because a feed only promises the writes that are committed after its
        // creation.
        if !self.has_readers.load(Ordering::Acquire) {
            return;
        }
        let entry = Arc::new(build_entry());
        let is_urgent = entry.ack;
        self.publish(Some(entry));
        if is_urgent {
            // `notify_one` stores a permit, so it also wakes a reader that starts waiting later.
            self.write_needs_replica_ack_notifier.notify_one();
        }
    }

    /// Adds a write that readers get together with the next one, or after [`Self::release_lazy_entries`].
    pub(in crate::engine) fn push_lazily(&self, build_entry: impl FnOnce() -> LogEntry) {
        if !self.has_readers.load(Ordering::Acquire) {
            return;
        }
        let entry = Arc::new(build_entry());
        let mut ring = self.state.lock();
        ring.lazy_entries.push(entry);
        let count = ring.lazy_entries.len();
        drop(ring);
        match count {
            1 => self.first_lazy_entry_notify.notify_one(),
            LAZY_ENTRIES_MAX => self.release_lazy_entries(),
            _ => {}
        }
    }

    pub(in crate::engine) async fn wait_for_lazy_entry(&self) {
        self.first_lazy_entry_notify.notified().await;
    }

    pub(in crate::engine) fn release_lazy_entries(&self) {
        self.publish(None);
    }

    fn publish(&self, newest: Option<Arc<LogEntry>>) {
        let mut guard = self.state.lock();
        let ring = &mut *guard;
        let old_end = ring.end_position();
        for entry in ring.lazy_entries.drain(..).chain(newest) {
            let bytes = entry.memory_bytes();
            ring.buffered_bytes += bytes;
            ring.entries.push_back((entry, bytes));
        }
        ring.drop_oldest_while(|ring| ring.buffered_bytes > self.buffered_bytes_max);
        // A reader waits only after it has consumed every entry, so other readers need no wakeup.
        let must_wake =
            ring.end_position() > old_end && ring.reader_positions.values().any(|next| *next == old_end);
        drop(guard);
        if must_wake {
            self.new_entry_notify.notify_waiters();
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
    commit_buffer: Arc<CommitRingBuffer>,
    reader_id: u64,
    entries_missed_by_lagging: u64,
}

impl Feeds {
    /// Subscribes to the writes that this node commits from now on.
    #[must_use]
    pub fn subscribe_commits(&self) -> CommitFeed {
        CommitFeed::new(Arc::clone(&self.shared.recent_local_commits))
    }
}

impl CommitFeed {
    fn new(commit_buffer: Arc<CommitRingBuffer>) -> Self {
        let mut ring = commit_buffer.state.lock();
        let reader_id = ring.reader_positions.last_key_value().map_or(0, |(last, _)| last + 1);
        let end = ring.end_position();
        ring.reader_positions.insert(reader_id, end);
        commit_buffer.has_readers.store(true, Ordering::Release);
        drop(ring);
        Self { commit_buffer, reader_id, entries_missed_by_lagging: 0 }
    }

    /// Returns all entries committed since the previous call, waiting until there is at least one.
    pub async fn next(&mut self) -> Vec<Arc<LogEntry>> {
        let commits = Arc::clone(&self.commit_buffer);
        loop {
            let entry_added = commits.new_entry_notify.notified();
            tokio::pin!(entry_added);
            // Register before checking, so that an entry pushed in between is not missed.
            entry_added.as_mut().enable();
            let entries = self.take_new_entries();
            if !entries.is_empty() {
                return entries;
            }
            entry_added.await;
        }
    }

    /// Waits until this node commits a write that other replicas must confirm. Only one reader may call this,
    /// because each such write wakes only one waiter.
    pub async fn wait_for_write_needing_confirmation(&self) {
        self.commit_buffer.write_needs_replica_ack_notifier.notified().await;
    }

    /// Returns how many entries this reader has missed by falling behind.
    #[must_use]
    pub fn entries_missed_by_lagging(&self) -> u64 {
        self.entries_missed_by_lagging
    }

    fn take_new_entries(&mut self) -> Vec<Arc<LogEntry>> {
        let mut ring = self.commit_buffer.state.lock();
        let end = ring.end_position();
        let next = ring.reader_positions.insert(self.reader_id, end).unwrap_or(end);
        // Entries before the ring's first position were dropped before this reader consumed them.
        self.entries_missed_by_lagging += ring.oldest_entry_position.saturating_sub(next);
        let start_index =
            usize::try_from(next.saturating_sub(ring.oldest_entry_position)).unwrap_or(usize::MAX);
        let entries = ring.entries.iter().skip(start_index).map(|(entry, _)| Arc::clone(entry)).collect();
        let slowest_position = ring.reader_positions.values().copied().fold(end, u64::min);
        ring.drop_oldest_while(|ring| ring.oldest_entry_position < slowest_position);
        entries
    }
}

impl Drop for CommitFeed {
    fn drop(&mut self) {
        let mut ring = self.commit_buffer.state.lock();
        ring.reader_positions.remove(&self.reader_id);
        self.commit_buffer.has_readers.store(!ring.reader_positions.is_empty(), Ordering::Release);
    }
}
