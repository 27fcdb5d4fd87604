//! Reads the primitive types of the encoding, and rejects non-canonical forms.

use bytes::Bytes;

use super::DecodeError;

const LENGTH_ERROR_MESSAGE: &str = "length exceeds the record size";

/// A cursor over an encoded record, which also enforces the limit on decoded items.
#[derive(Clone)]
pub struct Reader<'a> {
    record: &'a Bytes,
    /// The bytes that have not been read yet.
    unread_bytes: &'a [u8],
    items_until_decode_limit: usize,
    decoded_items_max: usize,
}

impl<'a> Reader<'a> {
    pub(crate) fn new(record: &'a Bytes, decoded_items_max: usize) -> Self {
        Self { record, unread_bytes: record, items_until_decode_limit: decoded_items_max, decoded_items_max }
    }

    /// Returns the number of bytes read so far.
    pub(crate) fn position(&self) -> usize {
        self.record.len() - self.unread_bytes.len()
    }

    pub(crate) fn record(&self) -> &'a Bytes {
        self.record
    }

    /// Counts one more decoded item, such as a name or a write, and fails if the record has more than
    /// `items_max` items. Call this before allocating memory for the item.
    pub(crate) fn count_decoded_item_and_check_limit(&mut self) -> Result<(), DecodeError> {
        let too_many = DecodeError::TooLarge {
            what: "items",
            limit: self.decoded_items_max,
            actual: self.decoded_items_max + 1,
        };
        self.items_until_decode_limit = self.items_until_decode_limit.checked_sub(1).ok_or(too_many)?;
        Ok(())
    }

    pub(crate) fn read_byte(&mut self) -> Result<u8, DecodeError> {
        self.unread_bytes.split_off_first().copied().ok_or(DecodeError::Truncated)
    }

    #[inline(always)]
    pub(crate) fn read_varint(&mut self) -> Result<u64, DecodeError> {
        // Fast path: most numbers take one or two bytes. A second byte of 0 is not canonical, and falls
        // through to be rejected.
        let number;
        (number, self.unread_bytes) = match *self.unread_bytes {
            [low @ ..0x80, ref rest @ ..] => (u64::from(low), rest),
            [low, high @ 1..0x80, ref rest @ ..] => (u64::from(low & 0x7f) | u64::from(high) << 7, rest),
            _ => return self.read_varint_slow_path(),
        };
        Ok(number)
    }

    /// Skips a varint without validating it, so the record must have been validated before. Returns the
    /// varint's first byte, whose low bits callers use as flags.
    #[inline(always)]
    pub(super) fn skip_varint(&mut self) -> Result<u8, DecodeError> {
        let lowest = self.read_byte()?;
        let mut last = lowest;
        while last >= 0x80 {
            last = self.read_byte()?;
        }
        Ok(lowest)
    }

    fn read_varint_slow_path(&mut self) -> Result<u64, DecodeError> {
        let mut number = 0;
        let mut shift = 0;
        while shift < 64 {
            let byte = self.read_byte()?;
            // A trailing zero byte is an overlong encoding, and the tenth byte has room for only the 64th
            // bit.
            if byte == 0 && shift > 0 || shift == 63 && byte > 1 {
                return Err(DecodeError::Malformed("non-canonical varint"));
            }
            number |= u64::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Ok(number);
            }
            shift += 7;
        }
        Err(DecodeError::Malformed("varint exceeds 64 bits"))
    }

    #[inline(always)]
    pub(crate) fn read_usize(&mut self) -> Result<usize, DecodeError> {
        usize::try_from(self.read_varint()?).map_err(|_| DecodeError::Malformed(LENGTH_ERROR_MESSAGE))
    }

    pub(crate) fn read_slice(&mut self, len: usize) -> Result<&'a [u8], DecodeError> {
        self.unread_bytes.split_off(..len).ok_or(DecodeError::Truncated)
    }

    /// Reads `len` bytes without copying them. The result shares the record's buffer.
    pub(crate) fn read_shared_bytes(&mut self, len: usize) -> Result<Bytes, DecodeError> {
        let bytes = self.read_slice(len)?;
        Ok(self.record.slice_ref(bytes))
    }

    /// Reads a fixed-size byte array.
    pub(crate) fn read_array<const LEN: usize>(&mut self) -> Result<[u8; LEN], DecodeError> {
        self.read_slice(LEN)?.try_into().map_err(|_| DecodeError::Truncated)
    }

    /// Reads length-prefixed bytes without copying them. The result shares the record's buffer.
    pub(crate) fn read_length_prefixed_bytes(&mut self) -> Result<Bytes, DecodeError> {
        let len = self.read_usize()?;
        self.read_shared_bytes(len)
    }

    /// Reads length-prefixed bytes as a borrowed slice.
    pub(crate) fn read_length_prefixed_slice(&mut self) -> Result<&'a [u8], DecodeError> {
        let len = self.read_usize()?;
        self.read_slice(len)
    }

    /// Skips an attribute value. The value starts with a varint, which stores its type in the lowest two bits
    /// and its length in the remaining bits.
    #[inline(always)]
    pub(crate) fn skip_value(&mut self) -> Result<(), DecodeError> {
        let head = self.read_usize()?;
        self.read_slice(head >> 2).map(drop)
    }

    fn read_utf8(&mut self, len: usize) -> Result<&'a str, DecodeError> {
        std::str::from_utf8(self.read_slice(len)?)
            .map_err(|_| DecodeError::Malformed("text is not valid UTF-8"))
    }

    /// Reads a length-prefixed UTF-8 string.
    pub(crate) fn read_length_prefixed_str(&mut self) -> Result<&'a str, DecodeError> {
        let len = self.read_usize()?;
        self.read_utf8(len)
    }

    /// Reads the name of an attribute, counter or set. Returns the name, and whether another entry follows.
    pub(crate) fn read_name_and_has_more_flag(&mut self) -> Result<(&'a str, bool), DecodeError> {
        let head = self.read_usize()?;
        Ok((self.read_utf8(head >> 1)?, head & 1 == 1))
    }

    /// Reads the name of an attribute, counter or set as bytes, and returns it with whether another entry
    /// follows. Unlike [`Self::read_name_and_has_more_flag`], it skips UTF-8 validation, which is unnecessary for comparing
    /// names.
    #[inline(always)]
    pub(crate) fn read_name_without_utf8_check(&mut self) -> Result<(&'a [u8], bool), DecodeError> {
        let head = self.read_usize()?;
        Ok((self.read_slice(head >> 1)?, head & 1 == 1))
    }

    /// Reads a hybrid logical clock timestamp that is encoded relative to `base_ms`. See
    /// [`super::write::RecordWriter::write_hlc`] for the format.
    #[inline(always)]
    pub(crate) fn read_hlc(&mut self, base_ms: u64) -> Result<u64, DecodeError> {
        let head = self.read_varint()?;
        let offset_ms = head >> 1;
        let counter = if head & 1 == 1 { self.read_varint()? } else { 0 };
        if offset_ms > super::WALL_MS_MASK || counter > 0xffff || (head & 1 == 1) != (counter != 0) {
            return Err(DecodeError::Malformed("timestamp out of range"));
        }
        Ok((base_ms.wrapping_add(offset_ms) & super::WALL_MS_MASK) << 16 | counter)
    }

    /// Checks that no bytes are left.
    pub(crate) fn finish(&self) -> Result<(), DecodeError> {
        if self.unread_bytes.is_empty() { Ok(()) } else { Err(DecodeError::Malformed("trailing bytes")) }
    }
}
