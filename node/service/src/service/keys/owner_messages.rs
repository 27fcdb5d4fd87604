//! The requests that a node sends to the owner of a Redis key, and their responses.

use std::sync::Arc;

use bytes::Bytes;
use sojourn_base::telemetry::RequestMethod;
use sojourn_model::command::{RedisKeyAction, RedisKeyCreationCause, RedisKeyWrite};
use sojourn_model::session::{Key, Partition, ReplicaId};

use super::moved_logins::MovedLogins;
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
    super::accounting::metrics_label_for_write(write) == RequestMethod::Revoke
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

#[derive(Clone, Copy, Debug)]
pub(super) struct ScanOptions {
    pub(super) include_names: bool,
    /// The time at which keys must be live. Without it, each page uses the current time.
    pub(super) at_ms: Option<u64>,
}

/// The result of scanning part of a namespace for live Redis keys: the names found, key counts, and a cursor
/// for resuming the scan.
#[derive(Clone, Debug, Default)]
pub struct ScanResult {
    /// The stored key names, if the scan requested them.
    pub key_names: Vec<Bytes>,
    /// The record keys of `key_names` if the scan requested those, and otherwise of all counted keys.
    pub(super) record_keys: Vec<Key>,
    /// The number of keys under each rule for whether a deleted key may be written again, indexed by the
    /// rule's numeric tag. Each key counts toward the rule that applied at its creation. Index 0 counts keys
    /// with no recorded rule.
    pub key_counts_by_after_delete_rule: [u64; 4],
    /// The number of keys that a scan cannot return, because their records do not store the key's name.
    pub keys_without_stored_name: u64,
    /// The number of keys that have a TTL.
    pub(crate) keys_with_ttl_count: u64,
    /// The number of records examined, including those of other namespaces.
    pub(super) examined_record_count: u64,
    /// The record key after which to resume the scan, or `None` if the scan is complete.
    pub next_cursor: Option<Key>,
}

impl ScanResult {
    pub fn key_count(&self) -> u64 {
        self.key_counts_by_after_delete_rule.iter().sum()
    }

    /// Unstable. Returns each name with its record key. Nodes of the previous release report no record keys.
    #[doc(hidden)]
    pub fn into_named_keys(self) -> impl Iterator<Item = (Bytes, Option<Key>)> {
        let is_complete = self.record_keys.len() == self.key_names.len();
        let mut keys = self.record_keys.into_iter().filter(move |_| is_complete);
        self.key_names.into_iter().map(move |name| (name, keys.next()))
    }

    pub(super) fn merge_page(&mut self, next: Self) {
        self.record_keys.extend(next.record_keys.into_iter().take(LISTED_KEYS_MAX - self.record_keys.len()));
        self.key_names.extend(next.key_names);
        self.key_counts_by_after_delete_rule
            .iter_mut()
            .zip(next.key_counts_by_after_delete_rule)
            .for_each(|(sum, keys)| *sum += keys);
        self.keys_without_stored_name += next.keys_without_stored_name;
        self.keys_with_ttl_count += next.keys_with_ttl_count;
        self.examined_record_count += next.examined_record_count;
        self.next_cursor = next.next_cursor;
    }
}

/// The maximum number of record keys in a [`ScanResult`].
pub(super) const LISTED_KEYS_MAX: usize = 100_000;
