//! Writes the primitives of the encoding.

use std::cell::Cell;

use bytes::Bytes;

use crate::session::varint;

/// The longest buffer that a thread keeps for the next record. Longer records are written where they stay: to copy them
/// would take as long as all the rest of a change.
const SPARE_BYTES_MAX: usize = 8 << 10;

thread_local! {
    /// Records stay in memory for long. Cut out of longer buffers, they would leave gaps between them that nothing
    /// else fits into, so each is written here and copied to its size.
    static SPARE: Cell<Vec<u8>> = const { Cell::new(Vec::new()) };
}

/// Bytes under construction.
pub(super) struct Writer {
    pub(super) out: Vec<u8>,
}

impl Writer {
    /// Expects about as many bytes.
    pub(super) fn new(bytes: usize) -> Self {
        if bytes > SPARE_BYTES_MAX {
            return Self { out: Vec::with_capacity(bytes) };
        }
        let mut out = SPARE.take();
        out.clear();
        out.reserve(bytes);
        Self { out }
    }

    /// What was written, in no more memory than it needs.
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

    /// The length, then the bytes.
    pub(super) fn bytes(&mut self, bytes: &[u8]) {
        self.varint(bytes.len() as u64);
        self.raw(bytes);
    }

    /// The length with a flag in its lowest bit, then the name.
    pub(super) fn name(&mut self, name: &str, more: bool) {
        self.varint((name.len() as u64) << 1 | u64::from(more));
        self.raw(name.as_bytes());
    }

    /// Milliseconds after `base_ms` with a flag in the lowest bit, then the counter if it is not 0.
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
        if (1..=SPARE_BYTES_MAX).contains(&self.out.capacity()) {
            SPARE.set(std::mem::take(&mut self.out));
        }
    }
}
