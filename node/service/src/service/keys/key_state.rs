//! What a transaction has learned about each of its keys.

use bytes::Bytes;
use sojourn_model::session::Key;
use sojourn_replication::PartitionOwner;

use super::RedisKeyStatus;

/// One key of a transaction, with its record and the node that commits its writes.
pub(super) struct TransactionKeyState {
    pub(super) key_name: Bytes,
    pub(super) record_key: Key,
    pub(super) old_format_record_search: Option<OldFormatRecordSearchResult>,
    /// The encoded record. Empty if the key has no record.
    pub(super) encoded_record: Bytes,
    pub(super) owner: PartitionOwner,
}

/// The result of searching for the record that currently stores a Redis key. The search is needed because the
/// legacy data format (version 5) created a new, numbered record each time that a deleted or expired key was
/// written again.
pub(super) struct OldFormatRecordSearchResult {
    pub(super) key_recreation_count: u32,
    /// The hash of the Redis key's record at the time of the search. Once the record has a different hash,
    /// this result's status is out of date.
    pub(super) found_record_hash: u64,
    /// Why the Redis key no longer exists, such as deleted or expired, according to its newest record. `None`
    /// if one of the key's records is still live.
    pub(super) status_if_no_record_is_live: Option<RedisKeyStatus>,
}

/// One record of a Redis key in the legacy data format (version 5). That format created a new, numbered
/// record each time that a deleted or expired key was written again.
pub(super) struct OldFormatRecord {
    pub(super) record_key: Key,
    pub(super) encoded_record: Bytes,
    pub(super) status: RedisKeyStatus,
    /// Whether the record is in data format 5, and its Redis key has expired or was deleted.
    pub(super) has_ended: bool,
}
