//! Reads the primitives of the encoding, and refuses any but the canonical form.

use bytes::Bytes;

use super::DecodeError;

const LEN_MAX: &str = "length exceeds the record size";

/// A position in a record.
#[derive(Clone)]
pub struct Reader<'a> {
    record: &'a Bytes,
    /// What is not read yet.
    rest: &'a [u8],
    items_left: usize,
    items_max: usize,
}

impl<'a> Reader<'a> {
    pub(crate) fn new(record: &'a Bytes, items_max: usize) -> Self {
        Self { record, rest: record, items_left: items_max, items_max }
    }

    /// How many bytes were read.
    pub(crate) fn position(&self) -> usize {
        self.record.len() - self.rest.len()
    }

    pub(crate) fn record(&self) -> &'a Bytes {
        self.record
    }

    /// Counts one more item against the limit, before room is made for it.
    pub(crate) fn item(&mut self) -> Result<(), DecodeError> {
        let too_many =
            DecodeError::TooLarge { what: "items", limit: self.items_max, actual: self.items_max + 1 };
        self.items_left = self.items_left.checked_sub(1).ok_or(too_many)?;
        Ok(())
    }

    pub(crate) fn byte(&mut self) -> Result<u8, DecodeError> {
        self.rest.split_off_first().copied().ok_or(DecodeError::Truncated)
    }

    #[inline(always)]
    pub(crate) fn varint(&mut self) -> Result<u64, DecodeError> {
        // Most numbers take one byte or two.
        let number;
        (number, self.rest) = match *self.rest {
            [low @ ..0x80, ref rest @ ..] => (u64::from(low), rest),
            [low, high @ 1..0x80, ref rest @ ..] => (u64::from(low & 0x7f) | u64::from(high) << 7, rest),
            _ => return self.long_varint(),
        };
        Ok(number)
    }

    /// Passes over a number of a record that was checked, and gives its lowest byte.
    #[inline(always)]
    pub(super) fn skip_varint(&mut self) -> Result<u8, DecodeError> {
        let lowest = self.byte()?;
        let mut last = lowest;
        while last >= 0x80 {
            last = self.byte()?;
        }
        Ok(lowest)
    }

    fn long_varint(&mut self) -> Result<u64, DecodeError> {
        let mut number = 0;
        let mut shift = 0;
        while shift < 64 {
            let byte = self.byte()?;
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
    pub(crate) fn usize(&mut self) -> Result<usize, DecodeError> {
        usize::try_from(self.varint()?).map_err(|_| DecodeError::Malformed(LEN_MAX))
    }

    pub(super) fn raw(&mut self, len: usize) -> Result<&'a [u8], DecodeError> {
        self.rest.split_off(..len).ok_or(DecodeError::Truncated)
    }

    /// Bytes of a known length, shared with the record.
    pub(crate) fn shared(&mut self, len: usize) -> Result<Bytes, DecodeError> {
        let bytes = self.raw(len)?;
        Ok(self.record.slice_ref(bytes))
    }

    /// Bytes of a length that is known when this is compiled.
    pub(crate) fn array<const LEN: usize>(&mut self) -> Result<[u8; LEN], DecodeError> {
        self.raw(LEN)?.try_into().map_err(|_| DecodeError::Truncated)
    }

    /// A length, then bytes, shared with the record.
    pub(crate) fn bytes(&mut self) -> Result<Bytes, DecodeError> {
        let len = self.usize()?;
        self.shared(len)
    }

    /// A length, then bytes.
    pub(crate) fn slice(&mut self) -> Result<&'a [u8], DecodeError> {
        let len = self.usize()?;
        self.raw(len)
    }

    /// Passes over a value: its length stands above two bits for its kind.
    #[inline(always)]
    pub(crate) fn skip_value(&mut self) -> Result<(), DecodeError> {
        let head = self.usize()?;
        self.raw(head >> 2).map(drop)
    }

    fn text(&mut self, len: usize) -> Result<&'a str, DecodeError> {
        std::str::from_utf8(self.raw(len)?).map_err(|_| DecodeError::Malformed("text is not valid UTF-8"))
    }

    /// A length, then text.
    pub(crate) fn str(&mut self) -> Result<&'a str, DecodeError> {
        let len = self.usize()?;
        self.text(len)
    }

    /// A name and whether another one follows it.
    pub(crate) fn name(&mut self) -> Result<(&'a str, bool), DecodeError> {
        let head = self.usize()?;
        Ok((self.text(head >> 1)?, head & 1 == 1))
    }

    /// As [`Self::name`], for a name that is only compared.
    #[inline(always)]
    pub(crate) fn raw_name(&mut self) -> Result<(&'a [u8], bool), DecodeError> {
        let head = self.usize()?;
        Ok((self.raw(head >> 1)?, head & 1 == 1))
    }

    /// See [`super::write::Writer::hlc`].
    #[inline(always)]
    pub(crate) fn hlc(&mut self, base_ms: u64) -> Result<u64, DecodeError> {
        let head = self.varint()?;
        let after_ms = head >> 1;
        let counter = if head & 1 == 1 { self.varint()? } else { 0 };
        if after_ms > super::WALL_MASK || counter > 0xffff || (head & 1 == 1) != (counter != 0) {
            return Err(DecodeError::Malformed("timestamp out of range"));
        }
        Ok((base_ms.wrapping_add(after_ms) & super::WALL_MASK) << 16 | counter)
    }

    pub(crate) fn finish(&self) -> Result<(), DecodeError> {
        if self.rest.is_empty() { Ok(()) } else { Err(DecodeError::Malformed("trailing bytes")) }
    }
}
