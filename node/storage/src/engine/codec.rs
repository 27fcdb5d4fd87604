//! Encoding primitives for the engine's on-disk data. Numbers are encoded as varints.

use bytes::{Buf, Bytes};
use sojourn_model::session::{Key, Origin, ReplicaId, VersionVector, varint};

pub(super) use sojourn_model::session::varint::write_varint as put_number;

/// A decoding error: the input is truncated or contains an invalid value.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("malformed data")]
pub(super) struct Malformed;

/// Appends `bytes` with a varint length prefix.
pub(super) fn put_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    put_number(out, bytes.len() as u64);
    out.extend_from_slice(bytes);
}

pub(super) fn put_origin(out: &mut Vec<u8>, origin: Origin) {
    put_number(out, u64::from(origin.replica.0));
    put_number(out, u64::from(origin.incarnation));
}

pub(super) fn put_vector(out: &mut Vec<u8>, vector: &VersionVector) {
    put_number(out, vector.dots.len() as u64);
    for (origin, seq) in &vector.dots {
        put_origin(out, *origin);
        put_number(out, *seq);
    }
}

/// A bounds-checked decoder that reads values from a buffer in sequence.
pub(super) struct Reader {
    remaining: Bytes,
}

impl Reader {
    pub(super) fn new(bytes: Bytes) -> Self {
        Self { remaining: bytes }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.remaining.is_empty()
    }

    pub(super) fn read_byte(&mut self) -> Result<u8, Malformed> {
        let byte = *self.remaining.first().ok_or(Malformed)?;
        drop(self.remaining.split_to(1));
        Ok(byte)
    }

    pub(super) fn read_varint(&mut self) -> Result<u64, Malformed> {
        let mut rest = &self.remaining[..];
        let number = varint::read_varint(&mut rest).map_err(|_| Malformed)?;
        let consumed_bytes = self.remaining.len() - rest.len();
        self.remaining.advance(consumed_bytes);
        Ok(number)
    }

    pub(super) fn read_key(&mut self) -> Result<Key, Malformed> {
        let bytes = self.read_bytes(16)?;
        Ok(Key(bytes.as_ref().try_into().map_err(|_| Malformed)?))
    }

    pub(super) fn read_origin(&mut self) -> Result<Origin, Malformed> {
        let replica = u16::try_from(self.read_varint()?).map_err(|_| Malformed)?;
        let incarnation = u32::try_from(self.read_varint()?).map_err(|_| Malformed)?;
        Ok(Origin { replica: ReplicaId(replica), incarnation })
    }

    pub(super) fn read_version_vector(&mut self) -> Result<VersionVector, Malformed> {
        let mut vector = VersionVector::new();
        for _ in 0..self.read_varint()? {
            let origin = self.read_origin()?;
            vector.dots.insert(origin, self.read_varint()?);
        }
        Ok(vector)
    }

    fn read_bytes(&mut self, length: usize) -> Result<Bytes, Malformed> {
        if length > self.remaining.len() {
            return Err(Malformed);
        }
        Ok(self.remaining.split_to(length))
    }
}
