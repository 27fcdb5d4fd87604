//! Causal tokens, which let a later request see everything that an earlier request read or wrote.

use std::fmt;
use std::str::FromStr;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use thiserror::Error;

/// An opaque token that identifies the state that a request wrote or read. It provides read-your-writes
/// consistency across regions.
///
/// Every session read and write returns one. A later request that passes it, in any region, sees at least
/// that state or fails with [`Error::NotYet`](crate::Error::NotYet). The token is not a secret, and its text
/// form fits in a header or cookie.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CausalToken(Bytes);

/// The error from parsing text that is not a causal token.
#[derive(Clone, Copy, Debug, Error, PartialEq, Eq)]
#[error("invalid causal token: expected unpadded base64url text from an earlier response")]
pub struct TokenError;

impl CausalToken {
    /// Creates a token from the output of [`Self::as_bytes`].
    #[must_use]
    pub fn from_bytes(bytes: impl Into<Bytes>) -> Self {
        Self(bytes.into())
    }

    /// Returns the token's binary form.
    #[must_use]
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    pub(crate) fn to_wire(&self) -> Bytes {
        self.0.clone()
    }
}

impl fmt::Display for CausalToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&URL_SAFE_NO_PAD.encode(&self.0))
    }
}

impl FromStr for CausalToken {
    type Err = TokenError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        URL_SAFE_NO_PAD.decode(text).map(|bytes| Self(bytes.into())).map_err(|_| TokenError)
    }
}
