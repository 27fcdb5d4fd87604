//! Writes the primitive types of the encoding.

use std::cell::Cell;

use bytes::Bytes;

use crate::session::varint;

/// The largest encoding buffer that a thread keeps for reuse, in bytes. Reuse requires copying the encoded
/// record out of the buffer, which would double the cost of writing a larger record.
const REUSABLE_BUFFER_BYTES_MAX: usize = 8 << 10;

thread_local! {
    /// The thread's reusable encoding buffer. Records are long-lived, and shrinking oversized buffers would
    /// fragment the heap. Each record is therefore encoded here, and then copied to an allocation of its
    /// exact size.
    static SPARE: Cell<Vec<u8>> = const { Cell::new(Vec::new()) };
}

/// An output buffer for encoding a record.
pub(super) struct RecordWriter {
    pub(super) buffer: Vec<u8>,
}

impl RecordWriter {
    /// Creates a writer with room for at least `capacity` bytes.
    pub(super) fn new(capacity: usize) -> Self {
        if capacity > REUSABLE_BUFFER_BYTES_MAX {
            return Self { buffer: Vec::with_capacity(capacity) };
        }
        let mut buffer = SPARE.take();
        buffer.clear();
        buffer.reserve(capacity);
        Self { buffer }
    }

    /// Returns the written bytes in an allocation of their exact size.
    pub(super) fn finish(mut self) -> Bytes {
        if self.buffer.capacity() > REUSABLE_BUFFER_BYTES_MAX {
            return std::mem::take(&mut self.buffer).into_boxed_slice().into();
        }
        Bytes::copy_from_slice(&self.buffer)
    }

    pub(super) fn write_byte(&mut self, byte: u8) {
        self.buffer.push(byte);
    }

    pub(super) fn write_varint(&mut self, number: u64) {
        varint::write_varint(&mut self.buffer, number);
    }

    pub(super) fn write_raw(&mut self, bytes: &[u8]) {
        self.buffer.extend_from_slice(bytes);
    }

    /// Writes `bytes` with a length prefix.
    pub(super) fn write_prefixed_bytes(&mut self, bytes: &[u8]) {
        self.write_varint(bytes.len() as u64);
        self.write_raw(bytes);
    }

    /// Writes the name of an attribute, counter or set with a length prefix. The lowest bit of the prefix
    /// says whether another entry follows.
    pub(super) fn write_name(&mut self, name: &str, has_more: bool) {
        self.write_varint((name.len() as u64) << 1 | u64::from(has_more));
        self.write_raw(name.as_bytes());
    }

    /// Writes a hybrid logical clock timestamp as a varint of the milliseconds since `base_ms`. The varint's
    /// lowest bit says whether the timestamp's logical counter follows, which is omitted if it is 0.
    pub(super) fn write_hlc(&mut self, hlc: u64, base_ms: u64) {
        let offset_ms = (hlc >> 16).wrapping_sub(base_ms) & super::WALL_MS_MASK;
        let counter = hlc & 0xffff;
        self.write_varint(offset_ms << 1 | u64::from(counter != 0));
        if counter != 0 {
            self.write_varint(counter);
        }
    }
}

impl Drop for RecordWriter {
    fn drop(&mut self) {
        // A capacity of 0 means that `finish` took the buffer. Storing the empty one would discard the
        // thread's reusable buffer.
        if (1..=REUSABLE_BUFFER_BYTES_MAX).contains(&self.buffer.capacity()) {
            SPARE.set(std::mem::take(&mut self.buffer));
        }
    }
}
