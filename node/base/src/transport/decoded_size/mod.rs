//! Estimates how much memory gRPC request messages will need, before they are decoded.
//!
//! A limit on the encoded size is not enough: an empty list entry has two bytes, but can decode to hundreds.
//! The *decoded size* of a message is the memory of its list and map entries. It excludes the content of
//! strings, which the encoded size already bounds.
//!
//! This module is pure: it uses no clock, randomness or I/O.

mod schema;
#[cfg(test)]
mod tests;

use prost::encoding::WireType;

use self::schema::{AllocatingField, RequestSchema};
use super::methods::is_node_only_path;

/// The size of a gRPC message prefix: one flag byte and a 4-byte length.
const MESSAGE_PREFIX_BYTES: usize = 5;
/// The limits below are multiples of a message's length. A shorter message counts as this long.
const LIMIT_BASIS_BYTES_MIN: usize = 4 << 20;
/// Enough to fill the largest configurable session with the smallest possible entries.
const SINGLE_REQUEST_EXPANSION_MAX: usize = 6;
/// Enough for 65,536 writes, which is the highest value of `api.pipeline_calls_max`.
const PIPELINE_EXPANSION_MAX: usize = 24;
/// Above the limits of clients, so that a forwarded request cannot end a stream that other clients share.
const NODE_EXPANSION_MAX: usize = 32;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct MessageSize {
    pub(super) encoded_bytes: usize,
    pub(super) decoded_bytes: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ScanError {
    /// This cannot be left to prost, which notices a wrong length only after it has decoded the content.
    Malformed,
    TooLarge {
        decoded_bytes_max: usize,
    },
}

/// Scans the messages of one request body without buffering them. The input may be split at any byte.
pub(super) struct MessageScanner {
    schema: Option<&'static RequestSchema>,
    expansion_max: usize,
    expected: Expected,
    /// The part of the prefix or varint that has arrived, and its length in bytes.
    number: u64,
    number_bytes: usize,
    size: MessageSize,
    /// The number of bytes that have arrived after the prefix.
    offset: usize,
    /// The messages that contain the next byte, from the outermost to the innermost.
    open_messages: Vec<OpenMessage>,
    /// No schema has groups, but prost accepts and skips them as unknown fields.
    open_groups: usize,
}

#[derive(Clone, Copy)]
enum Expected {
    Prefix,
    Key,
    Varint,
    Length(Option<&'static AllocatingField>),
    OpaqueBytes { end: usize },
}

struct OpenMessage {
    fields: &'static [AllocatingField],
    end: usize,
    /// One bit for each of `fields` that has occurred.
    seen_fields: u64,
}

impl MessageScanner {
    pub(super) fn for_method(path: &str) -> Self {
        let schema = RequestSchema::of_method(path);
        let expansion_max = match schema {
            _ if is_node_only_path(path) => NODE_EXPANSION_MAX,
            Some(RequestSchema { is_stream: true, .. }) => PIPELINE_EXPANSION_MAX,
            _ => SINGLE_REQUEST_EXPANSION_MAX,
        };
        Self {
            schema,
            expansion_max,
            expected: Expected::Prefix,
            number: 0,
            number_bytes: 0,
            size: MessageSize::default(),
            offset: 0,
            open_messages: Vec::new(),
            open_groups: 0,
        }
    }

    pub(super) fn expects_single_message(&self) -> bool {
        self.schema.is_some_and(|schema| !schema.is_stream)
    }

    /// Returns the length that the prefix of the latest message declared.
    pub(super) fn declared_bytes(&self) -> usize {
        self.size.encoded_bytes
    }

    /// Advances `data` to the end of the current message, and returns that message's size. Returns `None` if
    /// `data` ends first. After an error, the bytes that were consumed never complete the message.
    pub(super) fn scan(&mut self, data: &mut &[u8]) -> Result<Option<MessageSize>, ScanError> {
        while let [byte, ..] = **data {
            let mut consumed = 1;
            match self.expected {
                Expected::Prefix => self.scan_prefix_byte(byte),
                Expected::OpaqueBytes { end } => {
                    consumed = data.len().min(end - self.offset);
                    self.offset += consumed;
                    self.skip_to(end);
                }
                Expected::Key | Expected::Varint | Expected::Length(_) => self.scan_varint_byte(byte)?,
            }
            let is_complete = self.close_finished_messages()?;
            *data = &data[consumed..];
            if is_complete {
                self.expected = Expected::Prefix;
                return Ok(Some(self.size));
            }
        }
        Ok(None)
    }

    fn scan_prefix_byte(&mut self, byte: u8) {
        self.number = self.number << 8 | u64::from(byte);
        self.number_bytes += 1;
        if self.number_bytes == MESSAGE_PREFIX_BYTES {
            // The cast drops the compression flag, which tonic rejects.
            let encoded_bytes = self.take_number() as u32 as usize;
            self.size = MessageSize { encoded_bytes, decoded_bytes: 0 };
            self.offset = 0;
            self.open_message(self.schema.map_or(&[], |schema| &schema.fields), encoded_bytes);
        }
    }

    fn scan_varint_byte(&mut self, byte: u8) -> Result<(), ScanError> {
        let bits = u64::from(byte & 0x7f).checked_shl(7 * self.number_bytes as u32);
        self.number |= bits.ok_or(ScanError::Malformed)?;
        self.number_bytes += 1;
        self.offset += 1;
        if byte >= 0x80 {
            return Ok(());
        }
        let number = self.take_number();
        match std::mem::replace(&mut self.expected, Expected::Key) {
            Expected::Key => self.start_field(number),
            Expected::Length(field) => self.start_value(field, number),
            _ => Ok(()),
        }
    }

    fn take_number(&mut self) -> u64 {
        self.number_bytes = 0;
        std::mem::take(&mut self.number)
    }

    fn start_field(&mut self, key: u64) -> Result<(), ScanError> {
        let field = if self.open_groups == 0 { self.count_entry(key >> 3)? } else { None };
        match WireType::try_from(key & 7).map_err(|_| ScanError::Malformed)? {
            WireType::LengthDelimited => self.expected = Expected::Length(field),
            // prost ignores the wire type of a map, so it would read the following bytes differently.
            _ if field.is_some_and(|field| !field.is_list_of_numbers) => return Err(ScanError::Malformed),
            WireType::Varint => self.expected = Expected::Varint,
            WireType::ThirtyTwoBit => self.start_value(None, 4)?,
            WireType::SixtyFourBit => self.start_value(None, 8)?,
            WireType::StartGroup => self.open_groups += 1,
            WireType::EndGroup => {
                self.open_groups = self.open_groups.checked_sub(1).ok_or(ScanError::Malformed)?;
            }
        }
        Ok(())
    }

    /// Counts one occurrence of a field of the innermost message, and returns the field if it allocates.
    fn count_entry(&mut self, number: u64) -> Result<Option<&'static AllocatingField>, ScanError> {
        let message = self.open_messages.last_mut().ok_or(ScanError::Malformed)?;
        let found = message.fields.iter().zip(0..).find(|(field, _)| u64::from(field.number) == number);
        let Some((field, index)) = found else { return Ok(None) };
        let bit = 1_u64.unbounded_shl(index);
        let is_first = message.seen_fields & bit == 0;
        message.seen_fields |= bit;
        self.add_decoded_bytes(if is_first { field.first_entry_bytes } else { field.further_entry_bytes })?;
        Ok(Some(field))
    }

    fn start_value(&mut self, field: Option<&'static AllocatingField>, length: u64) -> Result<(), ScanError> {
        let available = self.open_messages.last().map_or(0, |message| message.end - self.offset);
        let length = usize::try_from(length).ok().filter(|length| *length <= available);
        let length = length.ok_or(ScanError::Malformed)?;
        let end = self.offset + length;
        match field {
            Some(field) if field.is_list_of_numbers => {
                // Each byte of a packed list can be an entry.
                self.add_decoded_bytes(length.saturating_mul(field.further_entry_bytes))?;
                self.skip_to(end);
            }
            Some(field) => self.open_message(&field.nested_fields, end),
            None => self.skip_to(end),
        }
        Ok(())
    }

    fn open_message(&mut self, fields: &'static [AllocatingField], end: usize) {
        self.open_messages.push(OpenMessage { fields, end, seen_fields: 0 });
        self.skip_to(if fields.is_empty() { end } else { self.offset });
    }

    fn skip_to(&mut self, end: usize) {
        self.expected = if end == self.offset { Expected::Key } else { Expected::OpaqueBytes { end } };
    }

    /// Returns whether the outermost message has ended.
    fn close_finished_messages(&mut self) -> Result<bool, ScanError> {
        while self.open_messages.pop_if(|message| message.end == self.offset).is_some() {
            if !matches!(self.expected, Expected::Key) || self.number_bytes > 0 || self.open_groups > 0 {
                return Err(ScanError::Malformed);
            }
            if self.open_messages.is_empty() {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn add_decoded_bytes(&mut self, bytes: usize) -> Result<(), ScanError> {
        self.size.decoded_bytes = self.size.decoded_bytes.saturating_add(bytes);
        let basis = self.size.encoded_bytes.max(LIMIT_BASIS_BYTES_MIN);
        let decoded_bytes_max = basis.saturating_mul(self.expansion_max);
        if self.size.decoded_bytes > decoded_bytes_max {
            return Err(ScanError::TooLarge { decoded_bytes_max });
        }
        Ok(())
    }
}
