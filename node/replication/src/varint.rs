//! Varint helpers, and a bounds-checked reader for the bytes that peers send.

use bytes::{Buf, Bytes};
use sojourn_model::session::varint::read_varint;

pub(super) use sojourn_model::session::varint::{VarintError as ReadError, write_varint};

/// ZigZag-encodes a signed integer, so that values close to zero have short varints.
pub(super) fn zigzag_encode(value: i64) -> u64 {
    ((value << 1) ^ (value >> 63)) as u64
}

/// Decodes a value that [`zigzag_encode`] encoded.
pub(super) fn zigzag_decode(value: u64) -> i64 {
    ((value >> 1) as i64) ^ -((value & 1) as i64)
}

/// A cursor that consumes a buffer from the front. It returns slices of the buffer without copying.
pub(super) struct BufferReader {
    unread_bytes: Bytes,
}

impl BufferReader {
    pub(super) fn new(unread_bytes: Bytes) -> Self {
        Self { unread_bytes }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.unread_bytes.is_empty()
    }

    pub(super) fn remaining_len(&self) -> usize {
        self.unread_bytes.len()
    }

    pub(super) fn read_byte(&mut self) -> Result<u8, ReadError> {
        Ok(self.read_bytes(1)?[0])
    }

    pub(super) fn read_bytes(&mut self, length: usize) -> Result<Bytes, ReadError> {
        if length > self.unread_bytes.len() {
            return Err(ReadError::Truncated);
        }
        Ok(self.unread_bytes.split_to(length))
    }

    pub(super) fn read_remaining(&mut self) -> Bytes {
        std::mem::take(&mut self.unread_bytes)
    }

    pub(super) fn read_varint(&mut self) -> Result<u64, ReadError> {
        let mut rest = &self.unread_bytes[..];
        let value = read_varint(&mut rest)?;
        let consumed = self.unread_bytes.len() - rest.len();
        self.unread_bytes.advance(consumed);
        Ok(value)
    }

    /// Reads a varint and converts it to `T`. Fails if the value does not fit.
    pub(super) fn read_varint_as<T: TryFrom<u64>>(&mut self) -> Result<T, ReadError> {
        T::try_from(self.read_varint()?).map_err(|_| ReadError::Overflow)
    }
}
