//! The traits through which replication uses the node's engine and membership.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use sojourn_model::session::{Dot, Key, Origin, Partition, ReplicaId, RetiredOrigins, VersionVector};
use sojourn_storage::engine::{
    ClockSkewCheckResult, DiskHighWaterMark, LogEntry, LogGap, LogPage, LogRange, WritesInPeerRecords,
};

use super::core::{LocalStorageView, WallClockSanityLimits};

/// The error for a failed storage engine or membership operation, such as after a disk failure.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct ReplicaError(pub String);

/// The result of applying a batch of replicated entries.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ApplyBatchOutcome {
    /// The IDs of the batch's entries that are now in the storage engine, whether newly applied or already
    /// present. Omits entries that were rejected, or deferred because their timestamps are too far in the
    /// future.
    pub present: Vec<(Partition, Dot)>,
    /// The entries that the engine did not have before, in order.
    pub new: Vec<Arc<LogEntry>>,
}

/// A replica's copy of one record, with version vectors that describe which writes it contains.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RecordWithVersionVectors {
    /// The encoded record. `None` if the replica does not have the record, or has only some of its writes.
    pub state: Option<Bytes>,
    /// The partition's version vector from before the read. `state` contains every write to the record that
    /// this vector includes.
    pub vector: VersionVector,
    /// A version vector that covers every write that `state` might contain. It may also cover writes that
    /// `state` lacks.
    pub seen: VersionVector,
    /// Whether this replica's data may be incomplete, so that the record may exist even though `state` is
    /// `None`. This is the case if the replica has only some of the record's writes, has lost the record, or
    /// has rejected or skipped any log entry of the partition.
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

/// A stream of keys whose records this node must compare with other replicas. For example, a record may be
/// missing some writes, or a session that looks idle here may have been used elsewhere.
#[async_trait]
pub trait KeysToCheckSubscription: Send {
    /// Waits until some records need to be checked with other replicas, and returns their keys. Each key is
    /// delivered at least once.
    async fn next(&mut self) -> Vec<Key>;
}

/// The storage operations that replication needs on this node's local data. The storage engine implements
/// this trait.
#[async_trait]
pub trait Replica: LocalStorageView + Send + Sync + 'static {
    /// Returns the identity under which this node accepts writes: its replica ID and its current incarnation
    /// (restart number).
    fn origin(&self) -> Origin;

    /// Skips `gap`, a range of missing log entries that no node has anymore, so that the version vector can
    /// advance.
    fn pass_over(&self, gap: LogGap);

    /// Drops partitions that have moved to other nodes. They leave memory immediately, and are deleted from
    /// disk later.
    fn release(&self, partitions: Vec<Partition>);

    /// Returns the maximum allowed clock skew, and the latest wall-clock time recorded on disk before
    /// startup.
    fn clock_bounds(&self) -> WallClockSanityLimits;

    /// Records whether this node's clock can be trusted, based on a comparison with its peers' clocks. It
    /// does not change the time.
    fn set_clock(&self, verdict: ClockSkewCheckResult);

    /// Subscribes to the writes that this node commits from now on.
    fn commits(&self) -> Box<dyn LocalWriteSubscription>;

    /// Subscribes to the keys of incomplete records. A record is incomplete if this node has only some of its
    /// writes, so the rest must be fetched from other replicas.
    fn partial_keys(&self) -> Box<dyn KeysToCheckSubscription>;

    /// Subscribes to the keys of sessions that appear to have exceeded their idle timeout.
    fn idle_keys(&self) -> Box<dyn KeysToCheckSubscription>;

    /// Returns the encoded metadata of a record, without its content. This works even if this node has only
    /// some of the record's writes.
    async fn head(&self, key: Key) -> Result<Option<Bytes>, ReplicaError>;

    /// Expires an idle session and drops its content, if all replicas agree that its idle timeout has passed.
    /// `heads` contains each other replica's encoded metadata for the session. Returns whether the session
    /// was expired.
    async fn lapse(&self, key: Key, heads: Vec<Bytes>) -> Result<bool, ReplicaError>;

    /// Returns the keys of up to `items_max` incomplete records in `partition`. A record is partial if this node
    /// has only some of its writes.
    fn partials(&self, partition: Partition, items_max: usize) -> Vec<Key>;

    /// Returns an upper bound on the writes that the records of `partition` contain, as one sequence number
    /// per writing node. It can be ahead of the local log, because a record copied from a peer may contain
    /// writes whose log entries have not arrived yet.
    fn seen_in_records(&self, partition: Partition) -> VersionVector;

    /// Stops trying to restore a record that this node has lost, if a peer has provably deleted that record.
    /// Returns whether the repair was abandoned.
    ///
    /// Call this after a peer reports that it has no record for `key`, and pass the peer's version vector. If
    /// `vector` covers every lost write, the peer once had the record and has deleted it, so there is nothing
    /// to restore.
    async fn forgo(&self, key: Key, vector: &VersionVector) -> Result<bool, ReplicaError>;

    /// Merges entries from other nodes and appends them to the log. An error means that the engine cannot
    /// accept entries now, and that the peer must resend them.
    async fn apply(&self, entries: Vec<LogEntry>) -> Result<ApplyBatchOutcome, ReplicaError>;

    /// Waits until all entries applied so far are synced to disk.
    async fn synced(&self) -> Result<(), ReplicaError>;

    /// Reads about `bytes_max` bytes of entries in `ranges` from the log. Returns at least one entry if there
    /// is any.
    async fn read_log(&self, ranges: &[LogRange], bytes_max: usize) -> LogPage;

    #[deprecated(note = "use `read_log`")]
    #[doc(hidden)]
    async fn entries_after(
        &self,
        partition: Partition,
        origin: Origin,
        seq: u64,
        bytes_max: usize,
    ) -> Option<Vec<LogEntry>> {
        let range = LogRange { partition, origin, after_seq: seq, last_seq_inclusive: u64::MAX };
        let page = self.read_log(&[range], bytes_max).await;
        (!page.entries.is_empty() || page.partitions_with_truncated_log.is_empty()).then_some(page.entries)
    }

    /// Removes old node incarnations from a partition's version vector, so that the vector does not grow with
    /// each restart. The records must already contain all writes of those incarnations.
    fn retire_origins(&self, partition: Partition, origins: RetiredOrigins);

    /// Checks whether this node's disk was restored from an old snapshot. `remembered` is the disk's last
    /// write position before the restart, as a peer remembers it.
    fn check_for_disk_rollback(&self, remembered: DiskHighWaterMark);

    /// Sets the monotonic time until which this node may serve requests from its own state.
    fn allow_serving_requests_until(&self, until: Duration);

    /// Delays local writes until the monotonic time `until`. A zero duration ends the delay.
    fn throttle_writes(&self, until: Duration);

    /// Unstable. Returns whether the log's buffer has room for more than touches and logouts.
    #[doc(hidden)]
    fn has_spare_log_buffer(&self) -> bool {
        true
    }

    /// Merges whole records from a peer into the local ones. `covered` describes which writes the records
    /// contain. For the last chunk of a partition transfer, this also advances the partition's version
    /// vector.
    async fn merge_states(
        &self,
        partition: Partition,
        states: Vec<(Key, Bytes)>,
        covered: WritesInPeerRecords,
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
    async fn read(&self, key: Key) -> Result<RecordWithVersionVectors, ReplicaError>;

    /// Makes all data durable, including records that were merged without a log entry.
    async fn persist(&self) -> Result<(), ReplicaError>;
}

/// Reports replication events to the membership module.
#[async_trait]
pub trait MembershipReporter: Send + Sync + 'static {
    /// Reports that this node has all data of the partitions that layout `layout_version` assigns to it.
    /// Repeating the report is harmless.
    async fn report_synced(&self, layout_version: u64) -> Result<(), ReplicaError>;

    /// Reports that the connection to a peer has closed, so that the membership module contacts the peer
    /// again. The peer may have restarted with a new address or an empty disk.
    fn link_lost(&self, _peer: ReplicaId) {}

    /// Unstable. Reports that `peer` serves under a layout that this node is still waiting for, or is unknown to it.
    #[doc(hidden)]
    fn layout_outdated(&self, _peer: ReplicaId) {}
}
