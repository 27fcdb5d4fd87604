//! Runs the signing and verifying functions of `jsonwebtoken` on `ring`, which TLS already uses. This crate is
//! internal to Sojourn, and its API is unstable.
//!
//! `jsonwebtoken` selects one cryptography provider per process by its Cargo features, and panics if both or neither
//! are enabled. A library that enabled one would therefore break every application that enables the other. These
//! functions use the application's provider if it has one, and otherwise install ours.

mod provider;
#[cfg(test)]
mod tests;

use jsonwebtoken::errors::Result;
use jsonwebtoken::{Algorithm, DecodingKey, EncodingKey, Header, TokenData, Validation};
use serde::Serialize;
use serde::de::DeserializeOwned;

/// Unstable. Signs `claims`, and returns the encoded JWT.
#[doc(hidden)]
pub fn encode(header: &Header, claims: &impl Serialize, key: &EncodingKey) -> Result<String> {
    provider::install_if_missing();
    jsonwebtoken::encode(header, claims, key)
}

/// Unstable. Checks a JWT's signature and claims.
#[doc(hidden)]
pub fn decode<T: DeserializeOwned>(
    token: &str,
    key: &DecodingKey,
    validation: &Validation,
) -> Result<TokenData<T>> {
    provider::install_if_missing();
    jsonwebtoken::decode(token, key, validation)
}

/// Unstable. Returns whether `signature`, in base64url, is the signature of `message` by `key`.
#[doc(hidden)]
#[must_use]
pub fn verify(signature: &str, message: &str, key: &DecodingKey, algorithm: Algorithm) -> bool {
    provider::install_if_missing();
    jsonwebtoken::crypto::verify(signature, message.as_bytes(), key, algorithm).unwrap_or(false)
}
