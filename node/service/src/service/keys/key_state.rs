//! What a transaction has learned about each of its keys.

use bytes::Bytes;
use sojourn_model::session::Key;
use sojourn_replication::PartitionOwner;

use super::KeyStatus;

/// One key of a transaction, with its record and the node that commits its writes.
pub(super) struct TransactionKeyState {
    pub(super) key_name: Bytes,
    pub(super) record_key: Key,
    pub(super) legacy_search_result: Option<LegacyRecordSearchResult>,
    /// The encoded record. Empty if the key has no record.
    pub(super) encoded_record: Bytes,
    pub(super) owner: PartitionOwner,
}

/// The result of searching for the record that currently stores a Redis key. The search is needed because the
/// legacy data format (version 5) created a new, numbered record each time that a deleted or expired key was
/// written again.
pub(super) struct LegacyRecordSearchResult {
    pub(super) legacy_record_number: u32,
    /// The hash of the record that the search found. If the record changes, its hash no longer matches, and
    /// the status and deadline in this result are out of date.
    pub(super) found_record_version: u64,
    /// The status of the key's newest legacy record, such as deleted or expired. Set only if the search found
    /// that all of the key's records have ended.
    pub(super) status_if_no_record_is_live: Option<KeyStatus>,
    /// The latest expiry time that is allowed if the key is created again in a new legacy record, in
    /// milliseconds since the Unix epoch. The new record must not outlive the tombstones of the key's older
    /// records, because readers follow those tombstones to find it.
    pub(super) new_record_deadline_ms_max: Option<u64>,
}

/// One record of a Redis key in the legacy data format (version 5). That format created a new, numbered
/// record each time that a deleted or expired key was written again.
pub(super) struct LegacyRecord {
    pub(super) record_key: Key,
    pub(super) encoded_record: Bytes,
    pub(super) status: KeyStatus,
    /// When the record will be garbage-collected, in milliseconds since the Unix epoch. Set only if the
    /// record uses the legacy data format, and its key is no longer live in it.
    pub(super) retained_until_ms: Option<u64>,
}
