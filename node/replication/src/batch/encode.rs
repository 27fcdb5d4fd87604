//! Encodes log entries into batches to send on a link.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use sojourn_model::session::Origin;
use sojourn_model::session::codec::extract_compression_template;
use sojourn_storage::engine::LogEntry;

use super::history::CompressionHistory;
use super::{
    BATCH_FLAG_COMPRESSED, BATCH_FLAG_HAS_ORIGIN_TABLE, BATCH_FLAG_RELAY_REQUESTED, BATCH_FORMAT_VERSION,
    BatchCodecParams, ENTRY_FLAG_CONFIRMATION_REQUESTED, ENTRY_FLAG_HAS_TEMPLATE_ID,
    ENTRY_FLAG_LAST_IN_BATCH, ENTRY_FLAG_SAME_KEY_AS_PREVIOUS, ENTRY_FLAGS_ORIGIN_INDEX_SHIFT,
    PLAIN_BATCH_FORMAT_VERSION, entry_fields,
};
use crate::varint;

/// The zstd level for batches, which is the fastest standard level. Batches are short, so higher levels gain
/// little.
const COMPRESSION_LEVEL: i32 = 1;

/// Encodes the batches of log entries that this node sends on one replication link. Batches must be sent in
/// the order in which they were encoded.
pub struct LogBatchEncoder {
    context: BatchCodecParams,
    compression_history: CompressionHistory,
}

impl LogBatchEncoder {
    /// Creates an encoder for a newly opened link.
    #[must_use]
    pub fn new(context: BatchCodecParams) -> Self {
        Self { context, compression_history: CompressionHistory::default() }
    }

    /// Encodes `entries` as one batch. The body is compressed if it has at least `compress_bytes_min` bytes
    /// and compression makes it smaller.
    #[must_use]
    pub fn encode(&mut self, entries: &[Arc<LogEntry>], relay: bool, compress_bytes_min: usize) -> Vec<u8> {
        let (has_table, body) = self.encode_body(entries);
        let first_byte = first_byte(BATCH_FORMAT_VERSION, relay, has_table);
        // A compressed batch also carries the uncompressed length, so compression must save more than those
        // few bytes.
        if body.len() >= compress_bytes_min
            && let Ok(compressed) = zstd::bulk::compress(&body, COMPRESSION_LEVEL)
            && compressed.len() + 4 < body.len()
        {
            let mut out = Vec::with_capacity(compressed.len() + 5);
            out.push(first_byte | BATCH_FLAG_COMPRESSED);
            varint::write_varint(&mut out, body.len() as u64);
            out.extend_from_slice(&compressed);
            return out;
        }
        let mut out = Vec::with_capacity(body.len() + 1);
        out.push(first_byte);
        out.extend_from_slice(&body);
        out
    }

    /// Encodes `entries` as a plain batch, which nodes of the previous release reject.
    pub(crate) fn encode_plain(&self, entries: &[Arc<LogEntry>], relay: bool) -> Vec<u8> {
        let origins = assign_origin_indexes(entries, self.context.sender);
        let has_table = origins.len() > 1;
        let bytes: usize = entries.iter().map(|entry| entry.fragment.len() + 32).sum();
        let mut out = Vec::with_capacity(bytes + origins.len() * 8);
        out.push(first_byte(PLAIN_BATCH_FORMAT_VERSION, relay, has_table));
        if has_table {
            write_origin_table(&mut out, &origins);
        }
        for (position, entry) in entries.iter().enumerate() {
            let is_last = position + 1 == entries.len();
            varint::write_varint(&mut out, entry_flags(entry, &origins, is_last));
            varint::write_varint(&mut out, varint::zigzag_encode(entry.seq as i64));
            if !is_last {
                varint::write_varint(&mut out, entry.fragment.len() as u64);
            }
        }
        entries.iter().for_each(|entry| out.extend_from_slice(&entry.key.0));
        entries.iter().for_each(|entry| out.extend_from_slice(&entry.fragment));
        out
    }

    /// Encodes `entries` as an uncompressed batch body. The returned flag is `true` if the body starts with a
    /// table of the nodes that wrote the entries.
    fn encode_body(&mut self, entries: &[Arc<LogEntry>]) -> (bool, Vec<u8>) {
        let origins = assign_origin_indexes(entries, self.context.sender);
        let bytes: usize = entries.iter().map(|entry| entry.fragment.len() + 24).sum();
        let mut out = Vec::with_capacity(bytes + origins.len() * 4);
        let has_table = origins.len() > 1;
        if has_table {
            write_origin_table(&mut out, &origins);
        }
        let mut keys = Vec::with_capacity(entries.len() * 16);
        let mut contents = Vec::with_capacity(bytes);
        let mut previous_key = None;
        for (position, entry) in entries.iter().enumerate() {
            let last = position + 1 == entries.len();
            let same_key = previous_key.replace(entry.key) == Some(entry.key);
            let (template_id, length) = self.encode_fragment(&mut contents, entry);
            let mut flags = entry_flags(entry, &origins, last);
            flags |= if same_key { ENTRY_FLAG_SAME_KEY_AS_PREVIOUS } else { 0 };
            flags |= if template_id.is_some() { ENTRY_FLAG_HAS_TEMPLATE_ID } else { 0 };
            varint::write_varint(&mut out, flags);
            let partition = entry.key.partition(self.context.partition_count);
            let previous_seq = self.compression_history.replace_last_seq(entry.origin, partition, entry.seq);
            varint::write_varint(
                &mut out,
                varint::zigzag_encode(entry.seq.wrapping_sub(previous_seq) as i64),
            );
            if let Some(template_id) = template_id {
                varint::write_varint(&mut out, template_id);
            }
            if !last {
                varint::write_varint(&mut out, length as u64);
            }
            if !same_key {
                keys.extend_from_slice(&entry.key.0);
            }
        }
        out.extend_from_slice(&keys);
        out.extend_from_slice(&contents);
        (has_table, out)
    }

    /// Appends the log entry's payload to `out`. If an earlier payload had the same structure, the receiver
    /// has cached that structure as a template, and only the variable parts are appended.
    ///
    /// Returns the template ID, if one was used, and the length to write in the entry's header.
    fn encode_fragment(&mut self, out: &mut Vec<u8>, entry: &LogEntry) -> (Option<u64>, usize) {
        if let Some((template, fields)) = extract_compression_template(&entry.fragment, entry.seq) {
            let previous_hlc =
                std::mem::replace(&mut self.compression_history.last_timestamp_hlc, fields.timestamp_hlc);
            if let Some(cached_template_id) = self.compression_history.find_cached_template_id(&template) {
                entry_fields::encode_template_values(out, &template, &fields, previous_hlc);
                return (
                    Some(cached_template_id),
                    fields.attribute_values.last().map(Bytes::len).unwrap_or_default(),
                );
            }
            // The decoder derives the same template from the full fragment below, so the template needs no
            // message of its own.
            self.compression_history.cache_template(template);
        }
        out.extend_from_slice(&entry.fragment);
        (None, entry.fragment.len())
    }
}

fn first_byte(version: u8, relay: bool, has_table: bool) -> u8 {
    let mut byte = version << 4;
    byte |= if relay { BATCH_FLAG_RELAY_REQUESTED } else { 0 };
    byte |= if has_table { BATCH_FLAG_HAS_ORIGIN_TABLE } else { 0 };
    byte
}

fn entry_flags(entry: &LogEntry, origins: &BTreeMap<Origin, u64>, is_last: bool) -> u64 {
    let mut flags = origins.get(&entry.origin).copied().unwrap_or_default() << ENTRY_FLAGS_ORIGIN_INDEX_SHIFT;
    flags |= if entry.ack { ENTRY_FLAG_CONFIRMATION_REQUESTED } else { 0 };
    flags |= if is_last { ENTRY_FLAG_LAST_IN_BATCH } else { 0 };
    flags
}

/// Numbers the distinct origins (writing nodes) of `entries` in order of first appearance. `sender` always
/// gets index 0.
fn assign_origin_indexes(entries: &[Arc<LogEntry>], sender: Origin) -> BTreeMap<Origin, u64> {
    let mut origins = BTreeMap::from([(sender, 0)]);
    for entry in entries {
        let next = origins.len() as u64;
        origins.entry(entry.origin).or_insert(next);
    }
    origins
}

fn write_origin_table(out: &mut Vec<u8>, origins: &BTreeMap<Origin, u64>) {
    let mut by_index: Vec<_> = origins.iter().filter(|(_, index)| **index > 0).collect();
    by_index.sort_by_key(|(_, index)| **index);
    varint::write_varint(out, by_index.len() as u64);
    for (origin, _) in by_index {
        varint::write_varint(out, u64::from(origin.replica.0));
        varint::write_varint(out, u64::from(origin.incarnation));
    }
}
