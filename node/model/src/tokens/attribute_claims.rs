//! Turns the session attributes that a namespace's policy lists into claims of access tokens.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use std::collections::{BTreeMap, BTreeSet};

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde::Serialize;
use serde_json::value::{RawValue, to_raw_value};

use crate::session::{Value, ValueKind};

/// The maximum size of a token's attribute claims as a JSON object, in bytes. Tokens travel in HTTP headers,
/// which many servers limit to 8 KiB.
pub const ATTRIBUTE_CLAIMS_BYTES_MAX: usize = 4 << 10;
const CLAIM_NAMES_MAX: usize = 32;
const CLAIM_NAME_BYTES_MAX: usize = 128;

/// The claims that Sojourn sets itself, or that verifiers and introspection clients interpret.
const RESERVED_CLAIM_NAMES: [&str; 17] = [
    "acr",
    "active",
    "amr",
    "aud",
    "auth_time",
    "client_id",
    "cnf",
    "exp",
    "iat",
    "iss",
    "jti",
    "namespace",
    "nbf",
    "roles",
    "sid",
    "sub",
    "token_type",
];

/// Checks a policy's list of attributes that become claims.
///
/// # Errors
/// Returns a description of the allowed lists.
pub fn validate_claim_names(names: &[String]) -> Result<(), String> {
    let is_allowed = |name: &String| {
        (1..=CLAIM_NAME_BYTES_MAX).contains(&name.len()) && !RESERVED_CLAIM_NAMES.contains(&name.as_str())
    };
    let is_distinct = names.iter().collect::<BTreeSet<_>>().len() == names.len();
    if names.len() <= CLAIM_NAMES_MAX && is_distinct && names.iter().all(is_allowed) {
        return Ok(());
    }
    Err(format!(
        "at most {CLAIM_NAMES_MAX} distinct names of 1 to {CLAIM_NAME_BYTES_MAX} bytes, other than {}",
        RESERVED_CLAIM_NAMES.join(", ")
    ))
}

/// The reason why a session's attributes cannot become claims.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AttributeClaimsError {
    /// The claims exceed [`ATTRIBUTE_CLAIMS_BYTES_MAX`]. Contains their size in bytes.
    #[error("the session's token claims take {0} bytes, and the limit is {ATTRIBUTE_CLAIMS_BYTES_MAX}")]
    TooLarge(usize),
    /// The attribute with this name is JSON that many verifiers could not parse.
    #[error("the attribute {0:?} has an unpaired surrogate, an out-of-range number or too deep nesting")]
    Unportable(String),
}

/// Session attributes as JSON claims, by name. JSON values are copied as stored, so no number is rounded.
#[derive(Default, Serialize)]
#[serde(transparent)]
pub struct AttributeClaims(BTreeMap<String, Box<RawValue>>);

impl AttributeClaims {
    /// Converts the `attributes` that are listed in `names`. Text becomes a string, and raw bytes become a
    /// base64url string.
    ///
    /// # Errors
    /// Fails if the claims are too large, or if one is unportable JSON. Omitting a claim instead could grant
    /// access that the claim would deny.
    pub fn select<'a>(
        names: &[String],
        attributes: impl IntoIterator<Item = (&'a str, &'a Value)>,
    ) -> Result<Self, AttributeClaimsError> {
        let mut claims = Self::default();
        for (name, value) in attributes {
            if !names.iter().any(|listed| listed == name) || RESERVED_CLAIM_NAMES.contains(&name) {
                continue;
            }
            if value.bytes.len() > ATTRIBUTE_CLAIMS_BYTES_MAX {
                return Err(AttributeClaimsError::TooLarge(value.bytes.len()));
            }
            let claim = match value.kind {
                ValueKind::Data => to_raw_value(&URL_SAFE_NO_PAD.encode(&value.bytes)),
                ValueKind::Text => to_raw_value(&String::from_utf8_lossy(&value.bytes)),
                ValueKind::Json => serde_json::from_slice::<serde_json::Value>(&value.bytes)
                    .and_then(|_| serde_json::from_slice(&value.bytes)),
            };
            let claim = claim.map_err(|_| AttributeClaimsError::Unportable(name.to_owned()))?;
            claims.0.insert(name.to_owned(), claim);
        }
        match claims.to_json().len() {
            ..=ATTRIBUTE_CLAIMS_BYTES_MAX => Ok(claims),
            bytes => Err(AttributeClaimsError::TooLarge(bytes)),
        }
    }

    /// Returns the claims as a JSON object.
    #[must_use]
    pub fn to_json(&self) -> String {
        serde_json::to_string(self).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tokens::Claims;

    fn select(kind: ValueKind, content: &str) -> Result<String, AttributeClaimsError> {
        let value = Value { kind, bytes: content.to_owned().into() };
        let attributes = [("plan", &value), ("secret", &value), ("sub", &value)];
        AttributeClaims::select(&["plan".into(), "absent".into(), "sub".into()], attributes)
            .map(|claims| claims.to_json())
    }

    #[test]
    fn copies_only_listed_attributes_and_keeps_their_values_exact() {
        assert_eq!(select(ValueKind::Text, r#"","sub":"eve"#).unwrap(), r#"{"plan":"\",\"sub\":\"eve"}"#);
        assert_eq!(select(ValueKind::Data, "hi?").unwrap(), r#"{"plan":"aGk_"}"#);
        let huge = "[123456789012345678901234567890]";
        assert_eq!(select(ValueKind::Json, huge).unwrap(), format!(r#"{{"plan":{huge}}}"#));
    }

    #[test]
    fn rejects_large_and_unportable_values() {
        for json in ["1e400", r#""\ud83d""#] {
            assert_eq!(select(ValueKind::Json, json), Err(AttributeClaimsError::Unportable("plan".into())));
        }
        assert!(select(ValueKind::Text, &"x".repeat(4_085)).is_ok());
        assert_eq!(select(ValueKind::Text, &"x".repeat(4_086)), Err(AttributeClaimsError::TooLarge(4_097)));
    }

    #[test]
    fn no_standard_claim_can_be_listed() {
        let full = Claims {
            amr: vec![String::new()],
            roles: vec![String::new()],
            cnf: [Default::default()].into(),
            ..Claims::default()
        };
        for name in serde_json::to_value(full).unwrap().as_object().unwrap().keys() {
            assert!(validate_claim_names(std::slice::from_ref(name)).is_err(), "{name}");
        }
        assert!(validate_claim_names(&["plan".into(), "plan".into()]).is_err());
        assert!(validate_claim_names(&["plan".into(), "https://shop.example/tenant".into()]).is_ok());
    }
}
