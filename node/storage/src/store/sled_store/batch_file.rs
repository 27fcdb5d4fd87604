//! The encoding of a batch as a file: a prefix, the changes, and a 128-bit XXH3 checksum of both.
//!
//! Each change consists of its tree, key length (`u32`), key, a byte that is 1 if there is a value, value length
//! (`u32`) and value. Numbers are big-endian.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use xxhash_rust::xxh3::xxh3_128;

use crate::store::{Batch, Tree};

pub(super) type Prefix = [u8; 8];

pub(super) fn encode(prefix: Prefix, batch: &Batch) -> Vec<u8> {
    let mut out = prefix.to_vec();
    for (tree, key, value) in &batch.changes {
        let fields =
            [(*tree as u8, &key[..]), (value.is_some().into(), value.as_deref().unwrap_or_default())];
        for (tag, bytes) in fields {
            out.push(tag);
            out.extend(u32::try_from(bytes.len()).unwrap_or(u32::MAX).to_be_bytes());
            out.extend_from_slice(bytes);
        }
    }
    out.extend(xxh3_128(&out).to_be_bytes());
    out
}

/// Returns `None` if the file is incomplete or corrupt.
pub(super) fn decode(file: &[u8]) -> Option<(Prefix, Batch)> {
    let (content, checksum) = file.split_last_chunk()?;
    if xxh3_128(content).to_be_bytes() != *checksum {
        return None;
    }
    let (prefix, mut rest) = content.split_first_chunk()?;
    let mut batch = Batch::default();
    while !rest.is_empty() {
        let (tree, key) = read_field(&mut rest)?;
        let (has_value, value) = read_field(&mut rest)?;
        let tree = Tree::ALL_TREES.into_iter().find(|it| *it as u8 == tree)?;
        batch.changes.push((tree, key, (has_value == 1).then_some(value)));
    }
    Some((*prefix, batch))
}

fn read_field(rest: &mut &[u8]) -> Option<(u8, Vec<u8>)> {
    let (&[tag, length @ ..], field) = rest.split_first_chunk::<5>()?;
    let bytes;
    (bytes, *rest) = field.split_at_checked(usize::try_from(u32::from_be_bytes(length)).ok()?)?;
    Some((tag, bytes.to_vec()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn decodes_the_complete_batch_or_nothing() {
        let mut batch = Batch::default();
        batch.put(Tree::Records, b"key", b"value");
        batch.remove(Tree::Partitions, b"gone");
        let mut bytes = encode([7; 8], &batch);
        assert_eq!(
            decode(&bytes).map(|(prefix, read)| (prefix, read.changes)),
            Some(([7; 8], batch.changes))
        );
        for at in 0..bytes.len() {
            bytes[at] ^= 1;
            assert!(decode(&bytes).is_none(), "a corrupt file must be rejected");
            bytes[at] ^= 1;
            assert!(decode(&bytes[..at]).is_none(), "a truncated file must be rejected");
        }
    }
}
