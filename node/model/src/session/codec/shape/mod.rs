//! Compresses fragments by splitting each into a reusable template (also called its *shape*) and the values
//! for the template's placeholders.
//!
//! A node's writes repeat a few templates. They have the same namespace, timeouts and attribute names, and
//! differ in their timestamps, sequence numbers and values. Once two nodes have both cached a template, they
//! need to send only the placeholder values.
//!
//! Only touches and attribute writes use templates. Logins, counters, sets and revocations are too rare and
//! varied.

use bytes::Bytes;

use super::origins::OriginTable;
use super::read::Reader;
use super::write::Writer;
use super::{CREATION_TIME_EPOCH_MS, DecodeError, RecordSection, header};
use crate::session::hlc::from_wall_ms;

/// The maximum size of the constant bytes in a compression template. A write that needs more is replicated
/// without a template.
const TEMPLATE_LITERAL_BYTES_MAX: usize = 256;

/// The maximum number of placeholders in a `FragmentTemplate`. A change that needs more is sent without a
/// template.
const PLACEHOLDERS_MAX: usize = 64;

/// A template for compressing encoded writes during replication. It contains the bytes that similar writes
/// share, and placeholders for the fields that vary, such as timestamps and values.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct FragmentTemplate {
    literal_bytes: Vec<u8>,
    /// The placeholders, each with the offset in `literal_bytes` at which it is inserted, sorted by offset.
    placeholders: Vec<(u16, Placeholder)>,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Placeholder {
    CreationTimestamp,
    LastSeenTime,
    /// The sequence number of the write.
    WriteSeq,
    /// The sequence number of an earlier write that the encoded write causally depends on.
    CausalContextSeq,
    WriteTimestamp,
    /// An attribute value, with the two-bit code of its type (raw bytes, text or JSON).
    AttributeValue(u8),
}

/// The fields that vary between similar replicated writes, such as timestamps and attribute values. They fill
/// the placeholders of a `FragmentTemplate`.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct PlaceholderValues {
    /// The write's sequence number, which orders it among the writes that its node has accepted for the
    /// partition.
    pub write_seq: u64,
    /// When the write was made, as a hybrid logical clock timestamp. A write that sets no attributes has no
    /// timestamp of its own, so the session's last-use time is used instead.
    pub timestamp_hlc: u64,
    /// The hybrid logical clock timestamp of the session's creation.
    pub created_hlc: u64,
    /// The time of the session's last use, in milliseconds since the Unix epoch.
    pub last_seen_ms: u64,
    /// The sequence numbers in the causal context (version vector) of each written attribute, in encoding
    /// order.
    pub causal_context_seqs: Vec<u64>,
    /// The written attribute values, in encoding order.
    pub attribute_values: Vec<Bytes>,
}

impl FragmentTemplate {
    /// Returns whether the writes that are compressed with this template include the session's last-use time,
    /// [`PlaceholderValues::last_seen_ms`].
    pub fn has_last_seen_placeholder(&self) -> bool {
        self.placeholders.iter().any(|(_, placeholder)| *placeholder == Placeholder::LastSeenTime)
    }

    /// Returns how many sequence numbers of earlier writes this template leaves blank.
    /// `PlaceholderValues::causal_context_seqs` must supply that many.
    pub fn causal_context_seq_count(&self) -> usize {
        self.placeholders
            .iter()
            .filter(|(_, placeholder)| *placeholder == Placeholder::CausalContextSeq)
            .count()
    }

    /// Returns how many attribute values are needed to fill in this template.
    pub fn attribute_value_count(&self) -> usize {
        self.placeholders
            .iter()
            .filter(|(_, placeholder)| matches!(placeholder, Placeholder::AttributeValue(_)))
            .count()
    }

    /// Decompresses a replicated write by inserting `fields`, such as its timestamps and values, into this
    /// template's placeholders.
    ///
    /// Missing fields are written as 0 or empty, and surplus fields are ignored.
    pub fn fill_placeholders(&self, fields: &PlaceholderValues) -> Bytes {
        let values_bytes: usize = fields.attribute_values.iter().map(Bytes::len).sum();
        let bytes = self.literal_bytes.len() + self.placeholders.len() * 8 + values_bytes;
        let mut out = Writer::new(bytes);
        let created_ms = fields.created_hlc >> 16;
        let mut seen = fields.causal_context_seqs.iter();
        let mut values = fields.attribute_values.iter();
        let mut copied_until = 0;
        for &(offset, placeholder) in &self.placeholders {
            let offset = usize::from(offset);
            out.write_raw(self.literal_bytes.get(copied_until..offset).unwrap_or_default());
            copied_until = offset;
            match placeholder {
                Placeholder::CreationTimestamp => out.write_hlc(fields.created_hlc, CREATION_TIME_EPOCH_MS),
                Placeholder::LastSeenTime => out.write_varint(fields.last_seen_ms.wrapping_sub(created_ms)),
                Placeholder::WriteSeq => out.write_varint(fields.write_seq),
                Placeholder::CausalContextSeq => out.write_varint(seen.next().copied().unwrap_or_default()),
                Placeholder::WriteTimestamp => out.write_hlc(fields.timestamp_hlc, created_ms),
                Placeholder::AttributeValue(kind) => {
                    let value = values.next().map(Bytes::as_ref).unwrap_or_default();
                    out.write_varint((value.len() as u64) << 2 | u64::from(kind));
                    out.write_raw(value);
                }
            }
        }
        out.write_raw(self.literal_bytes.get(copied_until..).unwrap_or_default());
        out.finish()
    }
}

/// Splits an encoded change (`fragment`) into a reusable template and the values for its placeholders.
/// `write_seq` is the sequence number of the write. Returns `None` if the change is not suitable for a
/// template.
///
/// The result depends only on the arguments, and [`FragmentTemplate::fill_placeholders`] reverses the split.
pub fn split_into_template_and_values(
    fragment: &Bytes,
    write_seq: u64,
) -> Option<(FragmentTemplate, PlaceholderValues)> {
    let mut splitter = FragmentSplitter {
        fragment,
        reader: Reader::new(fragment, PLACEHOLDERS_MAX),
        consumed_offset: 0,
        template: FragmentTemplate {
            literal_bytes: Vec::with_capacity(64),
            placeholders: Vec::with_capacity(8),
        },
        placeholder_values: PlaceholderValues { write_seq, ..PlaceholderValues::default() },
        is_write_timestamp_parsed: false,
    };
    splitter.split_header().and_then(|()| splitter.split_body()).ok()?;
    splitter.copy_literals_until(fragment.len());
    let FragmentSplitter { template, placeholder_values, .. } = splitter;
    let fits = template.literal_bytes.len() <= TEMPLATE_LITERAL_BYTES_MAX
        && template.placeholders.len() <= PLACEHOLDERS_MAX;
    // Verify the round trip, so that the receiver gets exactly the same bytes even if the fragment is
    // malformed.
    (fits && template.fill_placeholders(&placeholder_values) == *fragment)
        .then_some((template, placeholder_values))
}

/// A parser that prepares an encoded session change for compression. It separates the values that vary
/// between similar changes from the bytes that stay constant (the template).
struct FragmentSplitter<'a> {
    fragment: &'a Bytes,
    reader: Reader<'a>,
    /// How many bytes of the encoded write have been added to the template so far, either literally or as
    /// placeholders.
    consumed_offset: usize,
    template: FragmentTemplate,
    placeholder_values: PlaceholderValues,
    is_write_timestamp_parsed: bool,
}

const NO_REUSABLE_TEMPLATE_ERROR: DecodeError = DecodeError::Malformed("fragment has no reusable shape");

impl<'a> FragmentSplitter<'a> {
    fn split_header(&mut self) -> Result<(), DecodeError> {
        let flags = self.reader.read_byte()?;
        let (generation, _) = header::read_generation(&mut self.reader, flags)?;
        // The epoch of a delete is unique, so its shape would never be reused and would only evict useful
        // ones.
        if generation.epoch_as_gc_interval_count().is_none() || flags & header::REVOKED_FLAG != 0 {
            return Err(NO_REUSABLE_TEMPLATE_ERROR);
        }
        self.reader.read_prefixed_str()?;
        OriginTable::read_from(&mut self.reader)?;
        self.placeholder_values.created_hlc = self
            .read_placeholder_value(Placeholder::CreationTimestamp, |reader| {
                reader.read_hlc(CREATION_TIME_EPOCH_MS)
            })?;
        // The lifetime and the idle timeout rarely vary, so they stay in the shape.
        self.reader.read_varint()?;
        self.reader.read_varint()?;
        Ok(())
    }

    fn split_body(&mut self) -> Result<(), DecodeError> {
        let sections = RecordSection::read_mask(&mut self.reader)?;
        if sections & !(RecordSection::LastSeen as u8 | RecordSection::Attributes as u8) != 0 {
            return Err(NO_REUSABLE_TEMPLATE_ERROR);
        }
        if RecordSection::LastSeen.is_in_mask(sections) {
            let offset_ms = self.read_placeholder_value(Placeholder::LastSeenTime, Reader::read_varint)?;
            self.placeholder_values.last_seen_ms =
                (self.placeholder_values.created_hlc >> 16).wrapping_add(offset_ms);
            self.placeholder_values.timestamp_hlc = from_wall_ms(self.placeholder_values.last_seen_ms);
        }
        let mut more = RecordSection::Attributes.is_in_mask(sections);
        while more {
            more = self.reader.read_name()?.1;
            self.split_attribute_register()?;
        }
        self.reader.finish()
    }

    /// Parses one attribute of an encoded write, and adds it to the compression template. Bytes that vary
    /// between writes become placeholders.
    ///
    /// Fails unless the attribute contains exactly one write, with the sequence number `write_seq`.
    fn split_attribute_register(&mut self) -> Result<(), DecodeError> {
        let head = self.reader.read_varint()?;
        let seq = self.read_placeholder_value(Placeholder::WriteSeq, Reader::read_varint)?;
        if head & 1 != 0 || seq != self.placeholder_values.write_seq {
            return Err(NO_REUSABLE_TEMPLATE_ERROR);
        }
        if head & 2 != 0 {
            for _ in 0..self.reader.read_varint()? {
                self.reader.count_item_against_limit()?;
                self.reader.read_varint()?;
                let seen = self.read_placeholder_value(Placeholder::CausalContextSeq, Reader::read_varint)?;
                self.placeholder_values.causal_context_seqs.push(seen);
            }
        }
        let created_ms = self.placeholder_values.created_hlc >> 16;
        let stamp =
            self.read_placeholder_value(Placeholder::WriteTimestamp, |reader| reader.read_hlc(created_ms))?;
        // The variable fields include only one timestamp, so all attribute writes must share it.
        if self.is_write_timestamp_parsed && self.placeholder_values.timestamp_hlc != stamp {
            return Err(NO_REUSABLE_TEMPLATE_ERROR);
        }
        self.placeholder_values.timestamp_hlc = stamp;
        self.is_write_timestamp_parsed = true;
        self.split_value()
    }

    fn split_value(&mut self) -> Result<(), DecodeError> {
        let start = self.reader.position();
        let head = self.reader.read_usize()?;
        // 0 encodes a removal, which has no value and stays in the shape.
        if head != 0 {
            let value = self.reader.read_shared_bytes(head >> 2)?;
            self.add_placeholder(start, Placeholder::AttributeValue(head as u8 & 3))?;
            self.placeholder_values.attribute_values.push(value);
        }
        Ok(())
    }

    fn read_placeholder_value(
        &mut self,
        placeholder: Placeholder,
        read: impl FnOnce(&mut Reader<'a>) -> Result<u64, DecodeError>,
    ) -> Result<u64, DecodeError> {
        let start = self.reader.position();
        let number = read(&mut self.reader)?;
        self.add_placeholder(start, placeholder)?;
        Ok(number)
    }

    fn add_placeholder(&mut self, start: usize, placeholder: Placeholder) -> Result<(), DecodeError> {
        self.reader.count_item_against_limit()?;
        self.copy_literals_until(start);
        let offset =
            u16::try_from(self.template.literal_bytes.len()).map_err(|_| NO_REUSABLE_TEMPLATE_ERROR)?;
        self.template.placeholders.push((offset, placeholder));
        self.consumed_offset = self.reader.position();
        Ok(())
    }

    fn copy_literals_until(&mut self, end: usize) {
        self.template
            .literal_bytes
            .extend_from_slice(self.fragment.get(self.consumed_offset..end).unwrap_or_default());
    }
}

#[cfg(test)]
mod tests;
