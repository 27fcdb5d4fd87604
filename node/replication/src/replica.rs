//! The traits through which replication uses the node's engine and membership.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use sojourn_model::session::{Dot, Key, Origin, Partition, ReplicaId, RetiredOrigins, VersionVector};
use sojourn_storage::engine::{ClockVerdict, DiskWatermark, Gap, LogEntry, LogPage, LogRange, WriteCoverage};

use super::core::{ClockBounds, LocalState};

/// The error for a failed storage engine or membership operation, such as after a disk failure.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct ReplicaError(pub String);

/// The result of applying a batch of replicated entries.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AppliedBatch {
    /// The IDs of the batch's entries that are now in the storage engine, whether newly applied or already
    /// present. Omits entries that were rejected, or deferred because their timestamps are too far in the
    /// future.
    pub present: Vec<(Partition, Dot)>,
    /// The entries that the engine did not have before, in order.
    pub new: Vec<Arc<LogEntry>>,
}

/// A replica's copy of one record, with version vectors that describe which writes it contains.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FullState {
    /// The encoded record. `None` if the replica does not have the record, or has only some of its writes.
    pub state: Option<Bytes>,
    /// The partition's version vector from before the read. `state` contains every write to the record that
    /// this vector includes.
    pub vector: VersionVector,
    /// An upper bound on the writes that `state` may contain, as the highest sequence number per writing
    /// node.
    pub seen: VersionVector,
    /// Whether the record may exist even though `state` is `None`. That is the case if this replica has only
    /// some of the record's writes, or has lost the record. It is also the case if the replica has rejected
    /// or skipped any log entry of the partition.
    pub held_in_part: bool,
}

/// A batch of newly committed local writes.
#[derive(Debug)]
pub struct CommittedEntries {
    /// The log entries, in commit order within each partition.
    pub entries: Vec<Arc<LogEntry>>,
    /// Whether the subscriber fell behind, and therefore missed some entries before this batch.
    pub skipped: bool,
}

/// A subscription to the writes that this node commits.
#[async_trait]
pub trait LocalWriteSubscription: Send {
    /// Returns the writes committed since the last call. Waits if there are none.
    async fn next(&mut self) -> CommittedEntries;

    /// Waits until this node commits a write that other replicas must confirm, and that should therefore be
    /// sent without delay. May also return spuriously.
    async fn urgent(&mut self);
}

/// A subscription to the keys of records that must be checked with other replicas, such as incomplete records
/// or sessions that appear to be idle.
#[async_trait]
pub trait RecordKeySubscription: Send {
    /// Waits until at least one key is available, and returns the next batch of keys. Each key is delivered
    /// at least once.
    async fn next(&mut self) -> Vec<Key>;
}

/// The storage operations that replication needs on this node's local data. The storage engine implements
/// this trait.
#[async_trait]
pub trait Replica: LocalState + Send + Sync + 'static {
    /// Returns the identity under which this node accepts writes: its replica ID and its current incarnation
    /// (restart number).
    fn origin(&self) -> Origin;

    /// Skips `gap`, a range of missing log entries that no node has anymore, so that the version vector can
    /// advance.
    fn pass_over(&self, gap: Gap);

    /// Drops partitions that have moved to other nodes. They leave memory immediately, and are deleted from
    /// disk later.
    fn release(&self, partitions: Vec<Partition>);

    /// Returns the maximum allowed clock skew, and the latest wall-clock time recorded on disk before
    /// startup.
    fn clock_bounds(&self) -> ClockBounds;

    /// Records the result of comparing this node's clock with its peers' clocks.
    fn set_clock(&self, verdict: ClockVerdict);

    /// Subscribes to the writes that this node commits from now on.
    fn commits(&self) -> Box<dyn LocalWriteSubscription>;

    /// Subscribes to the keys of partial records, of which this node has only some writes. Their full state
    /// must be fetched from other replicas.
    fn partial_keys(&self) -> Box<dyn RecordKeySubscription>;

    /// Subscribes to the keys of sessions that appear to have exceeded their idle timeout.
    fn idle_keys(&self) -> Box<dyn RecordKeySubscription>;

    /// Returns the encoded metadata of a record, without its content. This works even if this node has only
    /// some of the record's writes.
    async fn head(&self, key: Key) -> Result<Option<Bytes>, ReplicaError>;

    /// Expires a session if it has exceeded its idle timeout according to both the local record and `heads`,
    /// the session's metadata from all other replicas. Returns whether the session was expired.
    async fn lapse(&self, key: Key, heads: Vec<Bytes>) -> Result<bool, ReplicaError>;

    /// Returns the keys of up to `items_max` partial records in `partition`. A record is partial if this node
    /// has only some of its writes.
    fn partials(&self, partition: Partition, items_max: usize) -> Vec<Key>;

    /// Returns the highest sequence number per writing node that any record of `partition` may contain. This
    /// includes writes that arrived inside a copied record, before their log entries.
    fn seen_in_records(&self, partition: Partition) -> VersionVector;

    /// Gives up restoring a record that this node has lost, if a peer has provably deleted it. Returns
    /// whether it gave up.
    ///
    /// Call this after a peer has reported that it has no record for `key`. `vector` is that peer's version
    /// vector. If it includes every lost write, the peer once had the record and has deleted it, so there is
    /// nothing to restore.
    async fn forgo(&self, key: Key, vector: &VersionVector) -> Result<bool, ReplicaError>;

    /// Merges entries from other nodes and appends them to the log. An error means that the engine cannot
    /// accept entries now, and that the peer must resend them.
    async fn apply(&self, entries: Vec<LogEntry>) -> Result<AppliedBatch, ReplicaError>;

    /// Waits until all entries applied so far are synced to disk.
    async fn synced(&self) -> Result<(), ReplicaError>;

    /// Reads about `bytes_max` bytes of entries in `ranges` from the log. Returns at least one entry if there
    /// is any.
    async fn read_log(&self, ranges: &[LogRange], bytes_max: usize) -> LogPage;

    /// Removes old node incarnations from a partition's version vector, so that the vector does not grow with
    /// each restart. The records must already contain all writes of those incarnations.
    fn retire_origins(&self, partition: Partition, origins: RetiredOrigins);

    /// Checks whether the disk was restored from an old snapshot. `remembered` is how far this node had
    /// written its disk before it restarted, according to a peer.
    fn check_for_disk_rollback(&self, remembered: DiskWatermark);

    /// Sets the monotonic time until which this node may serve requests from its own state.
    fn set_serving_deadline(&self, until: Duration);

    /// Delays local writes until the monotonic time `until`. A zero duration ends the delay.
    fn throttle_writes(&self, until: Duration);

    /// Merges whole records from a peer into the local ones. `covered` describes which writes the records
    /// contain. For the last chunk of a partition transfer, this also advances the partition's version
    /// vector.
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

    /// Returns the encoded record for `key`, in the same encoding that [`Self::scan`] returns.
    async fn encoded_record(&self, key: Key) -> Result<Option<Bytes>, ReplicaError>;

    /// Returns one encoded record, with version vectors that describe which writes it contains.
    async fn read(&self, key: Key) -> Result<FullState, ReplicaError>;

    /// Makes all data durable, including records that were merged without a log entry.
    async fn persist(&self) -> Result<(), ReplicaError>;
}

/// Reports replication events to the membership module.
#[async_trait]
pub trait MembershipReporter: Send + Sync + 'static {
    /// Reports that this node has all data of the partitions that layout `layout_version` assigns to it.
    /// Repeating the report is harmless.
    async fn report_synced(&self, layout_version: u64) -> Result<(), ReplicaError>;

    /// Reports that the link to a peer has closed, so that the membership module can rediscover the peer. It
    /// may return at a new address, or with an empty disk.
    fn link_lost(&self, _peer: ReplicaId) {}
}

// Deprecated. A type alias cannot stand in for a trait or a constructor.
#[doc(hidden)]
pub use self::RecordKeySubscription as KeysToAsk;

#[deprecated(note = "renamed to `CommittedEntries`")]
#[doc(hidden)]
pub type NewEntries = CommittedEntries;

// Deprecated. A type alias cannot stand in for a trait or a constructor.
#[doc(hidden)]
pub use self::LocalWriteSubscription as Commits;

// Deprecated. A type alias cannot stand in for a trait or a constructor.
#[doc(hidden)]
pub use self::MembershipReporter as SyncReports;
