//! The wire encoding of version vectors, and the hash that gossip uses to compare them.
//!
//! ```text
//! vectors   = origin_count (replica incarnation)* partition*
//! partition = number count (origin seq)*
//! ```
//!
//! All numbers are varints. `origin` is an index into the table of origins at the start.

use std::collections::BTreeMap;

use bytes::Bytes;
use sojourn_model::session::{Origin, Partition, ReplicaId, VersionVector};
use xxhash_rust::xxh3::xxh3_128;

use super::varint::{self, BufferReader, ReadError};

#[doc(hidden)]
pub use crate::compat::vectors::*;

/// Version vectors by partition.
pub type PartitionVectors = BTreeMap<Partition, VersionVector>;

/// The error for encoded version vectors that are malformed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the version vectors are malformed")]
pub struct VersionVectorDecodeError;

impl From<ReadError> for VersionVectorDecodeError {
    fn from(_: ReadError) -> Self {
        Self
    }
}

/// Encodes version vectors. The encoding is deterministic: equal vectors produce equal bytes.
#[must_use]
pub fn encode(vectors: &PartitionVectors) -> Vec<u8> {
    let mut origins: BTreeMap<Origin, u64> = BTreeMap::new();
    for origin in vectors.values().flat_map(|vector| vector.dots.keys()) {
        origins.insert(*origin, 0);
    }
    let mut out = Vec::with_capacity(vectors.len() * 16);
    varint::write_varint(&mut out, origins.len() as u64);
    for (index, (origin, slot)) in origins.iter_mut().enumerate() {
        *slot = index as u64;
        varint::write_varint(&mut out, u64::from(origin.replica.0));
        varint::write_varint(&mut out, u64::from(origin.incarnation));
    }
    for (partition, vector) in vectors {
        varint::write_varint(&mut out, u64::from(partition.0));
        varint::write_varint(&mut out, vector.dots.len() as u64);
        for (origin, seq) in &vector.dots {
            varint::write_varint(&mut out, origins.get(origin).copied().unwrap_or_default());
            varint::write_varint(&mut out, *seq);
        }
    }
    out
}

/// Decodes version vectors. Memory use is proportional to the size of the input.
pub fn decode(bytes: Bytes) -> Result<PartitionVectors, VersionVectorDecodeError> {
    let mut reader = BufferReader::new(bytes);
    let origin_count: usize = reader.read_varint_as()?;
    // Each origin takes at least two bytes. Check before allocating, so that a bad count cannot exhaust
    // memory.
    if origin_count > reader.remaining_len() / 2 {
        return Err(VersionVectorDecodeError);
    }
    let mut origins = Vec::with_capacity(origin_count);
    for _ in 0..origin_count {
        let replica = ReplicaId(reader.read_varint_as()?);
        origins.push(Origin { replica, incarnation: reader.read_varint_as()? });
    }
    let mut vectors = PartitionVectors::new();
    while !reader.is_empty() {
        let partition = Partition(reader.read_varint_as()?);
        let vector = vectors.entry(partition).or_default();
        for _ in 0..reader.read_varint()? {
            let origin = origins.get(reader.read_varint_as::<usize>()?).ok_or(VersionVectorDecodeError)?;
            vector.dots.insert(*origin, reader.read_varint()?);
        }
    }
    Ok(vectors)
}

/// Encodes the version vector of a single partition.
#[must_use]
pub fn encode_single_partition(partition: Partition, vector: &VersionVector) -> Vec<u8> {
    encode(&BTreeMap::from([(partition, vector.clone())]))
}

/// Decodes the version vector of a single partition. Empty input decodes to an empty vector.
pub fn decode_single_partition(
    bytes: Bytes,
    partition: Partition,
) -> Result<VersionVector, VersionVectorDecodeError> {
    if bytes.is_empty() {
        return Ok(VersionVector::default());
    }
    decode(bytes)?.remove(&partition).ok_or(VersionVectorDecodeError)
}

/// Returns a 128-bit hash of the version vectors. Equal vectors have equal hashes, and collisions are
/// negligibly rare.
#[must_use]
pub fn hash(vectors: &PartitionVectors) -> u128 {
    xxh3_128(&encode(vectors))
}
