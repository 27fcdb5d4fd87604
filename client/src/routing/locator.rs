//! Computes a session's partition from its locator: a 16-bit hash of the namespace and session ID. The hash
//! uses no secret key, so clients can compute it.

use std::sync::LazyLock;

use blake3::hazmat::{ContextKey, HasherExt, hash_derive_key_context};

/// The separator in a rotated session ID, which has the form `<original ID>~<new secret>`.
const ROTATED_ID_SUFFIX_SEPARATOR: char = '~';

const PARTITIONING_HASH_CONTEXT: &str = "sojourn 2026-11 session locator v1";

/// The BLAKE3 key for the hash that maps sessions to partitions. It is derived from `PARTITIONING_HASH_CONTEXT`
/// and is the same for all sessions, so it is computed only once.
static PARTITIONING_HASH_KEY: LazyLock<ContextKey> =
    LazyLock::new(|| hash_derive_key_context(PARTITIONING_HASH_CONTEXT));

/// Returns the ID that the session was created with, by stripping any secret that a rotation appended. This
/// part determines the session's partition, so a rotation never moves a session.
pub(crate) fn pre_rotation_session_id(id: &str) -> &str {
    id.split_once(ROTATED_ID_SUFFIX_SEPARATOR).map_or(id, |(first, _)| first)
}

/// Determines which nodes a request should be routed to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RouteTarget {
    /// Any node can serve the request.
    AnyNode,
    /// Send the request to a replica of the session's partition. The value is a 16-bit hash of the namespace
    /// and session ID, which determines that partition.
    SessionKeyPrefix(u16),
}

impl RouteTarget {
    /// Returns the two-byte hash that determines which partition stores a session. Nodes compute the same
    /// hash.
    ///
    /// It is the start of a BLAKE3 hash in key derivation mode. The input is the namespace, a zero byte and
    /// the ID that the session was created with.
    pub(crate) fn for_session(namespace: &str, session_id: &str) -> Self {
        let mut hasher = blake3::Hasher::new_from_context_key(&PARTITIONING_HASH_KEY);
        hasher
            .update(namespace.as_bytes())
            .update(&[0])
            .update(pre_rotation_session_id(session_id).as_bytes());
        let hash = hasher.finalize();
        Self::SessionKeyPrefix(u16::from_be_bytes([hash.as_bytes()[0], hash.as_bytes()[1]]))
    }
}

/// Returns the index of the partition that stores a session, given the session's 16-bit hash `prefix` and the
/// number of partitions `count`.
pub(super) fn partition_for_key_prefix(prefix: u16, count: u32) -> usize {
    let partition = (u64::from(prefix) * u64::from(count)) >> 16;
    usize::try_from(partition).unwrap_or(usize::MAX)
}
