//! Authentication tags, which prove that an imported record was exported by a node with the same cluster key.

use std::sync::atomic::{AtomicUsize, Ordering};

use sojourn_membership::Membership;
use sojourn_model::session::{Key, ReplicaId};

const MAC_KEY_KDF_CONTEXT: &str = "sojourn 2026-11 export tag v1";
const FINGERPRINT_KDF_CONTEXT: &str = "sojourn 2026-11 session secret fingerprint v1";
const CLUSTER_INSTANCE_ID_KDF_CONTEXT: &str = "sojourn 2026-11 cluster lineage v1";

/// Returns an ID that distinguishes this cluster from all others, even from an earlier cluster that had the
/// same cluster ID. Exports store it in their `lineage` field. Returns `None` until this node knows the
/// cluster membership.
pub(super) fn cluster_instance_id(membership: &Membership) -> Option<[u8; 16]> {
    // Replica 1 is the bootstrap node. Its store ID distinguishes one bootstrap from another.
    let bootstrap_node = membership.nodes.get(&ReplicaId(1))?;
    let mut hasher = blake3::Hasher::new_derive_key(CLUSTER_INSTANCE_ID_KDF_CONTEXT);
    hasher.update(membership.cluster_id.as_bytes()).update(&[0]).update(bootstrap_node.store_id.as_bytes());
    Some(truncate_to_16_bytes(hasher.finalize().as_bytes()))
}

/// Computes and checks the authentication tags of one export or import, with secrets that are derived from the cluster keys.
pub(super) struct RecordAuthenticator {
    /// The active key comes first.
    mac_keys: Vec<[u8; 32]>,
    /// The index of the key that verified the last record, and probably verifies the next one.
    last_match: AtomicUsize,
    /// A fingerprint of the first cluster key. An import compares it with the export's fingerprint, and rejects
    /// records from a cluster that has a different key.
    pub(super) cluster_key_fingerprint: [u8; 16],
}

impl RecordAuthenticator {
    /// `secrets` belong to all cluster keys, starting with the active one.
    pub(super) fn new(first_secret: &[u8; 32], secrets: &[[u8; 32]]) -> Self {
        Self {
            mac_keys: secrets.iter().map(|secret| blake3::derive_key(MAC_KEY_KDF_CONTEXT, secret)).collect(),
            last_match: AtomicUsize::new(0),
            cluster_key_fingerprint: fingerprint(first_secret),
        }
    }

    /// Returns the fingerprints of the keys that authenticate records, starting with the active one.
    pub(super) fn key_fingerprints(&self) -> impl Iterator<Item = [u8; 16]> {
        self.mac_keys.iter().map(fingerprint)
    }

    /// Computes the message authentication code (MAC) of an exported record. Forging it requires a cluster
    /// key, so a client cannot import records that it has fabricated or altered.
    pub(super) fn compute_authentication_tag(
        &self,
        cluster_instance_id: &[u8; 16],
        key: &Key,
        state: &[u8],
    ) -> blake3::Hash {
        self.compute_tag_with(0, cluster_instance_id, key, state)
    }

    /// Returns whether any of the keys has produced `tag`.
    pub(super) fn verify(
        &self,
        cluster_instance_id: &[u8; 16],
        key: &Key,
        state: &[u8],
        tag: [u8; 32],
    ) -> bool {
        let mut indexes =
            std::iter::once(self.last_match.load(Ordering::Relaxed)).chain(0..self.mac_keys.len());
        // `blake3::Hash` compares in constant time, so this does not leak the expected tag.
        let found =
            indexes.find(|index| self.compute_tag_with(*index, cluster_instance_id, key, state) == tag);
        found.inspect(|index| self.last_match.store(*index, Ordering::Relaxed)).is_some()
    }

    fn compute_tag_with(
        &self,
        index: usize,
        cluster_instance_id: &[u8; 16],
        key: &Key,
        state: &[u8],
    ) -> blake3::Hash {
        let mut hasher = blake3::Hasher::new_keyed(&self.mac_keys[index]);
        hasher.update(cluster_instance_id).update(&key.0).update(state);
        hasher.finalize()
    }
}

fn fingerprint(secret: &[u8; 32]) -> [u8; 16] {
    truncate_to_16_bytes(&blake3::derive_key(FINGERPRINT_KDF_CONTEXT, secret))
}

fn truncate_to_16_bytes(hash: &[u8; 32]) -> [u8; 16] {
    let mut half = [0; 16];
    half.copy_from_slice(&hash[..16]);
    half
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tag_depends_on_lineage_key_state_and_secret() {
        let authenticator = RecordAuthenticator::new(&[1; 32], &[[1; 32]]);
        let tag = authenticator.compute_authentication_tag(&[2; 16], &Key([3; 16]), b"state");
        assert_ne!(tag, authenticator.compute_authentication_tag(&[9; 16], &Key([3; 16]), b"state"));
        assert_ne!(tag, authenticator.compute_authentication_tag(&[2; 16], &Key([9; 16]), b"state"));
        assert_ne!(tag, authenticator.compute_authentication_tag(&[2; 16], &Key([3; 16]), b"other"));
        let other = RecordAuthenticator::new(&[9; 32], &[[9; 32]]);
        assert_ne!(tag, other.compute_authentication_tag(&[2; 16], &Key([3; 16]), b"state"));
        assert_ne!(authenticator.cluster_key_fingerprint, other.cluster_key_fingerprint);
        let rotated = RecordAuthenticator::new(&[1; 32], &[[9; 32], [1; 32]]);
        assert!(rotated.verify(&[2; 16], &Key([3; 16]), b"state", tag.into()));
        assert!(!other.verify(&[2; 16], &Key([3; 16]), b"state", tag.into()));
    }
}
