//! Authentication tags, which prove that an imported record was exported by a node with the same cluster key.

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

/// Computes the authentication tags of exported records, with a secret that is derived from the cluster key.
pub(super) struct RecordAuthenticator {
    mac_key: [u8; 32],
    /// A fingerprint of the cluster key. An import compares it with the export's fingerprint, and rejects
    /// records from a cluster that has a different key.
    pub(super) cluster_key_fingerprint: [u8; 16],
}

impl RecordAuthenticator {
    pub(super) fn new(key_secret: &[u8; 32]) -> Self {
        Self {
            mac_key: blake3::derive_key(MAC_KEY_KDF_CONTEXT, key_secret),
            cluster_key_fingerprint: truncate_to_16_bytes(&blake3::derive_key(
                FINGERPRINT_KDF_CONTEXT,
                key_secret,
            )),
        }
    }

    /// Computes the message authentication code (MAC) of an exported record. Forging it requires the cluster
    /// key, so a client cannot import records that it has fabricated or altered.
    pub(super) fn compute_authentication_tag(
        &self,
        cluster_instance_id: &[u8; 16],
        key: &Key,
        state: &[u8],
    ) -> blake3::Hash {
        let mut hasher = blake3::Hasher::new_keyed(&self.mac_key);
        hasher.update(cluster_instance_id).update(&key.0).update(state);
        hasher.finalize()
    }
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
        let authenticator = RecordAuthenticator::new(&[1; 32]);
        let tag = authenticator.compute_authentication_tag(&[2; 16], &Key([3; 16]), b"state");
        assert_ne!(tag, authenticator.compute_authentication_tag(&[9; 16], &Key([3; 16]), b"state"));
        assert_ne!(tag, authenticator.compute_authentication_tag(&[2; 16], &Key([9; 16]), b"state"));
        assert_ne!(tag, authenticator.compute_authentication_tag(&[2; 16], &Key([3; 16]), b"other"));
        let other = RecordAuthenticator::new(&[9; 32]);
        assert_ne!(tag, other.compute_authentication_tag(&[2; 16], &Key([3; 16]), b"state"));
        assert_ne!(authenticator.cluster_key_fingerprint, other.cluster_key_fingerprint);
    }
}
