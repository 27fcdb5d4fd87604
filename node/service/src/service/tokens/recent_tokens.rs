//! Lets gateway checks reuse an access token for a few seconds, because signing is most of their cost.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use std::collections::BTreeMap;
use std::ops::Range;

use sojourn_model::session::{AuthState, Key};

const REUSE_MS_MAX: u64 = 5_000;
/// A reused token has lost at most this share of its lifetime.
const REUSE_PERCENT_OF_LIFETIME_MAX: u64 = 5;
/// When the tokens reach this size, all are dropped. Their inputs use about as much again.
const TOKEN_BYTES_MAX: usize = 2 << 20;

/// Everything besides the session's key and the time that determines a token's claims.
#[derive(PartialEq)]
pub(super) struct TokenInputs {
    pub(super) client: String,
    pub(super) audience: String,
    pub(super) lifetime_ms: u64,
    pub(super) auth: AuthState,
    pub(super) user_generation: u32,
    pub(super) session_period_ms: Range<u64>,
    pub(super) claims_json: String,
    pub(super) signing_key_generation: u64,
}

struct RecentToken {
    inputs: TokenInputs,
    token: String,
    reuse_period_ms: Range<u64>,
}

#[derive(Default)]
pub(super) struct RecentTokens {
    by_session: BTreeMap<Key, Box<RecentToken>>,
    token_bytes: usize,
}

impl RecentTokens {
    pub(super) fn get(&self, session: Key, inputs: &TokenInputs, now_ms: u64) -> Option<String> {
        let recent = self.by_session.get(&session)?;
        (recent.reuse_period_ms.contains(&now_ms) && recent.inputs == *inputs).then(|| recent.token.clone())
    }

    pub(super) fn insert(
        &mut self,
        session: Key,
        inputs: TokenInputs,
        token: String,
        validity_ms: Range<u64>,
    ) {
        if self.token_bytes >= TOKEN_BYTES_MAX {
            *self = Self::default();
        }
        let lifetime_ms = validity_ms.end.saturating_sub(validity_ms.start);
        let reuse_ms = (lifetime_ms / 100 * REUSE_PERCENT_OF_LIFETIME_MAX).min(REUSE_MS_MAX);
        let reuse_period_ms = validity_ms.start..validity_ms.start + reuse_ms;
        self.token_bytes += token.len();
        let previous =
            self.by_session.insert(session, Box::new(RecentToken { inputs, token, reuse_period_ms }));
        self.token_bytes -= previous.map_or(0, |previous| previous.token.len());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn inputs(level: u32) -> TokenInputs {
        TokenInputs {
            client: "gateway".into(),
            audience: "shop".into(),
            lifetime_ms: 0,
            auth: AuthState { level, ..AuthState::default() },
            user_generation: 0,
            session_period_ms: 0..9,
            claims_json: "{}".into(),
            signing_key_generation: 0,
        }
    }

    #[test]
    fn token_is_reused_only_briefly_and_for_the_same_claims() {
        let mut tokens = RecentTokens::default();
        let key = Key([1; 16]);
        for (lifetime_ms, end_ms) in [(300_000, 5_100), (2_000, 200)] {
            tokens.insert(key, inputs(1), "token".into(), 100..100 + lifetime_ms);
            let is_reused =
                [99, 100, end_ms - 1, end_ms].map(|now_ms| tokens.get(key, &inputs(1), now_ms).is_some());
            assert_eq!(is_reused, [false, true, true, false]);
        }
        assert_eq!(tokens.get(key, &inputs(2), 100).or(tokens.get(Key([2; 16]), &inputs(1), 100)), None);
        (0..=u8::MAX).for_each(|byte| tokens.insert(Key([byte; 16]), inputs(1), "x".repeat(64 << 10), 0..1));
        assert!(tokens.by_session.len() <= 33);
    }
}
