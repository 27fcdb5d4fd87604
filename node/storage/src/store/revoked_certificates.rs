//! Stores the node's own copy of the cluster's certificate revocations.

use super::keys::REVOKED_CERTIFICATES_KEY;
use super::{Store, StoreError, Tree, save_metadata};

/// Reads the encoded revocations. They are empty if none were saved.
pub fn read_revoked_certificates(store: &dyn Store) -> Result<Vec<u8>, StoreError> {
    Ok(store.get(Tree::Meta, &REVOKED_CERTIFICATES_KEY)?.unwrap_or_default())
}

/// Durably replaces the encoded revocations.
pub fn save_revoked_certificates(store: &dyn Store, encoded: Vec<u8>) -> Result<(), StoreError> {
    save_metadata(store, &REVOKED_CERTIFICATES_KEY, Some(encoded))
}
