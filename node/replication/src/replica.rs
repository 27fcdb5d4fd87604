//! The traits through which replication uses the node's engine and membership.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use sojourn_model::session::{Dot, Key, Origin, Partition, ReplicaId, RetiredOrigins, VersionVector};
use sojourn_storage::engine::{ClockVerdict, DiskWatermark, Gap, LogEntry, LogPage, LogRange, WriteCoverage};

use super::core::{ClockBounds, LocalState};

/// An engine operation failed, for example because of a disk failure.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct ReplicaError(pub String);

/// The result of applying a batch of replicated entries.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AppliedBatch {
    /// The dots of the entries that the engine now has, including duplicates. Rejected and deferred entries
    /// are omitted.
    pub present: Vec<(Partition, Dot)>,
    /// The entries that the engine did not have before, in order.
    pub new: Vec<Arc<LogEntry>>,
}

/// A replica's copy of one record, with version vectors that describe which writes it contains.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FullState {
    /// The encoded record. `None` if the replica has no record, or only a partial one.
    pub state: Option<Bytes>,
    /// The partition's version vector from before the read. The state contains every write to the record that
    /// this vector includes.
    pub vector: VersionVector,
    /// An upper bound on the writes that the state may contain.
    pub seen: VersionVector,
    /// Whether the record may exist even though `state` is `None`. True if the replica has a partial record,
    /// has lost the record, or has rejected or skipped any entry of the partition.
    pub held_in_part: bool,
}

/// A batch of newly committed local writes.
#[derive(Debug)]
pub struct NewEntries {
    /// The log entries, in commit order within each partition.
    pub entries: Vec<Arc<LogEntry>>,
    /// Whether earlier entries were skipped because the reader was too slow.
    pub skipped: bool,
}

/// A subscription to the writes that this node commits.
#[async_trait]
pub trait Commits: Send {
    /// Returns the writes committed since the last call. Waits if there are none.
    async fn next(&mut self) -> NewEntries;

    /// Waits for a write that needs confirmations from other replicas. May also return spuriously.
    async fn urgent(&mut self);
}

/// A subscription to the keys of records that must be checked with other replicas, such as partial records or
/// idle sessions.
#[async_trait]
pub trait KeySubscription: Send {
    /// Waits for keys and returns the next batch. Each key is returned at least once.
    async fn next(&mut self) -> Vec<Key>;
}

/// This node's local copy of the data, as replication uses it. The engine implements this trait.
#[async_trait]
pub trait Replica: LocalState + Send + Sync + 'static {
    /// Returns this node's origin: its replica ID and current incarnation.
    fn origin(&self) -> Origin;

    /// Skips the missing entries of `gap`, which no node has anymore, so that the version vector can advance.
    fn pass_over(&self, gap: Gap);

    /// Drops partitions that have moved to other nodes. They leave memory immediately, and are deleted from
    /// disk later.
    fn release(&self, partitions: Vec<Partition>);

    /// Returns the maximum allowed clock skew, and the minimum time that this node's wall clock must show.
    fn clock_bounds(&self) -> ClockBounds;

    /// Records the result of comparing this node's clock with its peers' clocks.
    fn set_clock(&self, verdict: ClockVerdict);

    /// Subscribes to the writes that this node commits from now on.
    fn commits(&self) -> Box<dyn Commits>;

    /// Subscribes to the keys of partial records, whose full state must be fetched from other replicas.
    fn partial_keys(&self) -> Box<dyn KeySubscription>;

    /// Subscribes to the keys of sessions that appear to have exceeded their idle timeout.
    fn idle_keys(&self) -> Box<dyn KeySubscription>;

    /// Returns a record's head: its encoded state without the content. Partial records also have a head.
    async fn head(&self, key: Key) -> Result<Option<Bytes>, ReplicaError>;

    /// Expires a session if it is idle according to both the local record and the `heads` of all other
    /// replicas. Returns whether the session was expired.
    async fn lapse(&self, key: Key, heads: Vec<Bytes>) -> Result<bool, ReplicaError>;

    /// Returns the keys of up to `items_max` records in `partition` that are currently partial.
    fn partials(&self, partition: Partition, items_max: usize) -> Vec<Key>;

    /// Returns an upper bound on the writes in any record of `partition`, including writes whose log entries
    /// have not arrived.
    fn seen_in_records(&self, partition: Partition) -> VersionVector;

    /// Abandons the repair of a lost record, if possible, after a peer with the version vector `vector` has
    /// reported no record for `key`.
    ///
    /// If `vector` includes every write that was lost, the peer has deleted the record, so there is nothing
    /// to restore. Returns whether the repair was abandoned.
    async fn forgo(&self, key: Key, vector: &VersionVector) -> Result<bool, ReplicaError>;

    /// Merges entries from other nodes and appends them to the log. An error means that the engine cannot
    /// accept entries now, and that the peer must resend them.
    async fn apply(&self, entries: Vec<LogEntry>) -> Result<AppliedBatch, ReplicaError>;

    /// Waits until all entries applied so far are synced to disk.
    async fn synced(&self) -> Result<(), ReplicaError>;

    /// Reads about `bytes_max` bytes of entries in `ranges` from the log. Returns at least one entry if there
    /// is any.
    async fn read_log(&self, ranges: &[LogRange], bytes_max: usize) -> LogPage;

    /// Removes retired origins from a partition's version vector. The records must already contain all writes
    /// of those origins.
    fn retire_origins(&self, partition: Partition, floors: RetiredOrigins);

    /// Checks whether the disk was restored from an old snapshot, by comparing it with the mark that a peer
    /// remembers.
    fn check_for_rollback(&self, remembered: DiskWatermark);

    /// Sets the monotonic time until which this node may serve requests from its own state.
    fn set_serving_deadline(&self, until: Duration);

    /// Delays local writes until the monotonic time `until`. A zero duration ends the delay.
    fn throttle_writes(&self, until: Duration);

    /// Merges whole records from a peer. If `covered` says that they complete a partition transfer, also
    /// advances the partition's version vector after the merge.
    async fn merge_states(
        &self,
        partition: Partition,
        states: Vec<(Key, Bytes)>,
        covered: WriteCoverage,
    ) -> Result<(), ReplicaError>;

    /// Returns up to `items_max` records of `partition` in key order, starting after the key `after`.
    async fn scan(
        &self,
        partition: Partition,
        after: Option<Key>,
        items_max: usize,
    ) -> Result<Vec<(Key, Bytes)>, ReplicaError>;

    /// Returns the number of records in `partition`.
    fn record_count(&self, partition: Partition) -> u64;

    /// Returns the encoded record for `key`, in the same form as [`Self::scan`].
    async fn encoded_record(&self, key: Key) -> Result<Option<Bytes>, ReplicaError>;

    /// Returns the full state of one record, with the version vectors that describe it.
    async fn read(&self, key: Key) -> Result<FullState, ReplicaError>;

    /// Makes all data durable, including records that were merged without a log entry.
    async fn persist(&self) -> Result<(), ReplicaError>;
}

/// Reports replication events to the membership module.
#[async_trait]
pub trait SyncReports: Send + Sync + 'static {
    /// Reports that this node has all data that it needs for the layout `layout_version`. Repeating the
    /// report is harmless.
    async fn report_synced(&self, layout_version: u64) -> Result<(), ReplicaError>;

    /// Reports that the link to a peer has closed. The peer may return at a new address, or with an empty
    /// disk.
    fn link_lost(&self, _peer: ReplicaId) {}
}

// Deprecated. A type alias cannot stand in for a trait or a constructor.
#[doc(hidden)]
pub use self::KeySubscription as KeysToAsk;
