//! Session keys, which are keyed hashes of session IDs, and their mapping to partitions.

use std::cmp::Ordering;
use std::fmt;
use std::sync::LazyLock;

use blake3::hazmat::{ContextKey, HasherExt, hash_derive_key_context};
use bytes::BufMut;
use smallvec::SmallVec;

/// A shard of the key space. Partitions are the unit of placement and replication.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Partition(pub u16);

impl Partition {
    /// Returns the global partition, an extra partition that every node stores. `count` is the number of
    /// session partitions, and the global partition is numbered right after them.
    #[must_use]
    pub fn global(count: u32) -> Self {
        Self(u16::try_from(count).unwrap_or(u16::MAX))
    }
}

/// A session key, which identifies a session in storage, in indexes and in messages between nodes.
///
/// The first two bytes are an unkeyed hash of the namespace and session ID, so that a client library can find
/// the partition. The other 14 bytes are a keyed hash, so that the ID cannot be recovered from disks or
/// network traffic.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct Key(pub [u8; 16]);

impl Ord for Key {
    /// Compares keys in byte order. Comparing them as integers avoids a `memcmp` call in each step of a
    /// search.
    fn cmp(&self, other: &Self) -> Ordering {
        u128::from_be_bytes(self.0).cmp(&u128::from_be_bytes(other.0))
    }
}

impl PartialOrd for Key {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

/// A buffer for the bytes to hash. Hashing a short input in one call is faster than streaming it through a
/// hasher.
type HashInput = SmallVec<[u8; 128]>;

/// The BLAKE3 context string for hashing the first two bytes of a session key, which select its partition.
const PARTITION_PREFIX_KDF_CONTEXT: &str = "sojourn 2026-11 session locator v1";

/// The BLAKE3 context key used to compute a session key's first two bytes, which select the session's
/// partition. It is cached because deriving it costs an extra hash.
static PARTITIONING_HASH_KEY: LazyLock<ContextKey> =
    LazyLock::new(|| hash_derive_key_context(PARTITION_PREFIX_KDF_CONTEXT));

/// The first two bytes of every key in the global partition, which stores the policies and each user's
/// logouts. No session key starts with these bytes.
const GLOBAL_PARTITION_KEY_PREFIX: [u8; 2] = [0xff; 2];

/// The last bytes of the key of a session list's shard. No session key ends with these bytes.
const LIST_SHARD_KEY_SUFFIX: [u8; 6] = *b"\x00shard";
const LIST_SHARD_KEY_SUFFIX_AT: usize = 16 - LIST_SHARD_KEY_SUFFIX.len();

impl Key {
    /// Derives a session key from the namespace and the session ID.
    #[must_use]
    pub fn derive(secret: &[u8; 32], namespace: &str, session_id: &str) -> Self {
        Self::derive_from_bytes(secret, namespace, session_id.as_bytes())
    }

    /// Derives a session's storage key from its namespace and ID. The ID may contain arbitrary bytes,
    /// including invalid UTF-8.
    pub fn derive_from_bytes(secret: &[u8; 32], namespace: &str, session_id: &[u8]) -> Self {
        let mut key = [0; 16];
        let mut input = HashInput::from_slice(namespace.as_bytes());
        input.push(0);
        input.extend_from_slice(session_id);
        key[..2].copy_from_slice(&derive_partition_prefix(&input));
        key[2..].copy_from_slice(&blake3::keyed_hash(secret, &input).as_bytes()[..14]);
        key[15] ^= u8::from(Self(key).is_list_shard());
        Self(key)
    }

    /// Returns the key of a session list's shard, which begins like `bytes`.
    pub(crate) fn for_list_shard(mut bytes: [u8; 16]) -> Self {
        let prefix = avoid_global_prefix([bytes[0], bytes[1]]);
        bytes[..2].copy_from_slice(&prefix);
        bytes[LIST_SHARD_KEY_SUFFIX_AT..].copy_from_slice(&LIST_SHARD_KEY_SUFFIX);
        Self(bytes)
    }

    /// Unstable. Returns whether the record is a shard of a session list. It is in a session partition, but is no session.
    #[doc(hidden)]
    #[inline]
    #[must_use]
    pub fn is_list_shard(&self) -> bool {
        self.0[LIST_SHARD_KEY_SUFFIX_AT..] == LIST_SHARD_KEY_SUFFIX && !self.is_global()
    }

    /// Unstable. Returns whether the record is in the global partition.
    #[doc(hidden)]
    #[inline]
    #[must_use]
    pub fn is_global(&self) -> bool {
        self.0[..2] == GLOBAL_PARTITION_KEY_PREFIX
    }

    /// Unstable. Returns whether the record is a session or a Redis key, and not one that describes them.
    #[doc(hidden)]
    #[inline]
    #[must_use]
    pub fn is_session(&self) -> bool {
        !self.is_global() && !self.is_list_shard()
    }

    /// Derives the key of a record that every node stores, such as a policy. `parts` identify the record, and
    /// `kind` distinguishes record types that have the same `parts`.
    #[must_use]
    pub fn derive_for_cluster_wide_record(secret: &[u8; 32], kind: &str, parts: &[&str]) -> Self {
        let mut key = [0; 16];
        key[..2].copy_from_slice(&GLOBAL_PARTITION_KEY_PREFIX);
        let parts = std::iter::once(&kind).chain(parts);
        // This runs for requests of logged-in sessions. Filling a presized buffer is much faster than
        // extending a `SmallVec`.
        let mut input =
            HashInput::from_elem(0, parts.clone().map(|part| size_of::<u64>() + part.len()).sum());
        let mut rest = &mut input[..];
        for part in parts {
            // The length prefix keeps different lists of parts from producing the same input.
            rest.put_u64(part.len() as u64);
            rest.put_slice(part.as_bytes());
        }
        key[2..].copy_from_slice(&blake3::keyed_hash(secret, &input).as_bytes()[..14]);
        Self(key)
    }

    /// Returns a key in the global partition that belongs to this key and to a nonzero `variant`. Keys are already
    /// keyed hashes, so this needs no hashing, which every read would have to repeat.
    pub(crate) fn cluster_wide_companion(self, variant: u64) -> Self {
        let mut key = (u128::from_be_bytes(self.0) ^ u128::from(variant)).to_be_bytes();
        key[..2].copy_from_slice(&GLOBAL_PARTITION_KEY_PREFIX);
        Self(key)
    }

    /// Returns the key's partition, which is given by its leading bits.
    ///
    /// `count` is the number of session partitions: a power of two, at most 32,768.
    #[must_use]
    pub fn partition(&self, count: u32) -> Partition {
        if self.is_global() {
            return Partition::global(count);
        }
        let leading = u32::from(u16::from_be_bytes([self.0[0], self.0[1]]));
        let partition = (u64::from(leading) * u64::from(count)) >> 16;
        Partition(u16::try_from(partition).unwrap_or(u16::MAX))
    }
}

/// Returns the first two bytes of a session key, which select its partition.
fn derive_partition_prefix(input: &[u8]) -> [u8; 2] {
    let hash = blake3::Hasher::new_from_context_key(&PARTITIONING_HASH_KEY).update(input).finalize();
    avoid_global_prefix([hash.as_bytes()[0], hash.as_bytes()[1]])
}

fn avoid_global_prefix(prefix: [u8; 2]) -> [u8; 2] {
    match prefix {
        // This prefix is reserved. With at most 32,768 partitions, flipping the last bit does not change the
        // partition.
        GLOBAL_PARTITION_KEY_PREFIX => [0xff, 0xfe],
        locator => locator,
    }
}

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Two bytes are enough to distinguish records in a log, but too few to identify a session.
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
            let key = Key::derive_for_cluster_wide_record(&[7; 32], "user", &[&part]);
            assert_eq!(key.0[2..], blake3::keyed_hash(&[7; 32], &input).as_bytes()[..14]);
        }
    }
}
