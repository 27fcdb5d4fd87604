//! Decodes batches of log entries that were received on a link.

use bytes::Bytes;
use sojourn_model::session::codec::extract_compression_template;
use sojourn_model::session::{Key, Origin, ReplicaId};
use sojourn_storage::engine::LogEntry;

use super::history::CompressionHistory;
use super::{
    BATCH_FLAG_COMPRESSED, BATCH_FLAG_HAS_ORIGIN_TABLE, BATCH_FLAG_RELAY_REQUESTED, BATCH_FORMAT_VERSION,
    BatchCodecParams, BatchError, BatchLimits, DecodedBatch, ENTRY_FLAG_CONFIRMATION_REQUESTED,
    ENTRY_FLAG_HAS_TEMPLATE_ID, ENTRY_FLAG_LAST_IN_BATCH, ENTRY_FLAG_SAME_KEY_AS_PREVIOUS,
    ENTRY_FLAGS_ORIGIN_INDEX_SHIFT, PLAIN_BATCH_FORMAT_VERSION, entry_fields,
};
use crate::varint::{self, BufferReader};

/// Decodes the batches of log entries that arrive on one replication link. Batches must be decoded in the
/// order in which they were sent.
///
/// After an error, the link must be closed, because the decoder's state may no longer match the encoder's.
pub struct LogBatchDecoder {
    context: BatchCodecParams,
    compression_history: CompressionHistory,
}

impl LogBatchDecoder {
    /// Creates a decoder for a newly opened link.
    #[must_use]
    pub fn new(context: BatchCodecParams) -> Self {
        Self { context, compression_history: CompressionHistory::default() }
    }

    /// Decodes the next batch. Never panics, and allocates memory at most in proportion to `limits`.
    ///
    /// # Errors
    /// [`BatchError`] if the batch exceeds `limits`, is malformed, or has an unsupported version.
    pub fn decode(&mut self, bytes: Bytes, limits: BatchLimits) -> Result<DecodedBatch, BatchError> {
        let mut reader = BufferReader::new(bytes);
        let first_byte = reader.read_byte()?;
        let is_plain = match first_byte >> 4 {
            BATCH_FORMAT_VERSION => false,
            PLAIN_BATCH_FORMAT_VERSION => true,
            version => return Err(BatchError::Version(version)),
        };
        let body = if first_byte & BATCH_FLAG_COMPRESSED == 0 {
            reader.read_remaining()
        } else {
            decompress(&mut reader, limits)?
        };
        check_size_limit("bytes", body.len() as u64, limits.raw_bytes_max)?;
        let mut reader = BufferReader::new(body);
        let mut origins = vec![self.context.sender];
        if first_byte & BATCH_FLAG_HAS_ORIGIN_TABLE != 0 {
            read_origin_table(&mut reader, &mut origins)?;
        }
        let entries = self.decode_entries(&mut reader, &origins, is_plain, limits)?;
        Ok(DecodedBatch { relay: first_byte & BATCH_FLAG_RELAY_REQUESTED != 0, entries })
    }

    fn decode_entries(
        &mut self,
        reader: &mut BufferReader,
        origins: &[Origin],
        is_plain: bool,
        limits: BatchLimits,
    ) -> Result<Vec<LogEntry>, BatchError> {
        let headers = read_headers(reader, origins, limits)?;
        let keys = read_keys(reader, &headers)?;
        let mut entries = Vec::with_capacity(headers.len());
        let mut fragments_bytes = 0;
        for (header, key) in headers.into_iter().zip(keys) {
            let (seq, fragment) = match is_plain {
                true => (header.seq_delta, read_plain_fragment(reader, &header)?),
                false => self.decode_with_history(reader, &header, key)?,
            };
            // Sequence numbers start at 1.
            if seq == 0 {
                return Err(BatchError::Malformed);
            }
            let ack = header.flags & ENTRY_FLAG_CONFIRMATION_REQUESTED != 0;
            let entry = LogEntry { origin: header.origin, seq, key, ack, fragment, trace: None };
            // Expanding a template adds bytes that are not in the body, so the limit is checked again here.
            fragments_bytes += entry.fragment.len() as u64;
            check_size_limit("bytes", fragments_bytes, limits.raw_bytes_max)?;
            entries.push(entry);
        }
        if reader.is_empty() { Ok(entries) } else { Err(BatchError::Malformed) }
    }

    /// Returns an entry's sequence number and fragment.
    fn decode_with_history(
        &mut self,
        reader: &mut BufferReader,
        header: &EntryHeader,
        key: Key,
    ) -> Result<(u64, Bytes), BatchError> {
        let origin = header.origin;
        let partition = key.partition(self.context.partition_count);
        let base_origin =
            if sojourn_model::injected_bug!(DecoderMixesOrigins) { self.context.sender } else { origin };
        let seq = self.compression_history.last_seq(base_origin, partition).wrapping_add(header.seq_delta);
        self.compression_history.replace_last_seq(origin, partition, seq);
        let fragment = match header.compression_template_id {
            Some(template_id) => {
                self.decode_fragment_from_template(reader, template_id, seq, header.content_length_bytes)?
            }
            None => self.add_fragment_to_history(read_plain_fragment(reader, header)?, seq),
        };
        Ok((seq, fragment))
    }

    fn decode_fragment_from_template(
        &mut self,
        reader: &mut BufferReader,
        template: u64,
        seq: u64,
        length: Option<usize>,
    ) -> Result<Bytes, BatchError> {
        let template = self.compression_history.template_by_id(template).ok_or(BatchError::Malformed)?;
        let fields = entry_fields::decode_template_values(
            reader,
            template,
            seq,
            self.compression_history.last_timestamp_hlc,
            length,
        )?;
        let fragment = template.fill_placeholders(&fields);
        self.compression_history.last_timestamp_hlc = fields.timestamp_hlc;
        Ok(fragment)
    }

    /// Adds a log entry's payload that was sent in full to the link's compression history, so that the
    /// history keeps matching the encoder's. Returns the payload unchanged.
    fn add_fragment_to_history(&mut self, fragment: Bytes, seq: u64) -> Bytes {
        if let Some((template, fields)) = extract_compression_template(&fragment, seq) {
            self.compression_history.last_timestamp_hlc = fields.timestamp_hlc;
            self.compression_history.cache_template(template);
        }
        fragment
    }
}

fn read_plain_fragment(reader: &mut BufferReader, header: &EntryHeader) -> Result<Bytes, BatchError> {
    if header.compression_template_id.is_some() {
        return Err(BatchError::Malformed);
    }
    Ok(reader.read_bytes(header.content_length_bytes.unwrap_or(reader.remaining_len()))?)
}

fn check_size_limit(unit: &'static str, actual: u64, limit: usize) -> Result<(), BatchError> {
    if actual > limit as u64 { Err(BatchError::TooBig { what: unit, actual, limit }) } else { Ok(()) }
}

fn decompress(reader: &mut BufferReader, limits: BatchLimits) -> Result<Bytes, BatchError> {
    let raw_bytes = reader.read_varint()?;
    // Check the declared size first, so that a small batch cannot force a large allocation.
    check_size_limit("bytes", raw_bytes, limits.raw_bytes_max)?;
    let capacity = usize::try_from(raw_bytes).map_err(|_| BatchError::Malformed)?;
    let raw =
        zstd::bulk::decompress(&reader.read_remaining(), capacity).map_err(|_| BatchError::Malformed)?;
    if raw.len() == capacity { Ok(Bytes::from(raw)) } else { Err(BatchError::Malformed) }
}

fn read_origin_table(reader: &mut BufferReader, origins: &mut Vec<Origin>) -> Result<(), BatchError> {
    let count: usize = reader.read_varint_as()?;
    // Each origin takes at least two bytes. This check keeps a forged count from causing a large allocation.
    if count > reader.remaining_len() / 2 {
        return Err(BatchError::Malformed);
    }
    for _ in 0..count {
        let replica = ReplicaId(reader.read_varint_as()?);
        origins.push(Origin { replica, incarnation: reader.read_varint_as()? });
    }
    Ok(())
}

/// The header of one log entry in a batch. A batch stores all headers first, then all keys, then all
/// contents.
struct EntryHeader {
    flags: u64,
    origin: Origin,
    seq_delta: u64,
    compression_template_id: Option<u64>,
    /// The length of the entry's payload in bytes. `None` for the batch's last entry, which extends to the
    /// end of the batch.
    ///
    /// If the payload is compressed (`template_id` is set), this is only the length of its last attribute
    /// value.
    content_length_bytes: Option<usize>,
}

fn read_headers(
    reader: &mut BufferReader,
    origins: &[Origin],
    limits: BatchLimits,
) -> Result<Vec<EntryHeader>, BatchError> {
    let mut headers: Vec<EntryHeader> = Vec::with_capacity(16);
    while !reader.is_empty()
        && headers.last().is_none_or(|header| header.flags & ENTRY_FLAG_LAST_IN_BATCH == 0)
    {
        check_size_limit("entries", headers.len() as u64 + 1, limits.entries_max)?;
        let flags = reader.read_varint()?;
        let origin_index =
            usize::try_from(flags >> ENTRY_FLAGS_ORIGIN_INDEX_SHIFT).map_err(|_| BatchError::Malformed)?;
        let origin = *origins.get(origin_index).ok_or(BatchError::Malformed)?;
        let seq_delta = varint::zigzag_decode(reader.read_varint()?) as u64;
        let compression_template_id =
            if flags & ENTRY_FLAG_HAS_TEMPLATE_ID != 0 { Some(reader.read_varint()?) } else { None };
        let content_length_bytes =
            if flags & ENTRY_FLAG_LAST_IN_BATCH != 0 { None } else { Some(reader.read_varint_as()?) };
        headers.push(EntryHeader { flags, origin, seq_delta, compression_template_id, content_length_bytes });
    }
    Ok(headers)
}

fn read_keys(reader: &mut BufferReader, headers: &[EntryHeader]) -> Result<Vec<Key>, BatchError> {
    let mut keys: Vec<Key> = Vec::with_capacity(headers.len());
    for header in headers {
        let key = match keys.last() {
            Some(previous) if header.flags & ENTRY_FLAG_SAME_KEY_AS_PREVIOUS != 0 => *previous,
            None if header.flags & ENTRY_FLAG_SAME_KEY_AS_PREVIOUS != 0 => return Err(BatchError::Malformed),
            _ => <[u8; 16]>::try_from(&reader.read_bytes(16)?[..])
                .map(Key)
                .map_err(|_| BatchError::Malformed)?,
        };
        keys.push(key);
    }
    Ok(keys)
}
