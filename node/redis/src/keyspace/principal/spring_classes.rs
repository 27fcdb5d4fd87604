//! Finds the name in the principal classes that Spring Security provides.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use super::document::Value;

pub(super) const PACKAGE: &[u8] = b"org.springframework.security.";
/// Bounds the time of a search in a map whose keys all refer to one long string.
const ATTRIBUTE_NAME_BYTES_MAX: usize = 256;

/// Returns the name of a principal whose class is Spring's own. A subclass does not count, because it may override
/// the method that returns the name.
pub(super) fn find_known_name(principal: Value<'_>) -> Option<Value<'_>> {
    // JSON without type information has only its shape.
    if principal.class().is_empty() {
        return find_oauth_name(principal)
            .or_else(|| principal.field("sessionIndexes").and(principal.field("name")));
    }
    match principal.class().strip_prefix(PACKAGE)? {
        b"core.userdetails.User"
        | b"ldap.userdetails.InetOrgPerson"
        | b"ldap.userdetails.LdapUserDetailsImpl"
        | b"ldap.userdetails.Person" => principal.field("username"),
        b"oauth2.core.oidc.user.DefaultOidcUser" | b"oauth2.core.user.DefaultOAuth2User" => {
            find_oauth_name(principal)
        }
        b"oauth2.core.DefaultOAuth2AuthenticatedPrincipal"
        | b"saml2.provider.service.authentication.DefaultSaml2AuthenticatedPrincipal"
        | b"web.webauthn.api.ImmutablePublicKeyCredentialUserEntity" => principal.field("name"),
        b"oauth2.server.resource.introspection.OAuth2IntrospectionAuthenticatedPrincipal" => {
            principal.field("delegate").unwrap_or(principal).field("name")
        }
        _ => None,
    }
}

fn find_oauth_name(user: Value<'_>) -> Option<Value<'_>> {
    let key = user.field("nameAttributeKey")?.str().filter(|key| key.len() <= ATTRIBUTE_NAME_BYTES_MAX)?;
    let claim = |source| user.field(source)?.field("claims")?.field(key);
    match user.field("attributes") {
        Some(attributes) => attributes.field(key),
        // Jackson omits the attributes of an OIDC user. Spring merges them from these, and the ID token wins.
        None => claim("idToken").or_else(|| claim("userInfo")),
    }
}
