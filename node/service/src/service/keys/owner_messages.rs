//! The requests that a node sends to the owner of a Redis key, and their responses.

use std::sync::Arc;

use bytes::Bytes;
use sojourn_base::telemetry::RequestMethod;
use sojourn_model::command::{RedisKeyAction, RedisKeyCreationCause, RedisKeyWrite};
use sojourn_model::session::{Key, Partition, ReplicaId};

use super::ScanResult;
use super::moved_logins::MovedLogins;
use super::scan::ScanOptions;
use crate::coordinator::RequestPriority;

/// A request to a partition's owner, the replica that commits the partition's Redis writes in its region. All
/// keys in the request have the same owner.
#[derive(Clone, Debug)]
pub(super) struct PartitionOwnerRequest {
    pub(super) namespace: Arc<str>,
    /// The keys in ascending order, which is the order in which they are locked.
    pub(super) record_keys: Vec<Key>,
    pub operation: PartitionOwnerOperation,
}

#[derive(Clone, Debug)]
pub(super) enum PartitionOwnerOperation {
    Read(ReadRequest),
    /// Applies the writes, and releases the locks.
    Commit(CommitRequest),
    /// Returns the log entries of the writes, and keeps the keys locked for their staged commit.
    Prepare(CommitRequest),
    /// Updates the session lists and waits for the quorum, after a staged commit.
    Finish {
        transaction_id: u64,
    },
    /// Keeps a copy of a whole commit, to finish it if `coordinator` is evicted. Only an unfinalized cluster needs it.
    StandBy {
        coordinator: ReplicaId,
        commit: CommitRequest,
    },
    /// Releases the locks of a transaction, and forgets its commit.
    Abort {
        transaction_id: u64,
    },
    /// Scans one page of a partition's records. The cursor is the first of the request's `record_keys`;
    /// without a cursor, the scan starts at the beginning.
    Scan {
        partition: Partition,
        records_max: usize,
        options: ScanOptions,
    },
    /// Returns the cached scripts with these hashes, as records.
    FetchScripts(Vec<Bytes>),
    FlushScripts,
    /// Replicates the recipient's lazy TTL refreshes of the keys, and pauses further ones.
    PauseRefreshes,
    /// Applies an encrypted update to the recipient's copy of the sender's expiry queue.
    CopyExpiries(Bytes),
}

/// Reads the keys' records, and locks the keys unless `transaction_id` is 0.
#[derive(Clone, Copy, Debug)]
pub(super) struct ReadRequest {
    pub(super) transaction_id: u64,
    /// The node whose eviction ends the locks.
    pub(super) coordinator: Option<ReplicaId>,
    pub(super) needs_cross_region_lookup: bool,
    /// Whether the response must show only acknowledged writes, because no commit follows that would wait for them.
    pub(super) waits_for_acknowledgment: bool,
    pub(super) priority: RequestPriority,
}

impl ReadRequest {
    pub(super) fn without_locks(priority: RequestPriority) -> Self {
        Self {
            transaction_id: 0,
            coordinator: None,
            needs_cross_region_lookup: false,
            waits_for_acknowledgment: false,
            priority,
        }
    }
}

impl PartitionOwnerOperation {
    pub(super) fn priority(&self) -> RequestPriority {
        match self {
            Self::Commit(commit) | Self::Prepare(commit)
                if commit.writes.iter().any(|(_, write)| ends_key(write)) =>
            {
                RequestPriority::Logout
            }
            Self::Read(read) => read.priority,
            _ => RequestPriority::Normal,
        }
    }
}

/// Returns whether `write` is a delete, or a logout that keeps the content readable.
pub(super) fn ends_key(write: &RedisKeyWrite) -> bool {
    super::write::metrics_label_for_write(write) == RequestMethod::Revoke
}

pub(super) fn is_delete(write: &RedisKeyWrite) -> bool {
    matches!(write.action, RedisKeyAction::Delete { .. })
}

/// Returns whether `write` deletes its key, even if it also creates the key again.
pub(super) fn deletes_key(write: &RedisKeyWrite) -> bool {
    match &write.action {
        RedisKeyAction::Delete { .. } => true,
        RedisKeyAction::CreateOrReplace(birth) => {
            birth.creation_cause == RedisKeyCreationCause::DeleteAndRecreate
        }
        RedisKeyAction::Update => false,
    }
}

/// The writes that a transaction sends to one partition owner, with the record versions that the writes are
/// based on.
#[derive(Clone, Debug)]
pub(super) struct CommitRequest {
    pub(super) transaction_id: u64,
    /// For each key, the version of the record that the transaction read.
    pub(super) expected_versions: Vec<u64>,
    /// The writes, each with the index of its key in the request.
    pub(super) writes: Vec<(usize, RedisKeyWrite)>,
    pub(super) moved_logins: MovedLogins,
    /// Whether other requests of the transaction may already have been applied, so that it cannot restart after a
    /// conflict. That happens only without staging.
    pub(super) is_part_of_multi_request_commit: bool,
}

impl CommitRequest {
    pub(super) fn only_deletes(&self) -> bool {
        !self.writes.is_empty() && self.writes.iter().all(|(_, write)| ends_key(write))
    }
}

#[derive(Debug)]
pub(super) struct PreparedWrites {
    /// The log entry of each write, in order.
    pub(super) entries: Vec<Bytes>,
    /// The keys stay locked only under this set.
    pub(super) serving_hash: u64,
    pub(super) needs_finish: bool,
}

#[derive(Debug)]
pub(super) enum PartitionOwnerResponse {
    /// The records of the requested keys, in order, with empty bytes for a missing record. If the records do
    /// not fit in one message, the response has only the first ones, and always at least one.
    Records(Vec<Bytes>),
    Done,
    Prepared(PreparedWrites),
    ScanPage(ScanResult),
    /// The responding node does not currently own the keys' partitions, or cannot accept the request right
    /// now. Nothing was changed, so the sender can retry.
    NotOwner,
    /// A key is locked, or has changed since it was read. Nothing was changed.
    Conflict,
}
