//! The text in which an application's previous store keeps the evidence about a login.
//!
//! ```text
//! proof = base64url(version:1 time:8 lineage:16 user:8 causal_token)
//! ```
//!
//! A proof is not authenticated, because a client that may present one may also create any login.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use sojourn_model::internal::admission::LoginEvidence;
use sojourn_model::internal::erasure::hash_principal;
use sojourn_model::session::Partition;

use crate::coordinator::{CausalToken, PrincipalName};

const FORMAT_VERSION: u8 = 1;

/// The logouts that precede one login.
#[derive(Debug, PartialEq)]
pub(super) struct LoginProof {
    /// The cluster whose write IDs are in `evidence`.
    pub(super) lineage: [u8; 16],
    /// Instances with the old code keep the proof when they change the session's user.
    pub(super) user_hash: [u8; 8],
    pub(super) evidence: LoginEvidence,
}

impl LoginProof {
    pub(super) fn encode(&self) -> String {
        let time = self.evidence.not_before_ms.to_be_bytes();
        let logouts = CausalToken::encode(Partition::default(), &self.evidence.seen_logouts);
        URL_SAFE_NO_PAD
            .encode([&[FORMAT_VERSION][..], &time, &self.lineage, &self.user_hash, &logouts].concat())
    }

    pub(super) fn decode(text: &str) -> Option<Self> {
        let bytes = URL_SAFE_NO_PAD.decode(text).ok()?;
        let (time, rest) = bytes.strip_prefix(&[FORMAT_VERSION])?.split_first_chunk()?;
        let (lineage, rest) = rest.split_first_chunk()?;
        let (user_hash, logouts) = rest.split_first_chunk()?;
        let seen_logouts = CausalToken::decode(logouts).ok()?.vector;
        let evidence = LoginEvidence { not_before_ms: u64::from_be_bytes(*time), seen_logouts };
        Some(Self { lineage: *lineage, user_hash: *user_hash, evidence })
    }
}

pub(super) fn hash_user(name: PrincipalName<'_>) -> [u8; 8] {
    let hash = hash_principal(name.namespace, name.principal);
    std::array::from_fn(|index| hash[index])
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use sojourn_model::session::{Dot, Origin};

    use super::*;

    proptest! {
        #[test]
        fn proof_round_trips_unless_truncated(
            lineage in any::<[u8; 16]>(), not_before_ms in any::<u64>(), seq in 1..u64::MAX, cut in 0_usize..50,
        ) {
            let seen_logouts = Dot { origin: Origin::default(), seq }.into();
            let proof = LoginProof { lineage, user_hash: [7; 8], evidence: LoginEvidence { not_before_ms, seen_logouts } };
            let text = proof.encode();
            prop_assert_eq!(LoginProof::decode(&text[..cut]), None);
            prop_assert_eq!(LoginProof::decode(&text), Some(proof));
        }

        #[test]
        fn fuzz_decoded_proof_round_trips(head: [u8; 32], tail: Vec<u8>) {
            let bytes = [&[FORMAT_VERSION][..], &head, &[1, 0], &tail].concat();
            if let Some(proof) = LoginProof::decode(&URL_SAFE_NO_PAD.encode(bytes)) {
                prop_assert_eq!(LoginProof::decode(&proof.encode()), Some(proof));
            }
        }
    }
}
