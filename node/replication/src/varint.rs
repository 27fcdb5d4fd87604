//! Varint helpers, and a bounds-checked reader for the bytes that peers send.

use bytes::{Buf, Bytes};
use sojourn_model::session::varint::take;

pub(super) use sojourn_model::session::varint::{VarintError as ReadError, put};

/// ZigZag-encodes a signed integer, so that values close to zero have short varints.
pub(super) fn zigzag(value: i64) -> u64 {
    ((value << 1) ^ (value >> 63)) as u64
}

/// Decodes a value that [`zigzag`] encoded.
pub(super) fn unzigzag(value: u64) -> i64 {
    ((value >> 1) as i64) ^ -((value & 1) as i64)
}

/// A cursor that consumes a buffer from the front. It returns slices of the buffer without copying.
pub(super) struct Reader {
    bytes: Bytes,
}

impl Reader {
    pub(super) fn new(bytes: Bytes) -> Self {
        Self { bytes }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.bytes.is_empty()
    }

    pub(super) fn remaining(&self) -> usize {
        self.bytes.len()
    }

    pub(super) fn byte(&mut self) -> Result<u8, ReadError> {
        Ok(self.take(1)?[0])
    }

    pub(super) fn take(&mut self, length: usize) -> Result<Bytes, ReadError> {
        if length > self.bytes.len() {
            return Err(ReadError::Short);
        }
        Ok(self.bytes.split_to(length))
    }

    pub(super) fn rest(&mut self) -> Bytes {
        std::mem::take(&mut self.bytes)
    }

    pub(super) fn varint(&mut self) -> Result<u64, ReadError> {
        let mut rest = &self.bytes[..];
        let value = take(&mut rest)?;
        let read = self.bytes.len() - rest.len();
        self.bytes.advance(read);
        Ok(value)
    }

    /// Reads a varint and converts it to `T`. Fails if the value does not fit.
    pub(super) fn number<T: TryFrom<u64>>(&mut self) -> Result<T, ReadError> {
        T::try_from(self.varint()?).map_err(|_| ReadError::TooBig)
    }
}
