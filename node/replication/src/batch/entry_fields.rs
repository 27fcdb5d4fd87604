//! Encodes the timestamps, sequence numbers and values that fill the placeholders of a cached template.
//! Together with the template, they make up the payload (fragment) of one log entry.
//!
//! ```text
//! fields = stamp age last_seen? seen* value*
//! stamp  = difference << 1                      between the whole HLC values, if it is small
//!        | (zigzag(ms) << 1 | has_counter) << 1 | 1, counter?
//! age    = ms << 1 | has_counter, counter?      time from the session's creation to the stamp
//! ```
//!
//! `stamp` is relative to the previous timestamp on the link. `last_seen` is relative to `stamp`, and
//! zigzag-encoded. Each value is prefixed with its length, except for the last value, whose length is in the
//! entry's header.

use sojourn_model::session::codec::{FragmentTemplate, WriteTemplateValues};

use crate::varint::{self, BufferReader, ReadError};

/// The mask for the 48 bits of wall-clock milliseconds in a timestamp.
const WALL_CLOCK_MS_MASK: u64 = (1 << 48) - 1;

/// The largest difference between two hybrid logical clock timestamps that is encoded as a single varint.
/// Larger differences are split into milliseconds and a logical counter. For small differences, the single
/// varint is shorter.
const SINGLE_VARINT_TIMESTAMP_DELTA_MAX: u64 = 0x3fff;

/// Appends to `out` the fields that vary between similar writes: timestamps, sequence numbers and attribute
/// values. `template` has the bytes that those writes share.
///
/// The write's timestamp is encoded relative to `previous_hlc`, the last timestamp sent on the connection.
pub(super) fn encode_template_values(
    out: &mut Vec<u8>,
    template: &FragmentTemplate,
    fields: &WriteTemplateValues,
    previous_hlc: u64,
) {
    write_timestamp(out, fields.timestamp_hlc, previous_hlc);
    let age_ms = (fields.timestamp_hlc >> 16).wrapping_sub(fields.created_hlc >> 16) & WALL_CLOCK_MS_MASK;
    write_with_optional_hlc_counter(out, age_ms << 1, 0, fields.created_hlc & 0xffff);
    if template.has_last_seen_time_placeholder() {
        varint::write_varint(
            out,
            varint::zigzag_encode(fields.last_seen_ms.wrapping_sub(fields.timestamp_hlc >> 16) as i64),
        );
    }
    fields.causal_context_seqs.iter().for_each(|&seen| varint::write_varint(out, seen));
    for (position, value) in fields.attribute_values.iter().enumerate() {
        if position + 1 < fields.attribute_values.len() {
            varint::write_varint(out, value.len() as u64);
        }
        out.extend_from_slice(value);
    }
}

/// Decodes a write's timestamps, sequence numbers and attribute values, as encoded by
/// [`encode_template_values`]. `length` is the size of the last attribute value in bytes. If it is `None`,
/// that value extends to the end of the input.
pub(super) fn decode_template_values(
    reader: &mut BufferReader,
    template: &FragmentTemplate,
    write_seq: u64,
    previous_hlc: u64,
    length: Option<usize>,
) -> Result<WriteTemplateValues, ReadError> {
    let mut fields = WriteTemplateValues {
        write_seq,
        timestamp_hlc: read_timestamp(reader, previous_hlc)?,
        ..WriteTemplateValues::default()
    };
    let age = reader.read_varint()?;
    let created_ms = (fields.timestamp_hlc >> 16).wrapping_sub(age >> 1) & WALL_CLOCK_MS_MASK;
    fields.created_hlc = created_ms << 16 | read_optional_hlc_counter(reader, age & 1 != 0)?;
    if template.has_last_seen_time_placeholder() {
        let after_ms = varint::zigzag_decode(reader.read_varint()?) as u64;
        fields.last_seen_ms = (fields.timestamp_hlc >> 16).wrapping_add(after_ms);
    }
    for _ in 0..template.causal_context_seq_count() {
        fields.causal_context_seqs.push(reader.read_varint()?);
    }
    let values = template.attribute_value_count();
    for position in 1..=values {
        let rest = reader.remaining_len();
        let length = if position < values { reader.read_varint_as()? } else { length.unwrap_or(rest) };
        fields.attribute_values.push(reader.read_bytes(length)?);
    }
    Ok(fields)
}

fn write_timestamp(out: &mut Vec<u8>, stamp: u64, previous_hlc: u64) {
    let difference = stamp.wrapping_sub(previous_hlc);
    if difference <= SINGLE_VARINT_TIMESTAMP_DELTA_MAX {
        return varint::write_varint(out, difference << 1);
    }
    // The delta is signed, because entries from different origins are not in timestamp order.
    let after_ms = varint::zigzag_encode((stamp >> 16) as i64 - (previous_hlc >> 16) as i64);
    write_with_optional_hlc_counter(out, after_ms << 2 | 1, 1, stamp & 0xffff);
}

fn read_timestamp(reader: &mut BufferReader, previous_hlc: u64) -> Result<u64, ReadError> {
    let head = reader.read_varint()?;
    if head & 1 == 0 {
        return Ok(previous_hlc.wrapping_add(head >> 1));
    }
    let wall_ms =
        (previous_hlc >> 16).wrapping_add(varint::zigzag_decode(head >> 2) as u64) & WALL_CLOCK_MS_MASK;
    Ok(wall_ms << 16 | read_optional_hlc_counter(reader, head & 2 != 0)?)
}

/// Appends `number` and the logical `counter` of an HLC timestamp as two varints. A zero counter is omitted.
///
/// Bit `presence_bit` of the first varint signals whether the counter follows, so that bit must be clear in
/// `number`.
fn write_with_optional_hlc_counter(out: &mut Vec<u8>, number: u64, presence_bit: u32, counter: u64) {
    varint::write_varint(out, number | u64::from(counter != 0) << presence_bit);
    if counter != 0 {
        varint::write_varint(out, counter);
    }
}

fn read_optional_hlc_counter(reader: &mut BufferReader, is_present: bool) -> Result<u64, ReadError> {
    Ok(if is_present { u64::from(reader.read_varint_as::<u16>()?) } else { 0 })
}
