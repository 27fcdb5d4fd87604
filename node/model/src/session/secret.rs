//! The secret part of a rotated session ID.
//!
//! A session keeps its record and key for its whole lifetime, and its first ID locates the record. A rotated
//! ID consists of the first ID, a separator and a 128-bit secret.

use std::fmt;

use subtle::ConstantTimeEq;

#[doc(hidden)]
pub use crate::compat::session_secret::*;

/// The length of the secret that a rotation appends to a session's original ID, in bytes.
pub const SESSION_ID_SECRET_BYTES: usize = 16;

/// The character between the original ID and the secret in a rotated session ID.
///
/// An original ID never contains it: generated IDs use the base64url alphabet, and IDs that applications
/// supply must not use it.
pub const ROTATED_ID_SEPARATOR: char = '~';

/// Returns whether every byte of `id` is a visible ASCII character other than `~`, which is reserved for
/// rotated session IDs.
pub fn has_only_session_id_characters(id: &[u8]) -> bool {
    // Unlike `all`, a fold does not exit early, so the compiler can vectorize it.
    id.iter().fold(true, |valid, byte| valid & (b'!'..ROTATED_ID_SEPARATOR as u8).contains(byte))
}

/// The keyed hash of the secret in a session ID that was issued by an ID rotation. Records store only this
/// hash, so a usable ID cannot be recovered from disks or from traffic between nodes.
#[derive(Clone, Copy, Default, Eq, PartialOrd, Ord, Hash)]
#[allow(clippy::derived_hash_with_manual_eq, reason = "equal values have equal bytes")]
pub struct SessionIdSecretHash(pub [u8; 16]);

impl PartialEq for SessionIdSecretHash {
    /// Compares the hashes in constant time.
    fn eq(&self, other: &Self) -> bool {
        u128::from_ne_bytes(self.0).ct_eq(&u128::from_ne_bytes(other.0)).into()
    }
}

/// The domain separation prefix for hashing the secret part of a rotated session ID. No hash input for a
/// record key starts with these bytes, so the two kinds of hash never collide.
const SECRET_HASH_DOMAIN: [u8; 2] = [0xff, 1];
const IDEMPOTENT_ROTATION_HASH_DOMAIN: [u8; 2] = [0xff, 2];

impl SessionIdSecretHash {
    /// The value that stands for a session's original ID. Only IDs that a rotation creates have a secret part
    /// to hash.
    pub const FOR_UNROTATED_ID: Self = Self([0; 16]);

    /// Hashes the secret part of a rotated session ID, together with the session's namespace and its original
    /// ID, `first_id`.
    #[must_use]
    pub fn derive(
        cluster_secret: &[u8; 32],
        namespace: &str,
        first_id: &str,
        secret: &[u8; SESSION_ID_SECRET_BYTES],
    ) -> Self {
        Self(hash_with_domain_separation(cluster_secret, SECRET_HASH_DOMAIN, namespace, first_id, secret))
    }
}

/// Derives the secret part of the new session ID for a rotation request that has an idempotency key.
///
/// A retry of the same request gets the same secret, so the node does not need to store it. The secret cannot
/// be computed without `cluster_secret`.
#[must_use]
pub fn derive_idempotent_rotation_secret(
    cluster_secret: &[u8; 32],
    namespace: &str,
    presented_id: &str,
    idempotency_key: &[u8],
) -> [u8; SESSION_ID_SECRET_BYTES] {
    hash_with_domain_separation(
        cluster_secret,
        IDEMPOTENT_ROTATION_HASH_DOMAIN,
        namespace,
        presented_id,
        idempotency_key,
    )
}

fn hash_with_domain_separation(
    cluster_secret: &[u8; 32],
    domain: [u8; 2],
    namespace: &str,
    id: &str,
    payload: &[u8],
) -> [u8; 16] {
    let mut hasher = blake3::Hasher::new_keyed(cluster_secret);
    // Namespaces and IDs never contain a zero byte, so the delimiters are unambiguous.
    hasher.update(&domain).update(namespace.as_bytes()).update(&[0]).update(id.as_bytes()).update(&[0]);
    hasher.update(payload);
    let mut hash = [0; 16];
    hash.copy_from_slice(&hasher.finalize().as_bytes()[..16]);
    hash
}

impl fmt::Debug for SessionIdSecretHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if *self == Self::FOR_UNROTATED_ID { "SecretHash(first)" } else { "SecretHash(..)" })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hash_depends_on_every_input_and_on_the_domain() {
        let of = |cluster: u8, namespace: &str, id: &str, secret: u8| {
            SessionIdSecretHash::derive(&[cluster; 32], namespace, id, &[secret; 16])
        };
        let one = of(1, "web", "id", 1);
        let others = [of(2, "web", "id", 1), of(1, "shop", "id", 1), of(1, "web", "other", 1)];
        assert!(others.iter().all(|other| *other != one) && of(1, "web", "id", 2) != one);
        assert_eq!(of(1, "web", "id", 1), one);
        assert_ne!(derive_idempotent_rotation_secret(&[1; 32], "web", "id", &[1; 16]), one.0);
    }

    #[test]
    fn debug_output_hides_the_hash() {
        assert_eq!(format!("{:?}", SessionIdSecretHash([7; 16])), "SecretHash(..)");
    }
}
