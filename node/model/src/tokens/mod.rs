//! PURE. Access tokens: claims, signatures, and keys that change with time.
//!
//! Every node makes the same keys of a secret and the number of the period. So nobody hands keys around, and a token of any
//! node is good everywhere. While a secret is replaced, nodes know the old one and the new one.

mod keys;

use std::collections::BTreeMap;

use jsonwebtoken::errors::{Error, ErrorKind};
use jsonwebtoken::{Header, Validation};
use serde::{Deserialize, Serialize};

pub use self::keys::TokenAlgorithm;
use self::keys::{KeyName, PublicKey};

/// How long a key signs, in milliseconds: 30 days.
const PERIOD_MS: u64 = 30 * 24 * 3_600_000;
/// The type of access tokens, RFC 9068.
const TYPE: &str = "at+jwt";
/// No token of a node is longer.
const TOKEN_BYTES_MAX: usize = 16 << 10;

/// What a token says. Times are in seconds since the Unix epoch.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Claims {
    /// The cluster.
    pub iss: String,
    /// The principal.
    pub sub: String,
    /// For which service it is.
    pub aud: String,
    /// When it ends.
    pub exp: u64,
    /// When it was made.
    pub iat: u64,
    /// Different for each token.
    pub jti: String,
    /// The client that has asked for it.
    pub client_id: String,
    /// The session's key, as in the change feed.
    pub sid: String,
    /// The session's namespace.
    pub namespace: String,
    /// The assurance level of the login.
    pub acr: String,
    /// How the principal has proved itself.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub amr: Vec<String>,
    /// When it logged in.
    pub auth_time: u64,
    /// Its roles.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub roles: Vec<String>,
    /// The thumbprint of the key (`jkt`) or certificate (`x5t#S256`) that the client must have.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub cnf: BTreeMap<String, String>,
}

/// Signs and checks the tokens of a cluster.
pub struct Tokens {
    /// With their names. The first one signs.
    secrets: Vec<(String, [u8; 32])>,
    /// How this node signs. It checks all that any node may use.
    algorithm: TokenAlgorithm,
    /// The claim `iss`.
    pub issuer: String,
}

#[derive(Serialize)]
struct KeySet {
    keys: Vec<PublicKey>,
}

impl Tokens {
    /// Those of a cluster, by its secrets for tokens: each with its name, the one that signs first.
    #[must_use]
    pub fn new(secrets: Vec<(String, [u8; 32])>, cluster_id: &str, algorithm: TokenAlgorithm) -> Self {
        Self { secrets, algorithm, issuer: format!("sojourn://{cluster_id}") }
    }

    /// Signs a token.
    ///
    /// # Errors
    /// The claims cannot be written as JSON.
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

    /// What a token says, if it is one of this cluster and good at this time.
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
        let mut rules = Validation::new(name.algorithm.of_library());
        rules.set_issuer(&[&self.issuer]);
        // For whom it is, is for the one who has got it to say; time is judged by the node's clock.
        (rules.validate_aud, rules.validate_exp) = (false, false);
        let claims = jsonwebtoken::decode::<Claims>(token, &key, &rules).ok()?.claims;
        let is_good = header.typ.as_deref() == Some(TYPE) && claims.exp.saturating_mul(1_000) > now_ms;
        is_good.then_some(claims)
    }

    /// The public keys, as a JSON Web Key Set.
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

/// The last period, this one and the next.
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
            // Whichever algorithm another node signs with.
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
            // Nodes are a step apart at most.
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
            // The last letter of a part has bits that say nothing.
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
