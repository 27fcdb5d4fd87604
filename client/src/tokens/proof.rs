//! Verifies `DPoP` proofs (RFC 9449), which show that a request's sender has the key that its token is bound
//! to.

use std::collections::HashMap;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jsonwebtoken::jwk::{AlgorithmParameters, CommonParameters, Jwk};
use jsonwebtoken::{Algorithm, DecodingKey};
use ring::digest::{SHA256, digest};
use serde::Deserialize;
use serde::de::DeserializeOwned;

use super::sha256_base64url;

/// The maximum difference between a proof's creation time and the current time, in seconds.
const PROOF_CLOCK_SKEW_S_MAX: u64 = 60;
/// The maximum number of `DPoP` proofs remembered for replay detection. A proof is remembered for up to 120
/// seconds, so this is enough for 8,700 requests per second.
const REPLAY_CACHE_ENTRIES_MAX: usize = 1 << 20;
/// The accepted signature algorithms. All are asymmetric, because a shared secret would let the verifier
/// forge proofs.
const ACCEPTED_PROOF_ALGORITHMS: [(&str, Algorithm); 6] = [
    ("ES256", Algorithm::ES256),
    ("ES384", Algorithm::ES384),
    ("EdDSA", Algorithm::EdDSA),
    // The name in RFC 9864. `jsonwebtoken` does not know it, which is why the header is parsed here.
    ("Ed25519", Algorithm::EdDSA),
    ("RS256", Algorithm::RS256),
    ("PS256", Algorithm::PS256),
];

/// A `DPoP` proof of possession (RFC 9449), with the HTTP request that carried it.
#[derive(Clone, Copy)]
pub struct KeyProof<'a> {
    /// The value of the `DPoP` header. Reject requests that have more than one such header.
    pub header: &'a str,
    /// The method of the HTTP request that carried the proof, such as `GET`.
    pub method: &'a str,
    /// The URL as the sender used it, including scheme and host. Behind a proxy, this differs from the URL
    /// that your process sees.
    pub url: &'a str,
}

impl std::fmt::Debug for KeyProof<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("KeyProof").field("method", &self.method).finish_non_exhaustive()
    }
}

#[derive(Deserialize)]
struct ProofHeader {
    typ: String,
    alg: String,
    jwk: serde_json::Value,
}

#[derive(Deserialize)]
struct ProofClaims {
    jti: String,
    htm: String,
    htu: String,
    iat: u64,
    #[serde(default)]
    ath: String,
}

/// The result of verifying a `DPoP` proof: the thumbprint of the sender's key, and the ID and creation time
/// that are used to detect a replay.
pub(super) struct VerifiedDpopProof {
    /// The thumbprint of the sender's public key (RFC 7638).
    pub(super) key_thumbprint: String,
    /// A hash of the key thumbprint and the `jti` claim, which identifies the proof for replay detection.
    proof_id: [u8; 32],
    issued_at_s: u64,
}

impl KeyProof<'_> {
    /// Verifies a `DPoP` proof of possession (RFC 9449). Checks its signature, and that it matches the HTTP
    /// request, the current time and `access_token`. Returns `None` if any check fails.
    pub(super) fn verify(&self, access_token: Option<&str>, now_s: u64) -> Option<VerifiedDpopProof> {
        let (signed, signature) = self.header.rsplit_once('.')?;
        let (header, claims) = signed.split_once('.')?;
        let header: ProofHeader = decode_jwt_part(header)?;
        let (_, algorithm) = ACCEPTED_PROOF_ALGORITHMS.into_iter().find(|(name, _)| *name == header.alg)?;
        // RFC 9449 forbids a private key (the `d` member) in the header. A key that was disclosed proves
        // nothing.
        if header.typ != "dpop+jwt" || header.jwk.get("d").is_some() {
            return None;
        }
        // Parse only the key parameters. The optional `alg` member may name an algorithm that `jsonwebtoken`
        // does not know.
        let jwk =
            Jwk { common: CommonParameters::default(), algorithm: serde_json::from_value(header.jwk).ok()? };
        // The sender chooses `alg`, so require it to match the key type. This prevents algorithm confusion
        // attacks.
        let matches_key_type = match jwk.algorithm {
            AlgorithmParameters::EllipticCurve(_) => matches!(algorithm, Algorithm::ES256 | Algorithm::ES384),
            AlgorithmParameters::OctetKeyPair(_) => algorithm == Algorithm::EdDSA,
            AlgorithmParameters::RSA(_) => matches!(algorithm, Algorithm::RS256 | Algorithm::PS256),
            _ => false,
        };
        let key = DecodingKey::from_jwk(&jwk).ok().filter(|_| matches_key_type)?;
        if !sojourn_jwt::internal::verify(signature, signed, &key, algorithm) {
            return None;
        }
        let claims: ProofClaims = decode_jwt_part(claims)?;
        let matches_token = access_token.is_none_or(|token| claims.ath == sha256_base64url(token.as_bytes()));
        let is_valid = matches_token
            && !claims.jti.is_empty()
            && claims.htm == self.method
            && normalize_url(&claims.htu)? == normalize_url(self.url)?
            && claims.iat.abs_diff(now_s) <= PROOF_CLOCK_SKEW_S_MAX;
        let key_thumbprint = jwk_thumbprint(&jwk)?;
        let proof_id = digest(&SHA256, format!("{key_thumbprint} {}", claims.jti).as_bytes())
            .as_ref()
            .try_into()
            .ok()?;
        is_valid.then_some(VerifiedDpopProof { key_thumbprint, proof_id, issued_at_s: claims.iat })
    }
}

/// Remembers the `DPoP` proofs that were already used, until they expire, so that a replayed proof can be
/// rejected.
#[derive(Default)]
pub(super) struct ReplayCache {
    /// The creation time of each proof that was already used, in seconds since the Unix epoch, keyed by the
    /// proof's unique ID.
    issued_at_s_by_proof_id: HashMap<[u8; 32], u64>,
    /// The number of entries at which expired proofs are next removed. After each removal, it is set to twice
    /// the remaining number, which keeps the amortized cost constant.
    entry_count_to_trigger_prune: usize,
}

impl ReplayCache {
    /// Records a proof, and returns true if this is its first use. Returns false for a replay. Also returns
    /// false if the cache is full, because a later replay could then go undetected.
    pub(super) fn try_mark_proof_used(&mut self, proof: &VerifiedDpopProof, now_s: u64) -> bool {
        if self.issued_at_s_by_proof_id.len() >= self.entry_count_to_trigger_prune {
            self.issued_at_s_by_proof_id.retain(|_, iat| iat.saturating_add(PROOF_CLOCK_SKEW_S_MAX) >= now_s);
            self.entry_count_to_trigger_prune =
                (2 * self.issued_at_s_by_proof_id.len()).clamp(1_024, REPLAY_CACHE_ENTRIES_MAX);
        }
        self.issued_at_s_by_proof_id.len() < REPLAY_CACHE_ENTRIES_MAX
            && self.issued_at_s_by_proof_id.insert(proof.proof_id, proof.issued_at_s).is_none()
    }
}

/// Normalizes a URL for comparison with the `htu` claim. Removes the query, the fragment and a default port,
/// and lowercases the host.
fn normalize_url(url: &str) -> Option<http::Uri> {
    let url = url.split(['?', '#']).next()?;
    let uri: http::Uri = url.parse().ok()?;
    let mut parts = uri.into_parts();
    let default = if parts.scheme.as_ref()?.as_str() == "https" { ":443" } else { ":80" };
    let authority = parts.authority?.as_str().to_ascii_lowercase();
    parts.authority = Some(authority.strip_suffix(default).unwrap_or(&authority).parse().ok()?);
    http::Uri::from_parts(parts).ok()
}

fn decode_jwt_part<T: DeserializeOwned>(part: &str) -> Option<T> {
    serde_json::from_slice(&URL_SAFE_NO_PAD.decode(part).ok()?).ok()
}

/// Computes a key's JWK thumbprint (RFC 7638), which is the hash of its required members in alphabetical
/// order.
fn jwk_thumbprint(jwk: &Jwk) -> Option<String> {
    let text = |value: &str| serde_json::to_string(value).ok();
    let members = match &jwk.algorithm {
        AlgorithmParameters::EllipticCurve(key) => {
            let curve = serde_json::to_string(&key.curve).ok()?;
            format!(r#"{{"crv":{curve},"kty":"EC","x":{},"y":{}}}"#, text(&key.x)?, text(&key.y)?)
        }
        AlgorithmParameters::OctetKeyPair(key) => {
            let curve = serde_json::to_string(&key.curve).ok()?;
            format!(r#"{{"crv":{curve},"kty":"OKP","x":{}}}"#, text(&key.x)?)
        }
        AlgorithmParameters::RSA(key) => {
            format!(r#"{{"e":{},"kty":"RSA","n":{}}}"#, text(&key.e)?, text(&key.n)?)
        }
        _ => return None,
    };
    Some(sha256_base64url(members.as_bytes()))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::tokens::sender::DpopProofSigner;

    const NOW_S: u64 = 1_800_000_000;
    const URL: &str = "https://orders.example/v1/orders";

    fn claims_with(change: &dyn Fn(&mut Value)) -> Value {
        let mut claims =
            json!({ "jti": "1", "htm": "POST", "htu": URL, "iat": NOW_S, "ath": sha256_base64url(b"token") });
        change(&mut claims);
        claims
    }

    fn verify_proof(header: &str) -> Option<VerifiedDpopProof> {
        let url = "https://Orders.example:443/v1/orders?page=2";
        KeyProof { header, method: "POST", url }.verify(Some("token"), NOW_S)
    }

    #[test]
    fn proof_must_match_request_token_and_time() {
        let sender = DpopProofSigner::new();
        let proof = |change: &dyn Fn(&mut Value)| sender.sign_proof("dpop+jwt", claims_with(change));
        assert!(verify_proof(&proof(&|_| {})).is_some());
        assert!(verify_proof(&sender.sign_proof("JWT", claims_with(&|_| {}))).is_none());
        for (name, wrong) in [
            ("jti", json!("")),
            ("htm", json!("GET")),
            ("htu", json!("https://orders.example/v1/invoices")),
            ("htu", json!("http://orders.example/v1/orders")),
            ("htu", json!("/v1/orders")),
            ("iat", json!(NOW_S - PROOF_CLOCK_SKEW_S_MAX - 1)),
            ("iat", json!(NOW_S + PROOF_CLOCK_SKEW_S_MAX + 1)),
            ("ath", json!(sha256_base64url(b"another token"))),
        ] {
            let without = proof(&|claims| drop(claims.as_object_mut().unwrap().remove(name)));
            assert!(verify_proof(&without).is_none(), "without {name}");
            assert!(
                verify_proof(&proof(&|claims| claims[name] = wrong.clone())).is_none(),
                "{name}: {wrong}"
            );
        }
    }

    #[test]
    fn rejects_proof_signed_by_another_key() {
        let sender = DpopProofSigner::new();
        let thief = DpopProofSigner::new();
        let forged = DpopProofSigner { private_key: thief.private_key, jwk: sender.jwk };
        assert!(verify_proof(&forged.sign_proof("dpop+jwt", claims_with(&|_| {}))).is_none());
    }

    #[test]
    fn rejects_replayed_proof() {
        let sender = DpopProofSigner::new();
        let mut cache = ReplayCache::default();
        let first = verify_proof(&sender.sign_proof("dpop+jwt", claims_with(&|_| {}))).unwrap();
        let second =
            verify_proof(&sender.sign_proof("dpop+jwt", claims_with(&|claims| claims["jti"] = json!("2"))))
                .unwrap();
        assert!(cache.try_mark_proof_used(&first, NOW_S) && !cache.try_mark_proof_used(&first, NOW_S));
        assert!(cache.try_mark_proof_used(&second, NOW_S));
        cache.entry_count_to_trigger_prune = 0;
        assert!(
            cache.try_mark_proof_used(&second, NOW_S + 2 * PROOF_CLOCK_SKEW_S_MAX),
            "an expired proof must be pruned from the cache"
        );
    }

    /// The proof and the expected thumbprint were generated by the `openid-client` 6.9 library.
    #[test]
    fn a_proof_with_the_algorithm_ed25519_is_accepted() {
        const PROOF: &str = "\
            eyJhbGciOiJFZDI1NTE5IiwidHlwIjoiZHBvcCtqd3QiLCJqd2siOnsia3R5IjoiT0tQIiwieCI6IktVU2RGdVFleFZOeUM3\
            MHQ2NXZldlpUYjdyTlZsMVVERVFzaFpQbWh3UlEiLCJjcnYiOiJFZDI1NTE5In19.eyJpYXQiOjE3OTgyODM4NzMsImp0aSI\
            6IlBpVjFyeU1zdlp3ajFTVnNuZnBsbDVWRlhsMlJhY0lmYWJaMzJpaUduY1kiLCJodG0iOiJQT1NUIiwiaHR1IjoiaHR0cHM\
            6Ly9vcmRlcnMuZXhhbXBsZS92MS9vcmRlcnMiLCJhdGgiOiJQRWFlbld4WWRkTjZRX05UMVBpT1lmejRFc1p1N2pSWFJscEF\
            zTnBCVS1BIn0.VGbkdfEVx8zd9P8XSiQDnDhecC0-MC1iEPd2dD062pZbSDyLMDW9GsHGymTYo1zZ3L0MOGxMUG1i1DQx94Y\
            wDA";
        let check =
            |header| KeyProof { header, method: "POST", url: URL }.verify(Some("token"), 1_798_283_873);
        assert_eq!(check(PROOF).unwrap().key_thumbprint, "wf5J4UijIzy9VwEL2GvAv_IoJFbewNUoYDCQ20RbQZI");
        assert!(check(&PROOF.replace(".VGbk", ".VGbl")).is_none());
    }

    /// The key and its thumbprint come from RFC 9449, sections 4.2 and 6.1.
    #[test]
    fn thumbprint_matches_rfc_example() {
        let jwk = json!({
            "kty": "EC", "crv": "P-256",
            "x": "l8tFrhx-34tV3hRICRDY9zCkDlpBhF42UQUfWVAWBFs",
            "y": "9VE4jf_Ok_o64zbTTlcuNJajHmt6v9TDVrU0CdvGRDA",
        });
        let jwk: Jwk = serde_json::from_value(jwk).unwrap();
        assert_eq!(jwk_thumbprint(&jwk).as_deref(), Some("0ZcOCORZNYy-DWpqq30jZyJGHTN0d2HglBV3uiguA4I"));
    }
}
