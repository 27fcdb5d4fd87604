//! What a transaction has learned about each of its keys.

use bytes::Bytes;
use sojourn_model::session::Key;
use sojourn_replication::PartitionOwner;

use super::KeyStatus;

/// One key of a transaction, with its record and the node that commits its writes.
pub(super) struct TransactionKeyState {
    pub(super) key_name: Bytes,
    pub(super) record_key: Key,
    pub(super) legacy_search_result: Option<LegacySearchResult>,
    /// The encoded record. Empty if the key has no record.
    pub(super) encoded_record: Bytes,
    pub(super) owner: PartitionOwner,
}

/// The result of searching for a key's current record among its legacy generations, the numbered records that
/// data format 5 created for each reuse of the key.
pub(super) struct LegacySearchResult {
    pub(super) legacy_generation: u32,
    /// The hash of the found record at the time of the search. `last_ended_status` and
    /// `absolute_deadline_ms_max` are valid only while the record still has this hash.
    pub(super) record_version: u64,
    /// If the key is not live in any of its numbered records from data format 5, its status in the most
    /// recent one.
    pub(super) last_ended_status: Option<KeyStatus>,
    /// The latest absolute deadline that a new record in data format 5 may have, in milliseconds since the
    /// Unix epoch. The record must not outlive the tombstones of the key's earlier records, because the
    /// search needs them to find it.
    pub(super) absolute_deadline_ms_max: Option<u64>,
}

/// One of the numbered records that data format 5 created for each reuse of a key.
pub(super) struct LegacyRecord {
    pub(super) record_key: Key,
    pub(super) encoded_record: Bytes,
    pub(super) status: KeyStatus,
    /// When the record will be garbage-collected, in milliseconds since the Unix epoch. Set only for a record
    /// in data format 5 that is no longer live.
    pub(super) retained_until_ms: Option<u64>,
}
