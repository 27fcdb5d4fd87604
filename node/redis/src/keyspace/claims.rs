//! Reads the OpenID Connect claims by which a provider's logout finds a session.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use std::sync::Arc;

use memchr::memmem;
use sojourn_model::internal::redis_login::claim_to_method;

use super::content::KeyContent;
use super::principal::{OidcClaims, read_oidc_claims};
use super::spring::SECURITY_CONTEXT_FIELD;
use super::user::read_user_at;

/// The session fields in which an application can store the claims itself.
const CLAIM_FIELDS: [&str; 3] = ["oidc_iss", "oidc_sub", "oidc_sid"];

/// Spares most sessions the parsing.
pub(super) fn may_have_claims(content: &KeyContent<'_>) -> bool {
    match content {
        KeyContent::String(value) => memmem::find(value, b"oidc_s").is_some(),
        KeyContent::Hash(fields) => {
            find_context_with_id_token(content).is_some()
                || [&b"sessionAttr:oidc_sub"[..], b"sessionAttr:oidc_sid"]
                    .iter()
                    .any(|it| fields.contains_key(*it))
        }
        KeyContent::Set(_) | KeyContent::SortedSet(_) => false,
    }
}

/// Returns the claims as a login's authentication methods.
pub(super) fn read_claims(content: &KeyContent<'_>) -> Vec<Arc<str>> {
    let OidcClaims { issuer, subject, session_id } = find_context_with_id_token(content)
        .and_then(read_oidc_claims)
        .unwrap_or_else(|| read_claim_fields(content));
    let claims = [("iss", issuer), ("sub", subject), ("sid", session_id)];
    claims.into_iter().filter_map(|(claim, value)| claim_to_method(claim, &value?)).collect()
}

fn find_context_with_id_token<'a>(content: &'a KeyContent<'_>) -> Option<&'a [u8]> {
    let KeyContent::Hash(fields) = content else { return None };
    let context = fields.get(SECURITY_CONTEXT_FIELD)?;
    memmem::find(context, b"OidcIdToken").map(|_| &**context)
}

/// A plain hash needs none of this, because its fields are the record's attributes.
fn read_claim_fields(content: &KeyContent<'_>) -> OidcClaims {
    let prefix = if matches!(content, KeyContent::Hash(_)) { "sessionAttr:" } else { "" };
    let [issuer, subject, session_id] =
        CLAIM_FIELDS.map(|field| read_user_at(&[vec![format!("{prefix}{field}")]], content).into_principal());
    OidcClaims { issuer, subject, session_id }
}
