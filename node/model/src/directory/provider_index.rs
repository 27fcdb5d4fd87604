//! The index from an OIDC claim to its sessions, with which a provider's logout finds the tombstones to write.
//!
//! The index reuses session lists. Many claims share one list, because a record per `sid` would outlive its
//! session by months.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use super::provider_claim::{ProviderClaim, ProviderLogoutLocator};
use crate::session::Key;

/// The attribute in which a record of provider logouts stores the label of its index.
pub(super) const INDEX_ATTRIBUTE: &str = "index";

/// The number of a label's characters that select its list: the kind of claim, and 16 bits of the hash.
const LIST_PREFIX_LEN: usize = 5;

/// The place at which the sessions with one `sid` or `sub` are listed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProviderIndex {
    label: String,
}

impl ProviderIndex {
    /// Locates the sessions whose logouts `locator` stores.
    #[must_use]
    pub fn new(locator: ProviderLogoutLocator<'_>) -> Self {
        let hash = Key::derive_for_cluster_wide_record(locator.secret, "oidc_index", &[locator.value]);
        // A list has one entry per session, so a session's two claims must never share one.
        let kind = u8::from(locator.claim == ProviderClaim::Subject);
        Self { label: format!("{kind}{:016x}", u128::from_be_bytes(hash.0) as u64) }
    }

    pub(super) fn from_label(label: &str) -> Self {
        Self { label: label.to_owned() }
    }

    /// Returns the text that this claim's entries have instead of a device name.
    #[must_use]
    pub fn label(&self) -> &str {
        &self.label
    }

    /// Returns the name of the list that contains this claim's entries.
    #[must_use]
    pub fn list_name(&self) -> &str {
        self.label.get(..LIST_PREFIX_LEN).unwrap_or_default()
    }

    /// Derives the secret for the keys of these lists, so that no principal's name can select one.
    #[must_use]
    pub fn derive_list_secret(secret: &[u8; 32]) -> [u8; 32] {
        blake3::derive_key("sojourn 2026-12 provider index v1", secret)
    }
}
