//! Encoding primitives for the engine's on-disk data. Numbers are encoded as varints.

use bytes::{Buf, Bytes};
use sojourn_model::session::{Key, Origin, ReplicaId, VersionVector, varint};

pub(super) use sojourn_model::session::varint::write_varint as put_number;

/// A decoding error: the input is truncated or contains an invalid value.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("malformed data")]
pub(super) struct MalformedDataError;

/// Appends `bytes` with a varint length prefix.
pub(super) fn put_length_prefixed(out: &mut Vec<u8>, bytes: &[u8]) {
    put_number(out, bytes.len() as u64);
    out.extend_from_slice(bytes);
}

pub(super) fn put_origin(out: &mut Vec<u8>, origin: Origin) {
    put_number(out, u64::from(origin.replica.0));
    put_number(out, u64::from(origin.incarnation));
}

pub(super) fn put_version_vector(out: &mut Vec<u8>, vector: &VersionVector) {
    put_number(out, vector.dots.len() as u64);
    for (origin, seq) in &vector.dots {
        put_origin(out, *origin);
        put_number(out, *seq);
    }
}

/// A bounds-checked decoder that reads values from a buffer in sequence.
pub(super) struct ByteReader {
    unread_bytes: Bytes,
}

impl ByteReader {
    pub(super) fn new(bytes: Bytes) -> Self {
        Self { unread_bytes: bytes }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.unread_bytes.is_empty()
    }

    pub(super) fn read_byte(&mut self) -> Result<u8, MalformedDataError> {
        let byte = *self.unread_bytes.first().ok_or(MalformedDataError)?;
        drop(self.unread_bytes.split_to(1));
        Ok(byte)
    }

    pub(super) fn read_varint(&mut self) -> Result<u64, MalformedDataError> {
        let mut rest = &self.unread_bytes[..];
        let number = varint::read_varint(&mut rest).map_err(|_| MalformedDataError)?;
        let consumed_bytes = self.unread_bytes.len() - rest.len();
        self.unread_bytes.advance(consumed_bytes);
        Ok(number)
    }

    pub(super) fn read_key(&mut self) -> Result<Key, MalformedDataError> {
        let bytes = self.read_bytes(16)?;
        Ok(Key(bytes.as_ref().try_into().map_err(|_| MalformedDataError)?))
    }

    pub(super) fn read_origin(&mut self) -> Result<Origin, MalformedDataError> {
        let replica = u16::try_from(self.read_varint()?).map_err(|_| MalformedDataError)?;
        let incarnation = u32::try_from(self.read_varint()?).map_err(|_| MalformedDataError)?;
        Ok(Origin { replica: ReplicaId(replica), incarnation })
    }

    pub(super) fn read_version_vector(&mut self) -> Result<VersionVector, MalformedDataError> {
        let mut vector = VersionVector::new();
        for _ in 0..self.read_varint()? {
            let origin = self.read_origin()?;
            vector.dots.insert(origin, self.read_varint()?);
        }
        Ok(vector)
    }

    fn read_bytes(&mut self, length: usize) -> Result<Bytes, MalformedDataError> {
        if length > self.unread_bytes.len() {
            return Err(MalformedDataError);
        }
        Ok(self.unread_bytes.split_to(length))
    }
}
