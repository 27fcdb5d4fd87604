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
use super::write::RecordWriter;
use super::{CREATION_TIME_EPOCH_MS, DecodeError, RecordSection, header};
use crate::session::hlc::timestamp_from_wall_ms;
use crate::session::owner::OWNER_HEAD_BYTES;
use crate::session::reserved::RESERVED_SET;

/// The maximum size of the constant bytes in a compression template. A write that needs more is replicated
/// without a template.
const CONSTANT_BYTES_PER_TEMPLATE_MAX: usize = 256;

/// The maximum number of placeholders in a `FragmentTemplate`. A change that needs more is sent without a
/// template.
const PLACEHOLDERS_PER_TEMPLATE_MAX: usize = 64;

/// A template for compressing encoded writes during replication. It contains the bytes that similar writes
/// share, and placeholders for the fields that vary, such as timestamps and values.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct FragmentTemplate {
    literal_bytes: Vec<u8>,
    /// The placeholders, each with the offset in `literal_bytes` at which it is inserted, sorted by offset.
    placeholders: Vec<(u16, TemplatePlaceholder)>,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum TemplatePlaceholder {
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
pub struct WriteTemplateValues {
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
    /// [`WriteTemplateValues::last_seen_ms`].
    pub fn has_last_seen_time_placeholder(&self) -> bool {
        self.placeholders.iter().any(|(_, placeholder)| *placeholder == TemplatePlaceholder::LastSeenTime)
    }

    /// Returns how many sequence numbers of earlier writes this template leaves blank.
    /// `WriteTemplateValues::causal_context_seqs` must supply that many.
    pub fn causal_context_seq_count(&self) -> usize {
        self.placeholders
            .iter()
            .filter(|(_, placeholder)| *placeholder == TemplatePlaceholder::CausalContextSeq)
            .count()
    }

    /// Returns how many attribute values are needed to fill in this template.
    pub fn attribute_value_count(&self) -> usize {
        self.placeholders
            .iter()
            .filter(|(_, placeholder)| matches!(placeholder, TemplatePlaceholder::AttributeValue(_)))
            .count()
    }

    /// Decompresses a replicated write by inserting `fields`, such as its timestamps and values, into this
    /// template's placeholders.
    ///
    /// Missing fields are written as 0 or empty, and surplus fields are ignored.
    pub fn fill_placeholders(&self, fields: &WriteTemplateValues) -> Bytes {
        let values_bytes: usize = fields.attribute_values.iter().map(Bytes::len).sum();
        let bytes = self.literal_bytes.len() + self.placeholders.len() * 8 + values_bytes;
        let mut out = RecordWriter::new(bytes);
        let created_ms = fields.created_hlc >> 16;
        let mut seen = fields.causal_context_seqs.iter();
        let mut values = fields.attribute_values.iter();
        let mut copied_until = 0;
        for &(offset, placeholder) in &self.placeholders {
            let offset = usize::from(offset);
            out.write_raw(self.literal_bytes.get(copied_until..offset).unwrap_or_default());
            copied_until = offset;
            match placeholder {
                TemplatePlaceholder::CreationTimestamp => {
                    out.write_hlc(fields.created_hlc, CREATION_TIME_EPOCH_MS)
                }
                TemplatePlaceholder::LastSeenTime => {
                    out.write_varint(fields.last_seen_ms.wrapping_sub(created_ms))
                }
                TemplatePlaceholder::WriteSeq => out.write_varint(fields.write_seq),
                TemplatePlaceholder::CausalContextSeq => {
                    out.write_varint(seen.next().copied().unwrap_or_default())
                }
                TemplatePlaceholder::WriteTimestamp => out.write_hlc(fields.timestamp_hlc, created_ms),
                TemplatePlaceholder::AttributeValue(kind) => {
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
pub fn extract_compression_template(
    fragment: &Bytes,
    write_seq: u64,
) -> Option<(FragmentTemplate, WriteTemplateValues)> {
    let mut splitter = TemplateExtractor {
        fragment,
        reader: Reader::new(fragment, PLACEHOLDERS_PER_TEMPLATE_MAX),
        consumed_offset: 0,
        template: FragmentTemplate {
            literal_bytes: Vec::with_capacity(64),
            placeholders: Vec::with_capacity(8),
        },
        placeholder_values: WriteTemplateValues { write_seq, ..WriteTemplateValues::default() },
        has_parsed_write_timestamp: false,
    };
    splitter.parse_record_header().and_then(|()| splitter.parse_record_body()).ok()?;
    splitter.copy_input_to_template_until(fragment.len());
    let TemplateExtractor { template, placeholder_values, .. } = splitter;
    let fits = template.literal_bytes.len() <= CONSTANT_BYTES_PER_TEMPLATE_MAX
        && template.placeholders.len() <= PLACEHOLDERS_PER_TEMPLATE_MAX;
    // Verify the round trip, so that the receiver gets exactly the same bytes even if the fragment is
    // malformed.
    (fits && template.fill_placeholders(&placeholder_values) == *fragment)
        .then_some((template, placeholder_values))
}

/// A parser that prepares an encoded session change for compression. It separates the values that vary
/// between similar changes from the bytes that stay constant (the template).
struct TemplateExtractor<'a> {
    fragment: &'a Bytes,
    reader: Reader<'a>,
    /// How many bytes of the encoded write have been added to the template so far, either literally or as
    /// placeholders.
    consumed_offset: usize,
    template: FragmentTemplate,
    placeholder_values: WriteTemplateValues,
    has_parsed_write_timestamp: bool,
}

const UNSUITABLE_FOR_TEMPLATE_ERROR: DecodeError = DecodeError::Malformed("fragment has no reusable shape");

impl<'a> TemplateExtractor<'a> {
    fn parse_record_header(&mut self) -> Result<(), DecodeError> {
        let flags = self.reader.read_byte()?;
        let (generation, _) = header::read_redis_key_version_and_rule(&mut self.reader, flags)?;
        // The epoch of a delete is unique, so its shape would never be reused and would only evict useful
        // ones.
        if generation.major_version_in_compact_form().is_none() || flags & header::REVOKED_FLAG != 0 {
            return Err(UNSUITABLE_FOR_TEMPLATE_ERROR);
        }
        self.reader.read_length_prefixed_str()?;
        OriginTable::read_from(&mut self.reader)?;
        self.placeholder_values.created_hlc = self
            .read_placeholder_value(TemplatePlaceholder::CreationTimestamp, |reader| {
                reader.read_hlc(CREATION_TIME_EPOCH_MS)
            })?;
        // The lifetime and the idle timeout rarely vary, so they stay in the shape.
        self.reader.read_varint()?;
        self.reader.read_varint()?;
        Ok(())
    }

    fn parse_record_body(&mut self) -> Result<(), DecodeError> {
        let sections = RecordSection::read_mask(&mut self.reader)?;
        if sections
            & !(RecordSection::LastSeen as u8 | RecordSection::Attributes as u8 | RecordSection::Sets as u8)
            != 0
        {
            return Err(UNSUITABLE_FOR_TEMPLATE_ERROR);
        }
        if RecordSection::LastSeen.is_in_mask(sections) {
            let offset_ms =
                self.read_placeholder_value(TemplatePlaceholder::LastSeenTime, Reader::read_varint)?;
            self.placeholder_values.last_seen_ms =
                (self.placeholder_values.created_hlc >> 16).wrapping_add(offset_ms);
            self.placeholder_values.timestamp_hlc =
                timestamp_from_wall_ms(self.placeholder_values.last_seen_ms);
        }
        let mut more = RecordSection::Attributes.is_in_mask(sections);
        while more {
            more = self.reader.read_name_and_has_more_flag()?.1;
            self.parse_attribute_register()?;
        }
        if RecordSection::Sets.is_in_mask(sections) {
            self.parse_owner()?;
        }
        self.reader.finish()
    }

    /// Parses a sets section that contains only the content's owner.
    fn parse_owner(&mut self) -> Result<(), DecodeError> {
        if self.reader.read_name_and_has_more_flag()? != (RESERVED_SET, false)
            || self.reader.read_varint()? != 1
        {
            return Err(UNSUITABLE_FOR_TEMPLATE_ERROR);
        }
        // The member's length, the generation and the number of additions stay in the template.
        self.reader.read_varint()?;
        self.reader.read_slice(OWNER_HEAD_BYTES)?;
        self.parse_attribute_value()?;
        self.reader.read_varint().map(drop)
    }

    /// Parses one attribute of an encoded write, and adds it to the compression template. Bytes that vary
    /// between writes become placeholders.
    ///
    /// Fails unless the attribute contains exactly one write, with the sequence number `write_seq`.
    fn parse_attribute_register(&mut self) -> Result<(), DecodeError> {
        let head = self.reader.read_varint()?;
        let seq = self.read_placeholder_value(TemplatePlaceholder::WriteSeq, Reader::read_varint)?;
        if head & 1 != 0 || seq != self.placeholder_values.write_seq {
            return Err(UNSUITABLE_FOR_TEMPLATE_ERROR);
        }
        if head & 2 != 0 {
            for _ in 0..self.reader.read_varint()? {
                self.reader.count_decoded_item_and_check_limit()?;
                self.reader.read_varint()?;
                let seen =
                    self.read_placeholder_value(TemplatePlaceholder::CausalContextSeq, Reader::read_varint)?;
                self.placeholder_values.causal_context_seqs.push(seen);
            }
        }
        let created_ms = self.placeholder_values.created_hlc >> 16;
        let stamp = self.read_placeholder_value(TemplatePlaceholder::WriteTimestamp, |reader| {
            reader.read_hlc(created_ms)
        })?;
        // The variable fields include only one timestamp, so all attribute writes must share it.
        if self.has_parsed_write_timestamp && self.placeholder_values.timestamp_hlc != stamp {
            return Err(UNSUITABLE_FOR_TEMPLATE_ERROR);
        }
        self.placeholder_values.timestamp_hlc = stamp;
        self.has_parsed_write_timestamp = true;
        self.parse_attribute_value()
    }

    fn parse_attribute_value(&mut self) -> Result<(), DecodeError> {
        let start = self.reader.position();
        let head = self.reader.read_usize()?;
        // 0 encodes a removal, which has no value and stays in the shape.
        if head != 0 {
            let value = self.reader.read_shared_bytes(head >> 2)?;
            self.add_placeholder(start, TemplatePlaceholder::AttributeValue(head as u8 & 3))?;
            self.placeholder_values.attribute_values.push(value);
        }
        Ok(())
    }

    fn read_placeholder_value(
        &mut self,
        placeholder: TemplatePlaceholder,
        read: impl FnOnce(&mut Reader<'a>) -> Result<u64, DecodeError>,
    ) -> Result<u64, DecodeError> {
        let start = self.reader.position();
        let number = read(&mut self.reader)?;
        self.add_placeholder(start, placeholder)?;
        Ok(number)
    }

    fn add_placeholder(&mut self, start: usize, placeholder: TemplatePlaceholder) -> Result<(), DecodeError> {
        self.reader.count_decoded_item_and_check_limit()?;
        self.copy_input_to_template_until(start);
        let offset =
            u16::try_from(self.template.literal_bytes.len()).map_err(|_| UNSUITABLE_FOR_TEMPLATE_ERROR)?;
        self.template.placeholders.push((offset, placeholder));
        self.consumed_offset = self.reader.position();
        Ok(())
    }

    fn copy_input_to_template_until(&mut self, end: usize) {
        self.template
            .literal_bytes
            .extend_from_slice(self.fragment.get(self.consumed_offset..end).unwrap_or_default());
    }
}

#[cfg(test)]
mod tests;
