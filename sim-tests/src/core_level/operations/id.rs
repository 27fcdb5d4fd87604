//! Maps session IDs to the hashes that the engine stores. At the core level, IDs do not need to be
//! unguessable.

use sojourn_node::session::SecretHash;

use crate::record::IdName;

/// Returns the hash that represents a session ID in a record.
pub(in crate::core_level) fn secret_of(id: IdName) -> SecretHash {
    match id {
        IdName::First => SecretHash::FIRST,
        IdName::Of(operation) => SecretHash((operation as u128 + 1).to_be_bytes()),
    }
}

/// Returns the session ID that a hash represents. This is the inverse of `id_to_hash`.
pub(super) fn id_of(secret: SecretHash) -> IdName {
    match u128::from_be_bytes(secret.0).checked_sub(1) {
        None => IdName::First,
        Some(operation) => IdName::Of(usize::try_from(operation).unwrap_or(usize::MAX)),
    }
}
