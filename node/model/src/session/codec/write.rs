//! Writes the primitive types of the encoding.

use std::cell::Cell;

use bytes::Bytes;

use crate::session::varint;

/// The largest buffer that a thread keeps for reuse, in bytes. A larger record keeps the buffer that it was
/// written to, because copying it would take as long as the rest of the write.
const SPARE_BYTES_MAX: usize = 8 << 10;

thread_local! {
    /// The thread's reusable encoding buffer. Records are long-lived, and shrinking oversized buffers would
    /// fragment the heap. Each record is therefore encoded here, and then copied to an allocation of its
    /// exact size.
    static SPARE: Cell<Vec<u8>> = const { Cell::new(Vec::new()) };
}

/// An output buffer for encoding a record.
pub(super) struct Writer {
    pub(super) out: Vec<u8>,
}

impl Writer {
    /// Creates a writer with room for at least `capacity` bytes.
    pub(super) fn new(bytes: usize) -> Self {
        if bytes > SPARE_BYTES_MAX {
            return Self { out: Vec::with_capacity(bytes) };
        }
        let mut out = SPARE.take();
        out.clear();
        out.reserve(bytes);
        Self { out }
    }

    /// Returns the written bytes in an allocation of their exact size.
    pub(super) fn finish(mut self) -> Bytes {
        if self.out.capacity() > SPARE_BYTES_MAX {
            return std::mem::take(&mut self.out).into_boxed_slice().into();
        }
        Bytes::copy_from_slice(&self.out)
    }

    pub(super) fn byte(&mut self, byte: u8) {
        self.out.push(byte);
    }

    pub(super) fn varint(&mut self, number: u64) {
        varint::put(&mut self.out, number);
    }

    pub(super) fn raw(&mut self, bytes: &[u8]) {
        self.out.extend_from_slice(bytes);
    }

    /// Writes `bytes` with a length prefix.
    pub(super) fn bytes(&mut self, bytes: &[u8]) {
        self.varint(bytes.len() as u64);
        self.raw(bytes);
    }

    /// Writes an entry's name with a length prefix. The lowest bit of the prefix says whether another entry
    /// follows.
    pub(super) fn name(&mut self, name: &str, more: bool) {
        self.varint((name.len() as u64) << 1 | u64::from(more));
        self.raw(name.as_bytes());
    }

    /// Writes an HLC timestamp as milliseconds since `base_ms`. If its counter is not 0, the lowest bit is
    /// set and the counter follows.
    pub(super) fn hlc(&mut self, hlc: u64, base_ms: u64) {
        let after_ms = (hlc >> 16).wrapping_sub(base_ms) & super::WALL_MASK;
        let counter = hlc & 0xffff;
        self.varint(after_ms << 1 | u64::from(counter != 0));
        if counter != 0 {
            self.varint(counter);
        }
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        // A capacity of 0 means that `finish` took the buffer. Storing the empty one would discard the
        // thread's reusable buffer.
        if (1..=SPARE_BYTES_MAX).contains(&self.out.capacity()) {
            SPARE.set(std::mem::take(&mut self.out));
        }
    }
}
