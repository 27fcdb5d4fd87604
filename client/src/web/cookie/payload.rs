//! The cookie's payload, which is `<id>` or `<id>.<causal token>`. After a rotation, the ID has the form
//! `<original id>~<secret>`.

use std::fmt;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;

use crate::model::{CausalToken, SessionId};

/// The number of random bytes in a node-generated session ID, before base64url encoding.
const SESSION_ID_BYTES: usize = 32;
/// The number of random bytes in the suffix that a rotation appends to a session's original ID, before
/// base64url encoding.
const ROTATED_ID_SUFFIX_BYTES: usize = 16;
const ROTATED_ID_SUFFIX_SEPARATOR: char = '~';
const CAUSAL_TOKEN_SEPARATOR: char = '.';

/// The session ID and causal token that a cookie carries.
#[derive(Clone, PartialEq, Eq)]
pub(in crate::web) struct CookiePayload {
    pub(in crate::web) session_id: SessionId,
    /// The causal token that lets the user read their own writes in any region. Empty if the cookie has none.
    pub(in crate::web) causal_token: CausalToken,
}

impl CookiePayload {
    /// Parses a cookie value that [`Self::encode`] produced. Returns `None` for any other text. If the causal
    /// token is larger than `token_bytes_max`, only the session ID is kept. Reads then do not wait for the
    /// user's earlier writes.
    pub(super) fn parse(text: &str, token_bytes_max: usize) -> Option<Self> {
        let (id, causal_token) = text.split_once(CAUSAL_TOKEN_SEPARATOR).unwrap_or((text, ""));
        let decodes_to_len =
            |text: &str, count| URL_SAFE_NO_PAD.decode(text).is_ok_and(|bytes| bytes.len() == count);
        let (original, secret) =
            id.split_once(ROTATED_ID_SUFFIX_SEPARATOR).map_or((id, None), |(id, suffix)| (id, Some(suffix)));
        if !decodes_to_len(original, SESSION_ID_BYTES)
            || !secret.is_none_or(|secret| decodes_to_len(secret, ROTATED_ID_SUFFIX_BYTES))
        {
            return None;
        }
        let causal_token: CausalToken = causal_token.parse().ok()?;
        let causal_token = if causal_token.as_bytes().len() <= token_bytes_max {
            causal_token
        } else {
            CausalToken::default()
        };
        Some(Self { session_id: id.into(), causal_token })
    }

    /// Encodes the payload as a cookie value. A causal token larger than `token_bytes_max` is omitted.
    pub(super) fn encode(&self, token_bytes_max: usize) -> String {
        let id = self.session_id.reveal();
        let bytes = self.causal_token.as_bytes().len();
        if bytes == 0 || bytes > token_bytes_max {
            return id.to_owned();
        }
        format!("{id}{CAUSAL_TOKEN_SEPARATOR}{}", self.causal_token)
    }
}

impl fmt::Debug for CookiePayload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("CookiePayload(..)")
    }
}
