//! The token issuer that is in use, which a rotation of the signing key replaces.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use arc_swap::ArcSwap;
use sojourn_model::tokens::TokenIssuer;

pub(super) struct Signer {
    issuer: ArcSwap<TokenIssuer>,
    /// How often the key that signs has changed.
    key_generation: AtomicU64,
    /// When the last of this process's tokens expires, in milliseconds since the Unix epoch.
    latest_expiry_ms: AtomicU64,
    /// The same for the tokens from before the last change of the key.
    previous_key_expiry_ms: AtomicU64,
}

impl Signer {
    pub(super) fn new(issuer: Arc<TokenIssuer>) -> Self {
        let (key_generation, latest_expiry_ms, previous_key_expiry_ms) = Default::default();
        Self { issuer: ArcSwap::new(issuer), key_generation, latest_expiry_ms, previous_key_expiry_ms }
    }

    pub(super) fn issuer(&self) -> Arc<TokenIssuer> {
        self.issuer.load_full()
    }

    /// Returns the issuer for a token that expires at `expiry_ms`.
    pub(super) fn issuer_for_new_token(&self, expiry_ms: u64) -> Arc<TokenIssuer> {
        // In this order, `replace` sees the expiry of every token that gets the old issuer.
        self.latest_expiry_ms.fetch_max(expiry_ms, Ordering::SeqCst);
        self.issuer()
    }

    pub(super) fn replace(&self, issuer: TokenIssuer, signs_with_another_key: bool) {
        self.issuer.store(Arc::new(issuer));
        if signs_with_another_key {
            self.previous_key_expiry_ms.store(self.latest_expiry_ms.load(Ordering::SeqCst), Ordering::SeqCst);
            self.key_generation.fetch_add(1, Ordering::SeqCst);
        }
    }

    pub(super) fn key_generation(&self) -> u64 {
        self.key_generation.load(Ordering::SeqCst)
    }

    pub(super) fn previous_key_expiry_ms(&self) -> u64 {
        self.previous_key_expiry_ms.load(Ordering::SeqCst)
    }
}
