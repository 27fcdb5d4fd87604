//! The metadata that a checkpoint stores for each partition, and its encoding.
//!
//! The first byte is the format version. Numbers are encoded as LEB128.
//!
//! - Version 1 contains the version vectors, the digest (low 64 bits, then high 64 bits), the record count, a
//!   byte that is 1 if the digest must be rebuilt, the count and keys of the incomplete records, and the writes
//!   that records contain ahead of the log.
//! - Version 3 appends the floors of the retired origins, and their last sequence numbers.
//! - Version 4 appends the latest expiry times of the deleted records.
//! - Version 2 marks a released partition that is not yet cleared from the disk. It contains only a block
//!   number. The partition's entries in earlier log blocks are obsolete.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use sojourn_model::session::Key;

use super::ahead_of_log::WritesReceivedAheadOfLog;
use super::deleted_expiries::DeletedExpiries;
use super::vectors::ReceivedDots;
use crate::engine::codec::{ByteReader, MalformedDataError, put_number};
use crate::engine::digest::PartitionDigest;

const FORMAT_VERSION_WITHOUT_RETIRED_ORIGINS: u8 = 1;
const FORMAT_VERSION_FOR_MOVED_PARTITION: u8 = 2;
const FORMAT_VERSION_WITHOUT_EXPIRIES: u8 = 3;
const FORMAT_VERSION_CURRENT: u8 = 4;

/// The state of a partition as it is recorded on disk.
#[derive(Debug, PartialEq, Eq)]
pub(in crate::engine) enum StoredPartition {
    StoredOnThisNode(Box<PartitionMetadata>),
    /// The partition has moved to other nodes, and this disk may still contain some of its data (see
    /// `cleanup::release`).
    MovedToOtherNodes {
        /// The number of the first log block that was started after the partition moved away. The partition's
        /// entries in earlier blocks are obsolete.
        first_log_block_after_move: u64,
    },
}

/// Encodes the placeholder that is stored instead of a partition's metadata after the partition has moved to
/// other nodes. The partition's entries in log blocks before `before_block` are obsolete.
pub(in crate::engine) fn encode_partition_moved_away_marker(before_block: u64) -> Vec<u8> {
    let mut out = vec![FORMAT_VERSION_FOR_MOVED_PARTITION];
    put_number(&mut out, before_block);
    out
}

/// A partition's persistent metadata. It is written in the same batch as the records that it describes.
#[derive(Debug, Default, PartialEq, Eq)]
pub(in crate::engine) struct PartitionMetadata {
    pub(in crate::engine) received_dots: ReceivedDots,
    pub(in crate::engine) digest: PartitionDigest,
    pub(in crate::engine) needs_digest_rebuild: bool,
    pub(in crate::engine) incomplete_record_keys: BTreeSet<Key>,
    pub(in crate::engine) writes_awaiting_log_entries: WritesReceivedAheadOfLog,
    pub(in crate::engine) deleted_expiries: DeletedExpiries,
}

impl PartitionMetadata {
    pub(in crate::engine) fn encode(
        vectors: &ReceivedDots,
        digest: PartitionDigest,
        needs_digest_rebuild: bool,
        partial: &BTreeSet<Key>,
        ahead_of_log: &WritesReceivedAheadOfLog,
        deleted_expiries: &DeletedExpiries,
        now: Duration,
    ) -> Vec<u8> {
        let mut out = vec![FORMAT_VERSION_CURRENT];
        vectors.encode(&mut out);
        put_number(&mut out, digest.digest as u64);
        put_number(&mut out, (digest.digest >> 64) as u64);
        put_number(&mut out, digest.records);
        out.push(u8::from(needs_digest_rebuild));
        put_number(&mut out, partial.len() as u64);
        for key in partial {
            out.extend_from_slice(&key.0);
        }
        ahead_of_log.encode(vectors.gap_free_version_vector(), now, &mut out);
        vectors.encode_retired_origins(&mut out);
        deleted_expiries.encode(&mut out);
        out
    }

    /// Decodes the output of [`Self::encode`] or [`encode_partition_moved_away_marker`].
    ///
    /// # Errors
    /// Returns [`MalformedDataError`] if the bytes are not in either format.
    pub(in crate::engine) fn decode(bytes: Vec<u8>) -> Result<StoredPartition, MalformedDataError> {
        let mut reader = ByteReader::new(Bytes::from(bytes));
        let version = reader.read_byte()?;
        match version {
            FORMAT_VERSION_CURRENT
            | FORMAT_VERSION_WITHOUT_EXPIRIES
            | FORMAT_VERSION_WITHOUT_RETIRED_ORIGINS => {}
            FORMAT_VERSION_FOR_MOVED_PARTITION => {
                let first_log_block_after_move = reader.read_varint()?;
                return if reader.is_empty() {
                    Ok(StoredPartition::MovedToOtherNodes { first_log_block_after_move })
                } else {
                    Err(MalformedDataError)
                };
            }
            _ => return Err(MalformedDataError),
        }
        let mut received_dots = ReceivedDots::decode(&mut reader)?;
        let low = reader.read_varint()?;
        let high = reader.read_varint()?;
        let records = reader.read_varint()?;
        let digest = PartitionDigest { digest: u128::from(high) << 64 | u128::from(low), records };
        let needs_digest_rebuild = reader.read_byte()? != 0;
        let mut incomplete_record_keys = BTreeSet::new();
        for _ in 0..reader.read_varint()? {
            incomplete_record_keys.insert(reader.read_key()?);
        }
        let writes_awaiting_log_entries = WritesReceivedAheadOfLog::decode(&mut reader)?;
        if version != FORMAT_VERSION_WITHOUT_RETIRED_ORIGINS {
            received_dots.decode_retired_origins(&mut reader)?;
        }
        let deleted_expiries = match version {
            FORMAT_VERSION_CURRENT => DeletedExpiries::decode(&mut reader)?,
            _ => DeletedExpiries::unknown(),
        };
        if !reader.is_empty() {
            return Err(MalformedDataError);
        }
        Ok(StoredPartition::StoredOnThisNode(Box::new(Self {
            received_dots,
            digest,
            needs_digest_rebuild,
            incomplete_record_keys,
            writes_awaiting_log_entries,
            deleted_expiries,
        })))
    }
}
