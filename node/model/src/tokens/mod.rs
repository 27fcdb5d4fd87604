//! Signed access tokens (JWTs), and the periodic rotation of their signing keys.
//!
//! Every node derives the same keys from a shared secret and the number of the current period. Keys therefore
//! never need to be distributed, and any node can verify any other node's tokens. While a secret is being
//! rotated, nodes know both the old and the new one.
//!
//! This module is pure: it uses no clock, randomness or I/O.

mod keys;

use std::collections::BTreeMap;

use jsonwebtoken::errors::{Error, ErrorKind};
use jsonwebtoken::{Header, Validation};
use serde::{Deserialize, Serialize};

pub use self::keys::TokenAlgorithm;
use self::keys::{KeyName, PublicKey};

/// How long each key is used for signing, in milliseconds (30 days).
const PERIOD_MS: u64 = 30 * 24 * 3_600_000;
/// The `typ` header of JWT access tokens (RFC 9068).
const TYPE: &str = "at+jwt";
/// The maximum length of a token, in bytes. Nodes never issue longer tokens.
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
    /// The time at which the token expires.
    pub exp: u64,
    /// The time at which the token was issued.
    pub iat: u64,
    /// The token's unique ID.
    pub jti: String,
    /// The name of the client that requested the token.
    pub client_id: String,
    /// The session key in hexadecimal, which also identifies the session in the change feed.
    pub sid: String,
    /// The session's namespace.
    pub namespace: String,
    /// The assurance level of the login.
    pub acr: String,
    /// The authentication methods that the principal used.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub amr: Vec<String>,
    /// The time at which the principal authenticated.
    pub auth_time: u64,
    /// The principal's roles in the session.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub roles: Vec<String>,
    /// The confirmation claim: the thumbprint of the key (`jkt`) or certificate (`x5t#S256`) that the token
    /// is bound to.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub cnf: BTreeMap<String, String>,
}

/// Signs and verifies a cluster's access tokens.
pub struct Tokens {
    /// The secrets from which keys are derived, each with its name. The first one is used for signing.
    secrets: Vec<(String, [u8; 32])>,
    /// The algorithm that this node signs with. Verification accepts every supported algorithm.
    algorithm: TokenAlgorithm,
    /// The value of the `iss` claim in this cluster's tokens.
    pub issuer: String,
}

#[derive(Serialize)]
struct KeySet {
    keys: Vec<PublicKey>,
}

impl Tokens {
    /// Creates the token issuer of a cluster. `secrets` lists each secret with its name, starting with the
    /// one to sign with.
    #[must_use]
    pub fn new(secrets: Vec<(String, [u8; 32])>, cluster_id: &str, algorithm: TokenAlgorithm) -> Self {
        Self { secrets, algorithm, issuer: format!("sojourn://{cluster_id}") }
    }

    /// Signs `claims`, and returns the encoded JWT.
    ///
    /// # Errors
    /// Fails if there is no usable signing key, or if the claims cannot be serialized as JSON.
    pub fn sign(&self, claims: &Claims) -> Result<String, Error> {
        let (secret_name, secret) = self.secrets.first().ok_or(ErrorKind::InvalidKeyFormat)?;
        let name = KeyName { period: claims.iat * 1_000 / PERIOD_MS, algorithm: self.algorithm };
        let header = Header {
            typ: Some(TYPE.to_owned()),
            kid: Some(name.kid(secret_name)),
            ..Header::new(self.algorithm.of_library())
        };
        let key = name.signing(secret).ok_or(ErrorKind::InvalidKeyFormat)?;
        jsonwebtoken::encode(&header, claims, &key)
    }

    /// Verifies a token and returns its claims. Returns `None` unless this cluster issued the token and it is
    /// valid at `now_ms`.
    #[must_use]
    pub fn check(&self, token: &str, now_ms: u64) -> Option<Claims> {
        if token.len() > TOKEN_BYTES_MAX {
            return None;
        }
        let header = jsonwebtoken::decode_header(token).ok()?;
        let kid = header.kid?;
        let (name, secret) =
            KeyName::parse(&kid).filter(|(name, _)| periods(now_ms).contains(&name.period))?;
        let key = name.checking(&self.secrets.iter().find(|(known, _)| known == secret)?.1)?;
        // Accept only the algorithm of the identified key, so that the `alg` header cannot select a different
        // one.
        let mut rules = Validation::new(name.algorithm.of_library());
        rules.set_issuer(&[&self.issuer]);
        // The recipient checks the audience. Expiry is checked below against `now_ms`, because the library
        // would read the system clock.
        (rules.validate_aud, rules.validate_exp) = (false, false);
        let claims = jsonwebtoken::decode::<Claims>(token, &key, &rules).ok()?.claims;
        let is_good = header.typ.as_deref() == Some(TYPE) && claims.exp.saturating_mul(1_000) > now_ms;
        is_good.then_some(claims)
    }

    /// Returns the public keys that are valid at `now_ms`, as a JSON Web Key Set (JWKS).
    #[must_use]
    pub fn key_set(&self, now_ms: u64) -> String {
        let names = TokenAlgorithm::ALL
            .iter()
            .flat_map(|algorithm| periods(now_ms).map(|period| KeyName { period, algorithm: *algorithm }));
        let of_secrets = names.flat_map(|name| self.secrets.iter().map(move |secret| (name, secret)));
        let set = KeySet { keys: of_secrets.filter_map(|(name, secret)| name.public(secret)).collect() };
        serde_json::to_string(&set).unwrap_or_default()
    }
}

/// Returns the key periods that are accepted at `now_ms`: the previous, the current and the next one.
fn periods(now_ms: u64) -> std::ops::RangeInclusive<u64> {
    let now = now_ms / PERIOD_MS;
    now.saturating_sub(1)..=now + 1
}

#[cfg(test)]
mod tests {
    use base64::Engine as _;
    use base64::engine::general_purpose::URL_SAFE_NO_PAD;

    use super::*;

    const NOW_MS: u64 = 1_800_000_000_000;

    fn of(secret: u8, cluster_id: &str) -> Tokens {
        Tokens::new(vec![(String::new(), [secret; 32])], cluster_id, TokenAlgorithm::EdDsa)
    }

    fn claims(tokens: &Tokens) -> Claims {
        let (iat, exp) = (NOW_MS / 1_000, NOW_MS / 1_000 + 300);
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
    fn a_token_is_good_until_its_end_at_every_node_of_its_cluster() {
        for algorithm in TokenAlgorithm::ALL {
            let signing = Tokens::new(vec![(String::new(), [7; 32])], "dev", algorithm);
            let token = signing.sign(&claims(&signing)).unwrap();
            // A node verifies the token even if it signs with a different algorithm.
            assert_eq!(of(7, "dev").check(&token, NOW_MS), Some(claims(&signing)));
            assert_eq!(signing.check(&token, NOW_MS + 300_000), None);
            assert_eq!(of(8, "dev").check(&token, NOW_MS), None);
            assert_eq!(of(7, "prod").check(&token, NOW_MS), None);
        }
    }

    #[test]
    fn a_secret_is_replaced_and_no_token_is_refused_meanwhile() {
        let (old, new) = ((String::new(), [7; 32]), ("5a39-63b1".to_owned(), [8; 32]));
        let steps = [vec![old.clone()], vec![old.clone(), new.clone()], vec![new.clone(), old], vec![new]];
        let nodes = steps.map(|secrets| Tokens::new(secrets, "dev", TokenAlgorithm::Es256));
        let token = |signing: &Tokens| signing.sign(&claims(signing)).unwrap();
        for (at, signing) in nodes.iter().enumerate() {
            // During a rolling change, nodes are at most one step apart.
            for checking in &nodes[at.saturating_sub(1)..nodes.len().min(at + 2)] {
                assert!(checking.check(&token(signing), NOW_MS).is_some(), "step {at}");
                let kid = jsonwebtoken::decode_header(&token(signing)).unwrap().kid.unwrap();
                assert!(checking.key_set(NOW_MS).contains(&format!("\"{kid}\"")));
            }
        }
        assert!(nodes[3].check(&token(&nodes[0]), NOW_MS).is_none(), "the old one is worth nothing");
    }

    #[test]
    fn what_was_changed_or_is_signed_otherwise_is_refused() {
        let tokens = of(7, "dev");
        let token = tokens.sign(&claims(&tokens)).unwrap();
        let parts: Vec<&str> = token.split('.').collect();
        let other = tokens.sign(&Claims { sub: "eve".into(), ..claims(&tokens) }).unwrap();
        let other = other.split('.').nth(1).unwrap();
        let header = |json: &str| URL_SAFE_NO_PAD.encode(json);
        let kid = NOW_MS / PERIOD_MS;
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
            assert_eq!(tokens.check(&forged, NOW_MS), None, "{forged:.80}");
        }
    }

    proptest::proptest! {
        #[test]
        fn a_damaged_token_is_refused(place: proptest::sample::Index, byte in 0x20..0x7f_u8) {
            let tokens = of(7, "dev");
            let mut token = tokens.sign(&claims(&tokens)).unwrap().into_bytes();
            let place = place.index(token.len());
            let is_changed = std::mem::replace(&mut token[place], byte) != byte;
            // The last base64 character of each part can have unused bits.
            let is_last = token.get(place + 1).is_none_or(|next| *next == b'.');
            let read = tokens.check(std::str::from_utf8(&token).unwrap(), NOW_MS);
            proptest::prop_assert!(read.is_none() || !is_changed || is_last);
        }
    }

    #[test]
    fn keys_are_told_a_period_before_and_after_they_sign() {
        let tokens = of(7, "dev");
        let kids = |now_ms| -> Vec<String> {
            let set: serde_json::Value = serde_json::from_str(&tokens.key_set(now_ms)).unwrap();
            let keys = set["keys"].as_array().unwrap();
            keys.iter().map(|key| key["kid"].as_str().unwrap().to_owned()).collect()
        };
        let now = NOW_MS / PERIOD_MS;
        for period in now - 1..=now + 1 {
            assert!(kids(period * PERIOD_MS).contains(&now.to_string()));
        }
        assert!(!kids((now + 2) * PERIOD_MS).contains(&now.to_string()));
    }
}
