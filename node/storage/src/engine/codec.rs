//! Encoding primitives for the engine's on-disk data. Numbers are encoded as varints.

use bytes::{Buf, Bytes};
use sojourn_model::session::{Key, Origin, ReplicaId, VersionVector, varint};

pub(super) use sojourn_model::session::varint::put as put_number;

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
    rest: Bytes,
}

impl Reader {
    pub(super) fn new(bytes: Bytes) -> Self {
        Self { rest: bytes }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.rest.is_empty()
    }

    pub(super) fn byte(&mut self) -> Result<u8, Malformed> {
        let byte = *self.rest.first().ok_or(Malformed)?;
        drop(self.rest.split_to(1));
        Ok(byte)
    }

    pub(super) fn number(&mut self) -> Result<u64, Malformed> {
        let mut rest = &self.rest[..];
        let number = varint::take(&mut rest).map_err(|_| Malformed)?;
        let read = self.rest.len() - rest.len();
        self.rest.advance(read);
        Ok(number)
    }

    pub(super) fn key(&mut self) -> Result<Key, Malformed> {
        let bytes = self.take(16)?;
        Ok(Key(bytes.as_ref().try_into().map_err(|_| Malformed)?))
    }

    pub(super) fn origin(&mut self) -> Result<Origin, Malformed> {
        let replica = u16::try_from(self.number()?).map_err(|_| Malformed)?;
        let incarnation = u32::try_from(self.number()?).map_err(|_| Malformed)?;
        Ok(Origin { replica: ReplicaId(replica), incarnation })
    }

    pub(super) fn vector(&mut self) -> Result<VersionVector, Malformed> {
        let mut vector = VersionVector::new();
        for _ in 0..self.number()? {
            let origin = self.origin()?;
            vector.dots.insert(origin, self.number()?);
        }
        Ok(vector)
    }

    fn take(&mut self, length: usize) -> Result<Bytes, Malformed> {
        if length > self.rest.len() {
            return Err(Malformed);
        }
        Ok(self.rest.split_to(length))
    }
}
