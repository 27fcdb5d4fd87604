//! The wire format for batches of log entries that nodes send to each other.
//!
//! ```text
//! batch   = start raw_bytes? body           body is a zstd frame if the compressed flag is set
//! start   = 1 byte: version (high 4 bits), relay, compressed, has_table
//! body    = table? header* key* content*
//! table   = count (replica incarnation)*    origins 1..; origin 0 is the sender
//! header  = flags seq template? length?     one per entry
//! flags   = varint: origin << 4 | has_template << 3 | same_key << 2 | last << 1 | ack
//! content = fragment | fields
//! ```
//!
//! All numbers are varints. `seq` is the zigzag-encoded difference from the link's previous entry with the
//! same origin and partition, or from 0 for the first such entry. The partition is derived from the key. An
//! entry with `same_key` omits its key and reuses the previous one. `length` is the length of the fragment,
//! or of the last value in `fields`. The `last` entry has no length and extends to the end of the body.
//! Headers are stored together because they are similar, and so compress well.
//!
//! A *fragment* is the change that one write made. Its *template* is the structure that it shares with other
//! fragments, such as its namespace and attribute names. The first fragment of each template is sent in full,
//! and both ends of the link cache the template (`history`). Later fragments with that template consist of a
//! template ID and the per-entry fields (`entry_fields`). When the sender changes one short attribute, the
//! entry then costs only its value, its key and about ten bytes.
//!
//! A *plain* batch has version 2, and neither uses nor changes the link's history: `seq` is the difference from 0, and there
//! are no templates. Neighbors of data format 13 send these, because CPU time costs more than traffic within a region.

use sojourn_model::session::Origin;
use sojourn_storage::engine::LogEntry;

use super::varint::ReadError;

mod decode;
mod encode;
mod entry_fields;
mod history;

pub use decode::LogBatchDecoder;
pub use encode::LogBatchEncoder;

#[doc(hidden)]
pub use crate::compat::batch::*;

/// The version of the batch format, stored in the high four bits of the first byte.
const BATCH_FORMAT_VERSION: u8 = 1;
const PLAIN_BATCH_FORMAT_VERSION: u8 = 2;
const BATCH_FLAG_RELAY_REQUESTED: u8 = 1;
const BATCH_FLAG_COMPRESSED: u8 = 2;
const BATCH_FLAG_HAS_ORIGIN_TABLE: u8 = 4;

const ENTRY_FLAG_CONFIRMATION_REQUESTED: u64 = 1;
const ENTRY_FLAG_LAST_IN_BATCH: u64 = 2;
const ENTRY_FLAG_SAME_KEY_AS_PREVIOUS: u64 = 4;
const ENTRY_FLAG_HAS_TEMPLATE_ID: u64 = 8;
const ENTRY_FLAGS_ORIGIN_INDEX_SHIFT: u32 = 4;

/// The parameters for encoding and decoding batches of log entries. Both ends of a replication link know them
/// in advance, so batches omit them.
#[derive(Clone, Copy, Debug)]
pub struct BatchCodecParams {
    /// The sending node's replica ID and current incarnation (a number that increases with each restart).
    pub sender: Origin,
    /// The number of partitions in the cluster.
    pub partition_count: u32,
}

/// The size limits that a receiver enforces on each batch.
#[derive(Clone, Copy, Debug)]
pub struct BatchLimits {
    /// The maximum size of a batch after decompression, in bytes.
    pub raw_bytes_max: usize,
    /// The maximum number of entries in a batch.
    pub entries_max: usize,
}

/// The reason why a batch was rejected. No entry of a rejected batch is applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BatchError {
    /// The batch has a format version that this node does not support.
    #[error("the batch has version {0}, but this node supports version {BATCH_FORMAT_VERSION}")]
    Version(u8),
    /// The batch is truncated, or contains an invalid value.
    #[error("the batch is malformed")]
    Malformed,
    /// The batch exceeds one of the receiver's size limits.
    #[error("the batch has {actual} {what}, but the limit is {limit}")]
    TooBig {
        /// The unit of the exceeded limit: `"bytes"` or `"entries"`.
        what: &'static str,
        /// The size that exceeded the limit.
        actual: u64,
        /// The maximum number of bytes or entries that the receiver accepts in one batch.
        limit: usize,
    },
}

impl From<ReadError> for BatchError {
    fn from(_: ReadError) -> Self {
        Self::Malformed
    }
}

/// The contents of a received batch, after decoding.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DecodedBatch {
    /// Whether the receiver must forward the entries to the other replicas in its region.
    pub relay: bool,
    /// The log entries, in the order in which they were sent.
    pub entries: Vec<LogEntry>,
}

#[cfg(test)]
mod tests;
