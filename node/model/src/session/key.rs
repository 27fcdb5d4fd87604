//! Where a session lives: a keyed hash of its id.

use std::cmp::Ordering;
use std::fmt;
use std::sync::LazyLock;

use blake3::hazmat::{ContextKey, HasherExt, hash_derive_key_context};
use bytes::BufMut;
use smallvec::SmallVec;

/// A slice of the key space; placement works on these.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Partition(pub u16);

impl Partition {
    /// The global partition, which every node holds, beside `count` partitions of sessions.
    #[must_use]
    pub fn global(count: u32) -> Self {
        Self(u16::try_from(count).unwrap_or(u16::MAX))
    }
}

/// Stands for a session wherever it is stored, indexed or sent between nodes.
///
/// The first two bytes come from a public hash of namespace and id, so that a
/// client library can find the partition; the other fourteen from a keyed hash,
/// so that nothing on a disk or on a wire between nodes leads back to an id.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct Key(pub [u8; 16]);

impl Ord for Key {
    /// The order of the bytes, without a call of `memcmp` for each step of a search.
    fn cmp(&self, other: &Self) -> Ordering {
        u128::from_be_bytes(self.0).cmp(&u128::from_be_bytes(other.0))
    }
}

impl PartialOrd for Key {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

/// What is hashed. Short input takes less time in one piece than through a hasher.
type Input = SmallVec<[u8; 128]>;

const LOCATOR_CONTEXT: &str = "sojourn 2026-11 session locator v1";

/// The context takes a hash of its own, which is the same for all sessions.
static LOCATOR_KEY: LazyLock<ContextKey> = LazyLock::new(|| hash_derive_key_context(LOCATOR_CONTEXT));

/// The first two bytes of keys of the global partition; no session has them.
const GLOBAL: [u8; 2] = [0xff; 2];

impl Key {
    /// Derives the key of a session.
    #[must_use]
    pub fn derive(secret: &[u8; 32], namespace: &str, session_id: &str) -> Self {
        Self::derive_from_bytes(secret, namespace, session_id.as_bytes())
    }

    pub fn derive_from_bytes(secret: &[u8; 32], namespace: &str, session_id: &[u8]) -> Self {
        let mut key = [0; 16];
        let mut input = Input::from_slice(namespace.as_bytes());
        input.push(0);
        input.extend_from_slice(session_id);
        key[..2].copy_from_slice(&locator(&input));
        key[2..].copy_from_slice(&blake3::keyed_hash(secret, &input).as_bytes()[..14]);
        Self(key)
    }

    /// Derives the key of a record of the global partition. The `kind` keeps
    /// records of different kinds apart whose parts are the same.
    #[must_use]
    pub fn global(secret: &[u8; 32], kind: &str, parts: &[&str]) -> Self {
        let mut key = [0; 16];
        key[..2].copy_from_slice(&GLOBAL);
        let parts = std::iter::once(&kind).chain(parts);
        // Requests of logged-in sessions derive these keys. Filling a sized buffer is much faster than extending a `SmallVec`.
        let mut input = Input::from_elem(0, parts.clone().map(|part| size_of::<u64>() + part.len()).sum());
        let mut rest = &mut input[..];
        for part in parts {
            // With its length, so that no two lists of parts are the same bytes.
            rest.put_u64(part.len() as u64);
            rest.put_slice(part.as_bytes());
        }
        key[2..].copy_from_slice(&blake3::keyed_hash(secret, &input).as_bytes()[..14]);
        Self(key)
    }

    /// The partition, of `count` (a power of two, at most 32 768) and the global one:
    /// the key's leading bits.
    #[must_use]
    pub fn partition(&self, count: u32) -> Partition {
        if self.0[..2] == GLOBAL {
            return Partition::global(count);
        }
        let leading = u32::from(u16::from_be_bytes([self.0[0], self.0[1]]));
        let partition = (u64::from(leading) * u64::from(count)) >> 16;
        Partition(u16::try_from(partition).unwrap_or(u16::MAX))
    }
}

fn locator(input: &[u8]) -> [u8; 2] {
    let hash = blake3::Hasher::new_from_context_key(&LOCATOR_KEY).update(input).finalize();
    match [hash.as_bytes()[0], hash.as_bytes()[1]] {
        // In the same partition, whatever their number.
        GLOBAL => [0xff, 0xfe],
        locator => locator,
    }
}

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Enough to tell records apart in a log, too little to name one.
        write!(f, "Key({:02x}{:02x}..)", self.0[0], self.0[1])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_global_key_hashes_each_part_after_its_length() {
        // The long part does not fit the inline buffer.
        for part in ["ada".to_owned(), "a".repeat(200)] {
            let input = [
                b"\0\0\0\0\0\0\0\x04user\0\0\0\0\0\0\0",
                &[u8::try_from(part.len()).unwrap()][..],
                part.as_bytes(),
            ]
            .concat();
            let key = Key::global(&[7; 32], "user", &[&part]);
            assert_eq!(key.0[2..], blake3::keyed_hash(&[7; 32], &input).as_bytes()[..14]);
        }
    }
}
