//! Unstable. What only Sojourn's own crates may use. No release freezes it.

use jsonwebtoken::errors::Result;
use jsonwebtoken::{Algorithm, DecodingKey, EncodingKey, Header, TokenData, Validation};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::provider;

/// Signs `claims`, and returns the encoded JWT.
pub fn encode(header: &Header, claims: &impl Serialize, key: &EncodingKey) -> Result<String> {
    provider::install_if_missing();
    jsonwebtoken::encode(header, claims, key)
}

/// Checks a JWT's signature and claims.
pub fn decode<T: DeserializeOwned>(
    token: &str,
    key: &DecodingKey,
    validation: &Validation,
) -> Result<TokenData<T>> {
    provider::install_if_missing();
    jsonwebtoken::decode(token, key, validation)
}

/// Returns whether `signature`, in base64url, is the signature of `message` by `key`.
#[must_use]
pub fn verify(signature: &str, message: &str, key: &DecodingKey, algorithm: Algorithm) -> bool {
    provider::install_if_missing();
    jsonwebtoken::crypto::verify(signature, message.as_bytes(), key, algorithm).unwrap_or(false)
}
