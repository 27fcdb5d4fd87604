//! Derives the keys that sign access tokens. Each secret yields one key per period and algorithm.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jsonwebtoken::{Algorithm, DecodingKey, EncodingKey};
use p256::SecretKey;
use p256::elliptic_curve::sec1::ToSec1Point;
use p256::pkcs8::EncodePrivateKey;
use ring::signature::{Ed25519KeyPair, KeyPair};
use serde::{Deserialize, Serialize};

/// The PKCS #8 prefix that precedes the 32-byte seed of an Ed25519 private key (RFC 8410).
const ED25519_PKCS8_PREFIX: [u8; 16] =
    [0x30, 0x2e, 0x02, 0x01, 0x00, 0x30, 0x05, 0x06, 0x03, 0x2b, 0x65, 0x70, 0x04, 0x22, 0x04, 0x20];
/// The suffix that marks a key ID (`kid`) as belonging to an ES256 key.
const ES256_KEY_ID_SUFFIX: &str = "-es256";

/// The algorithm that is used to sign access tokens.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum TokenAlgorithm {
    /// Ed25519 (RFC 8037).
    #[default]
    #[serde(rename = "EdDSA")]
    EdDsa,
    /// ECDSA with P-256 (RFC 7518), for services that do not support Ed25519.
    #[serde(rename = "ES256")]
    Es256,
}

/// Identifies one of the signing keys that are derived from a secret. Each secret yields one key per 30-day
/// period and algorithm.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct SigningKeyId {
    pub(super) key_rotation_period_number: u64,
    pub(super) algorithm: TokenAlgorithm,
}

/// A public key in JSON Web Key (JWK) format.
#[derive(Serialize)]
pub(super) struct PublicJwk {
    kty: &'static str,
    crv: &'static str,
    r#use: &'static str,
    alg: &'static str,
    kid: String,
    x: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    y: Option<String>,
}

impl TokenAlgorithm {
    pub(super) const ALL: [Self; 2] = [Self::EdDsa, Self::Es256];

    /// Converts the algorithm to its `jsonwebtoken` equivalent.
    pub(super) fn to_jwt_algorithm(self) -> Algorithm {
        match self {
            Self::EdDsa => Algorithm::EdDSA,
            Self::Es256 => Algorithm::ES256,
        }
    }
}

impl SigningKeyId {
    /// Parses a `kid` header into the key's ID and the name of the secret that the key is derived from.
    pub(super) fn parse(kid: &str) -> Option<(Self, &str)> {
        let (name, secret_name) = kid.split_once('.').unwrap_or((kid, ""));
        let (period, algorithm) = match name.strip_suffix(ES256_KEY_ID_SUFFIX) {
            Some(period) => (period, TokenAlgorithm::Es256),
            None => (name, TokenAlgorithm::EdDsa),
        };
        Some((Self { key_rotation_period_number: period.parse().ok()?, algorithm }, secret_name))
    }

    /// Formats the `kid` header for this key. `secret` is the name of the secret that the key is derived
    /// from.
    pub(super) fn format_jwt_key_id(self, secret: &str) -> String {
        let suffix = if self.algorithm == TokenAlgorithm::Es256 { ES256_KEY_ID_SUFFIX } else { "" };
        let point = if secret.is_empty() { "" } else { "." };
        format!("{}{suffix}{point}{secret}", self.key_rotation_period_number)
    }

    /// Derives the private key for signing. Returns `None` only if the crypto library rejects the key, which
    /// does not happen in practice.
    pub(super) fn signing_key(self, secret: &[u8; 32]) -> Option<EncodingKey> {
        Some(match self.algorithm {
            TokenAlgorithm::EdDsa => {
                EncodingKey::from_ed_der(&[&ED25519_PKCS8_PREFIX[..], &self.ed25519_seed(secret)].concat())
            }
            TokenAlgorithm::Es256 => {
                EncodingKey::from_ec_der(self.p256_secret_key(secret)?.to_pkcs8_der().ok()?.as_bytes())
            }
        })
    }

    /// Derives the public key for verifying signatures.
    pub(super) fn verifying_key(self, secret: &[u8; 32]) -> Option<DecodingKey> {
        Some(match self.algorithm {
            TokenAlgorithm::EdDsa => {
                DecodingKey::from_ed_der(self.ed25519_key_pair(secret)?.public_key().as_ref())
            }
            TokenAlgorithm::Es256 => {
                let (x, y) = self.p256_public_coordinates(secret)?;
                DecodingKey::from_ec_components(&x, &y).ok()?
            }
        })
    }

    /// Derives this key's public part in JSON Web Key (JWK) format, which other services use to verify
    /// signatures.
    pub(super) fn public_jwk(self, (name, secret): &(String, [u8; 32])) -> Option<PublicJwk> {
        let (kty, crv, alg, x, y) = match self.algorithm {
            TokenAlgorithm::EdDsa => {
                let x = URL_SAFE_NO_PAD.encode(self.ed25519_key_pair(secret)?.public_key());
                ("OKP", "Ed25519", "EdDSA", x, None)
            }
            TokenAlgorithm::Es256 => {
                let (x, y) = self.p256_public_coordinates(secret)?;
                ("EC", "P-256", "ES256", x, Some(y))
            }
        };
        Some(PublicJwk { kty, crv, r#use: "sig", alg, kid: self.format_jwt_key_id(name), x, y })
    }

    fn ed25519_key_pair(self, secret: &[u8; 32]) -> Option<Ed25519KeyPair> {
        Ed25519KeyPair::from_seed_unchecked(&self.ed25519_seed(secret)).ok()
    }

    fn ed25519_seed(self, secret: &[u8; 32]) -> [u8; 32] {
        *blake3::keyed_hash(secret, &self.key_rotation_period_number.to_be_bytes()).as_bytes()
    }

    fn p256_secret_key(self, secret: &[u8; 32]) -> Option<SecretKey> {
        // About one hash in 2^32 is not a valid P-256 scalar, so retry with a counter until one is.
        (0..=u8::MAX).find_map(|attempt| {
            let hash_input = [
                &self.key_rotation_period_number.to_be_bytes()[..],
                ES256_KEY_ID_SUFFIX.as_bytes(),
                &[attempt],
            ]
            .concat();
            SecretKey::from_slice(blake3::keyed_hash(secret, &hash_input).as_bytes()).ok()
        })
    }

    /// Returns the x and y coordinates of the P-256 public key, encoded in base64url.
    fn p256_public_coordinates(self, secret: &[u8; 32]) -> Option<(String, String)> {
        let point = self.p256_secret_key(secret)?.public_key().to_sec1_point(false);
        Some((URL_SAFE_NO_PAD.encode(point.x()?), URL_SAFE_NO_PAD.encode(point.y()?)))
    }
}
