//! Maps session IDs to the hashes that the engine stores. The mapping is reversible, because simulated IDs do
//! not need to be secret.

use sojourn_node::session::SessionIdSecretHash;

use crate::internal::record::SessionIdVersion;

/// Converts a simulated session ID to the ID hash that a session record stores. The conversion is reversible.
pub(in crate::core_level) fn session_id_to_hash(id: SessionIdVersion) -> SessionIdSecretHash {
    match id {
        SessionIdVersion::Original => SessionIdSecretHash::FOR_UNROTATED_ID,
        SessionIdVersion::FromRotation(operation) => {
            SessionIdSecretHash((operation as u128 + 1).to_be_bytes())
        }
    }
}

/// Converts the ID hash in a session record back to the simulated session ID. This is the inverse of
/// `session_id_to_hash`.
pub(super) fn hash_to_session_id(secret: SessionIdSecretHash) -> SessionIdVersion {
    match u128::from_be_bytes(secret.0).checked_sub(1) {
        None => SessionIdVersion::Original,
        Some(operation) => SessionIdVersion::FromRotation(usize::try_from(operation).unwrap_or(usize::MAX)),
    }
}
