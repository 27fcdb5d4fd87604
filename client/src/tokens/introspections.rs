//! Carries a node's verdict on a token from `confirm` to `verify`, for a verifier without a change feed.

use std::collections::HashMap;
use std::time::Duration;

use tokio::time::Instant;

use super::TokenRefused;
use crate::runtime;

/// How long after `confirm` a token passes verification.
const VERDICT_LIFETIME: Duration = Duration::from_secs(2);

struct Verdict {
    is_active: bool,
    expires_at: Instant,
}

/// Recent verdicts, by the token's hash. Only tokens with a valid signature get one.
#[derive(Default)]
pub(super) struct Introspections(HashMap<blake3::Hash, Verdict>);

impl Introspections {
    pub(super) fn record(&mut self, token: &str, is_active: bool) {
        // Responses can arrive out of order, and an earlier one must not undo a logout.
        if self.check(token) != Err(TokenRefused::Ended) || !is_active {
            let verdict = Verdict { is_active, expires_at: runtime::now() + VERDICT_LIFETIME };
            self.0.insert(blake3::hash(token.as_bytes()), verdict);
        }
    }

    pub(super) fn check(&self, token: &str) -> Result<(), TokenRefused> {
        match self
            .0
            .get(&blake3::hash(token.as_bytes()))
            .filter(|verdict| verdict.expires_at > runtime::now())
        {
            Some(verdict) if verdict.is_active => Ok(()),
            Some(_) => Err(TokenRefused::Ended),
            None => Err(TokenRefused::Unconfirmed),
        }
    }

    pub(super) fn prune_expired(&mut self) {
        let now = runtime::now();
        self.0.retain(|_, verdict| verdict.expires_at > now);
    }
}
