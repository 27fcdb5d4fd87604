//! Signed access tokens (JWTs), and the periodic rotation of their signing keys.
//!
//! Every node derives the same keys from a shared secret and the number of the current period. Keys therefore
//! never need to be distributed, and any node can verify any other node's tokens. While a secret is being
//! rotated, nodes know both the old and the new one.
//!
//! This module is pure: it uses no clock, randomness or I/O.

mod attribute_claims;
mod keys;

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jsonwebtoken::errors::{Error, ErrorKind};
use jsonwebtoken::{Header, Validation};
use serde::{Deserialize, Serialize};

pub use self::attribute_claims::{
    ATTRIBUTE_CLAIMS_BYTES_MAX, AttributeClaims, AttributeClaimsError, validate_claim_names,
};
pub use self::keys::TokenAlgorithm;

#[doc(hidden)]
pub use crate::compat::tokens::*;

use self::keys::{PublicJwk, SigningKeyId};

/// How long each signing key is used before the next one takes over, in milliseconds (30 days).
const SIGNING_KEY_ROTATION_INTERVAL_MS: u64 = 30 * 24 * 3_600_000;
/// The `typ` header of JWT access tokens (RFC 9068).
const ACCESS_TOKEN_TYPE: &str = "at+jwt";
/// The maximum length of an access token, in bytes. Nodes never issue longer tokens, so verification rejects
/// them without parsing.
const TOKEN_BYTES_MAX: usize = 16 << 10;

/// The claims of an access token. Times are in seconds since the Unix epoch.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Claims {
    /// The issuer, which identifies the cluster.
    pub iss: String,
    /// The subject, which is the session's principal.
    pub sub: String,
    /// The audience: the service that the token is intended for.
    pub aud: String,
    /// The time at which the token expires, in seconds since the Unix epoch.
    pub exp: u64,
    /// The time at which the token was issued, in seconds since the Unix epoch.
    pub iat: u64,
    /// The token's unique ID.
    pub jti: String,
    /// The name of the client that requested the token.
    pub client_id: String,
    /// The session key (the hash of the session ID) in hexadecimal. The change feed identifies the session by
    /// the same value.
    pub sid: String,
    /// The session's namespace.
    pub namespace: String,
    /// The authentication context class: the login's assurance level, which says how strongly the user
    /// authenticated.
    pub acr: String,
    /// The authentication methods that the principal used.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub amr: Vec<String>,
    /// The time at which the principal authenticated, in seconds since the Unix epoch.
    pub auth_time: u64,
    /// The principal's roles in the session.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub roles: Vec<String>,
    /// The confirmation claim: the thumbprint of the key (`jkt`) or certificate (`x5t#S256`) that the token
    /// is bound to.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub cnf: BTreeMap<String, String>,
}

#[doc(hidden)]
impl Claims {
    /// Formats a token's `jti`. It includes the session's user generation, so that a token does not become active
    /// again when its user leaves the session and later logs in to it again.
    #[must_use]
    pub fn format_token_id(random: u128, user_generation: u32) -> String {
        match user_generation {
            0 => format!("{random:032x}"),
            generation => format!("{random:032x}.{generation}"),
        }
    }

    /// Returns the session's user generation at the time when the token was issued.
    #[must_use]
    pub fn user_generation(&self) -> u32 {
        self.jti.split_once('.').and_then(|(_, generation)| generation.parse().ok()).unwrap_or(0)
    }
}

/// Signs and verifies a cluster's access tokens.
pub struct TokenIssuer {
    /// The secrets from which signing keys are derived, each with its name. The first secret is used for
    /// signing, and all are accepted for verification.
    signing_secrets_with_names: Vec<(String, [u8; 32])>,
    /// The algorithm that this node signs with. Verification accepts every supported algorithm.
    signing_algorithm: TokenAlgorithm,
    /// The value of the `iss` claim in this cluster's tokens.
    pub issuer: String,
    /// The issuer of a cluster that configures none. It stays accepted, so that setting an issuer node by node
    /// invalidates no token.
    default_issuer: String,
}

#[derive(Serialize)]
struct ClaimsWithAttributes<'a> {
    #[serde(flatten)]
    claims: &'a Claims,
    #[serde(flatten)]
    attributes: &'a AttributeClaims,
}

#[derive(Serialize)]
struct JsonWebKeySet {
    keys: Vec<PublicJwk>,
}

impl TokenIssuer {
    /// Creates the token issuer of a cluster. `signing_secrets_with_names` lists each secret with its name, starting with the
    /// one to sign with.
    #[must_use]
    pub fn new(
        signing_secrets_with_names: Vec<(String, [u8; 32])>,
        cluster_id: &str,
        signing_algorithm: TokenAlgorithm,
    ) -> Self {
        let default_issuer = format!("sojourn://{cluster_id}");
        Self { signing_secrets_with_names, signing_algorithm, issuer: default_issuer.clone(), default_issuer }
    }

    /// Sets the `iss` claim of new tokens. An empty `issuer` keeps the default.
    #[must_use]
    pub fn with_issuer(mut self, issuer: &str) -> Self {
        if !issuer.is_empty() {
            issuer.clone_into(&mut self.issuer);
        }
        self
    }

    /// Signs `claims`, and returns the encoded JWT.
    ///
    /// # Errors
    /// Fails if there is no usable signing key, or if the claims cannot be serialized as JSON.
    pub fn sign(&self, claims: &Claims) -> Result<String, Error> {
        self.sign_with_attributes(claims, &AttributeClaims::default())
    }

    /// Like [`Self::sign`], but adds session attributes as further claims.
    ///
    /// # Errors
    /// Also fails if the token would be too long for [`Self::verify`].
    pub fn sign_with_attributes(
        &self,
        claims: &Claims,
        attributes: &AttributeClaims,
    ) -> Result<String, Error> {
        let (secret_name, secret) =
            self.signing_secrets_with_names.first().ok_or(ErrorKind::InvalidKeyFormat)?;
        let key_id = SigningKeyId {
            key_rotation_period_number: claims.iat * 1_000 / SIGNING_KEY_ROTATION_INTERVAL_MS,
            algorithm: self.signing_algorithm,
        };
        let header = Header {
            typ: Some(ACCESS_TOKEN_TYPE.to_owned()),
            kid: Some(key_id.format_jwt_key_id(secret_name)),
            ..Header::new(self.signing_algorithm.to_jwt_algorithm())
        };
        let key = key_id.signing_key(secret).ok_or(ErrorKind::InvalidKeyFormat)?;
        let token =
            sojourn_jwt::internal::encode(&header, &ClaimsWithAttributes { claims, attributes }, &key)?;
        if token.len() > TOKEN_BYTES_MAX { Err(ErrorKind::InvalidToken.into()) } else { Ok(token) }
    }

    /// Returns all claims of a token that [`Self::verify`] has accepted as JSON, including its attributes.
    #[must_use]
    pub fn claims_json(token: &str) -> Option<String> {
        String::from_utf8(URL_SAFE_NO_PAD.decode(token.split('.').nth(1)?).ok()?).ok()
    }

    /// Verifies a token and returns its claims. Returns `None` unless this cluster issued the token and it is
    /// valid at `now_ms`.
    #[must_use]
    pub fn verify(&self, token: &str, now_ms: u64) -> Option<Claims> {
        if token.len() > TOKEN_BYTES_MAX {
            return None;
        }
        let header = jsonwebtoken::decode_header(token).ok()?;
        let kid = header.kid?;
        let (key_id, secret_name) = SigningKeyId::parse(&kid).filter(|(key_id, _)| {
            accepted_key_rotation_periods(now_ms).contains(&key_id.key_rotation_period_number)
        })?;
        let key = key_id.verifying_key(
            &self.signing_secrets_with_names.iter().find(|(known, _)| known == secret_name)?.1,
        )?;
        // Accept only the algorithm of the identified key, so that the `alg` header cannot select a different
        // one.
        let mut validation = Validation::new(key_id.algorithm.to_jwt_algorithm());
        validation.set_issuer(&[&self.issuer, &self.default_issuer]);
        // The recipient checks the audience. Expiry is checked below against `now_ms`, because the library
        // would read the system clock.
        (validation.validate_aud, validation.validate_exp) = (false, false);
        let claims = sojourn_jwt::internal::decode::<Claims>(token, &key, &validation).ok()?.claims;
        let is_valid =
            header.typ.as_deref() == Some(ACCESS_TOKEN_TYPE) && claims.exp.saturating_mul(1_000) > now_ms;
        is_valid.then_some(claims)
    }

    /// Returns the public keys that are valid at `now_ms`, as a JSON Web Key Set (JWKS).
    #[must_use]
    pub fn jwks_json(&self, now_ms: u64) -> String {
        let key_ids = TokenAlgorithm::ALL.iter().flat_map(|algorithm| {
            accepted_key_rotation_periods(now_ms).map(|key_rotation_period_number| SigningKeyId {
                key_rotation_period_number,
                algorithm: *algorithm,
            })
        });
        let with_secrets = key_ids
            .flat_map(|key_id| self.signing_secrets_with_names.iter().map(move |secret| (key_id, secret)));
        let set = JsonWebKeySet {
            keys: with_secrets.filter_map(|(key_id, secret)| key_id.public_jwk(secret)).collect(),
        };
        serde_json::to_string(&set).unwrap_or_default()
    }
}

/// Returns the numbers of the 30-day periods whose signing keys are accepted at `now_ms`: the previous, the
/// current and the next period.
fn accepted_key_rotation_periods(now_ms: u64) -> std::ops::RangeInclusive<u64> {
    let now = now_ms / SIGNING_KEY_ROTATION_INTERVAL_MS;
    now.saturating_sub(1)..=now + 1
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW_MS: u64 = 1_800_000_000_000;

    fn issuer_with_secret(secret: u8, cluster_id: &str) -> TokenIssuer {
        TokenIssuer::new(vec![(String::new(), [secret; 32])], cluster_id, TokenAlgorithm::EdDsa)
    }

    fn claims(tokens: &TokenIssuer) -> Claims {
        let iat = NOW_MS / 1_000;
        let exp = NOW_MS / 1_000 + 300;
        Claims {
            iss: tokens.issuer.clone(),
            sub: "ada".into(),
            aud: "shop".into(),
            iat,
            exp,
            ..Claims::default()
        }
    }

    #[test]
    fn token_is_valid_on_every_node_of_its_cluster_until_it_expires() {
        for algorithm in TokenAlgorithm::ALL {
            let signing = TokenIssuer::new(vec![(String::new(), [7; 32])], "dev", algorithm);
            let token = signing.sign(&claims(&signing)).unwrap();
            // A node verifies the token even if it signs with a different algorithm.
            assert_eq!(issuer_with_secret(7, "dev").verify(&token, NOW_MS), Some(claims(&signing)));
            assert_eq!(signing.verify(&token, NOW_MS + 300_000), None);
            assert_eq!(issuer_with_secret(8, "dev").verify(&token, NOW_MS), None);
            assert_eq!(issuer_with_secret(7, "prod").verify(&token, NOW_MS), None);
        }
    }

    #[test]
    fn configured_issuer_also_accepts_tokens_of_the_default_issuer() {
        let default = issuer_with_secret(7, "dev");
        let configured = issuer_with_secret(7, "dev").with_issuer("https://sessions.example");
        let verify =
            |signing: &TokenIssuer| configured.verify(&signing.sign(&claims(signing)).unwrap(), NOW_MS);
        assert_eq!(verify(&configured).unwrap().iss, "https://sessions.example");
        assert_eq!(verify(&default).unwrap().iss, "sojourn://dev");
        assert_eq!(verify(&default.with_issuer("https://other.example")), None);
    }

    #[test]
    fn secret_rotation_rejects_no_valid_tokens() {
        let old = (String::new(), [7; 32]);
        let new = ("5a39-63b1".to_owned(), [8; 32]);
        let steps = [vec![old.clone()], vec![old.clone(), new.clone()], vec![new.clone(), old], vec![new]];
        let nodes = steps.map(|secrets| TokenIssuer::new(secrets, "dev", TokenAlgorithm::Es256));
        let token = |signing: &TokenIssuer| signing.sign(&claims(signing)).unwrap();
        for (at, signing) in nodes.iter().enumerate() {
            // During a rolling change, nodes are at most one step apart.
            for checking in &nodes[at.saturating_sub(1)..nodes.len().min(at + 2)] {
                assert!(checking.verify(&token(signing), NOW_MS).is_some(), "step {at}");
                let kid = jsonwebtoken::decode_header(token(signing)).unwrap().kid.unwrap();
                assert!(checking.jwks_json(NOW_MS).contains(&format!("\"{kid}\"")));
            }
        }
        assert!(
            nodes[3].verify(&token(&nodes[0]), NOW_MS).is_none(),
            "a token signed with the old key must be rejected"
        );
    }

    #[test]
    fn rejects_tampered_and_forged_tokens() {
        let tokens = issuer_with_secret(7, "dev");
        let token = tokens.sign(&claims(&tokens)).unwrap();
        let parts: Vec<&str> = token.split('.').collect();
        let other = tokens.sign(&Claims { sub: "eve".into(), ..claims(&tokens) }).unwrap();
        let other = other.split('.').nth(1).unwrap();
        let header = |json: &str| URL_SAFE_NO_PAD.encode(json);
        let kid = NOW_MS / SIGNING_KEY_ROTATION_INTERVAL_MS;
        for forged in [
            format!("{}.{other}.{}", parts[0], parts[2]),
            format!("{}.{}.", header(r#"{"alg":"none","typ":"at+jwt"}"#), parts[1]),
            format!(
                "{}.{}.{}",
                header(&format!(r#"{{"alg":"HS256","typ":"at+jwt","kid":"{kid}"}}"#)),
                parts[1],
                parts[2]
            ),
            format!(
                "{}.{}.{}",
                header(&format!(r#"{{"alg":"EdDSA","typ":"JWT","kid":"{kid}"}}"#)),
                parts[1],
                parts[2]
            ),
            String::new(),
            "a.b.c".to_owned(),
            "x".repeat(TOKEN_BYTES_MAX + 1),
        ] {
            assert_eq!(tokens.verify(&forged, NOW_MS), None, "{forged:.80}");
        }
    }

    proptest::proptest! {
        #[test]
        fn fuzz_rejects_a_corrupt_token(place: proptest::sample::Index, byte in 0x20..0x7f_u8) {
            let tokens = issuer_with_secret(7, "dev");
            let mut token = tokens.sign(&claims(&tokens)).unwrap().into_bytes();
            let place = place.index(token.len());
            let is_changed = std::mem::replace(&mut token[place], byte) != byte;
            // The last base64 character of each part can have unused bits.
            let is_last = token.get(place + 1).is_none_or(|next| *next == b'.');
            let read = tokens.verify(std::str::from_utf8(&token).unwrap(), NOW_MS);
            proptest::prop_assert!(read.is_none() || !is_changed || is_last);
        }
    }

    #[test]
    fn keys_are_published_one_period_before_and_after_use() {
        let tokens = issuer_with_secret(7, "dev");
        let kids = |now_ms| -> Vec<String> {
            let set: serde_json::Value = serde_json::from_str(&tokens.jwks_json(now_ms)).unwrap();
            let keys = set["keys"].as_array().unwrap();
            keys.iter().map(|key| key["kid"].as_str().unwrap().to_owned()).collect()
        };
        let now = NOW_MS / SIGNING_KEY_ROTATION_INTERVAL_MS;
        for period in now - 1..=now + 1 {
            assert!(kids(period * SIGNING_KEY_ROTATION_INTERVAL_MS).contains(&now.to_string()));
        }
        assert!(!kids((now + 2) * SIGNING_KEY_ROTATION_INTERVAL_MS).contains(&now.to_string()));
    }
}
