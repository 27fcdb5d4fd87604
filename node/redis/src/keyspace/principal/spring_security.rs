//! Names the user of a Spring Security `Authentication` as its `getName()` does, from JDK serialization or JSON.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use super::document::{Node, Value};
use super::{StoredUser, custom_user, lookup};

const PACKAGE: &[u8] = b"org.springframework.security.";
/// Bounds the time of a search in a map whose keys all refer to one long string.
const ATTRIBUTE_NAME_BYTES_MAX: usize = 256;

pub(super) fn is_principal_path(first: &str, second: &str) -> bool {
    first == "authentication" && second == "principal"
}

/// Returns the name of the authentication, or else the field of its principal that `fields` leads to.
pub(super) fn read_user(authentication: Value<'_>, fields: &[String]) -> StoredUser {
    let class = authentication.class().strip_prefix(PACKAGE);
    if class == Some(b"authentication.AnonymousAuthenticationToken") {
        return StoredUser::Anonymous;
    }
    let principal = authentication.field("principal");
    if !fields.is_empty() {
        return principal.map_or(StoredUser::Unreadable, |user| lookup::find_field_of_user(user, fields));
    }
    let stored_name = authentication.field("name").filter(|name| !name.is_null());
    // `JwtAuthenticationToken` stores its name, and Jackson calls `getName()` for a class without a mixin.
    if let Some(name) = stored_name.filter(|_| class.is_some()) {
        return to_user(name);
    }
    match principal.map_or(StoredUser::Unreadable, name_principal) {
        // The application's own token class may return either.
        StoredUser::Named(user) | StoredUser::Inferred(user)
            if stored_name.is_some_and(|name| name.to_name().as_ref() != Some(&user)) =>
        {
            StoredUser::Ambiguous
        }
        user => user,
    }
}

fn name_principal(principal: Value<'_>) -> StoredUser {
    match find_known_name(principal) {
        Some(name) => to_user(name),
        None if matches!(principal.node(), Node::Map(_) | Node::Object { .. }) => {
            custom_user::infer(principal)
        }
        None => to_user(principal),
    }
}

fn to_user(name: Value<'_>) -> StoredUser {
    name.to_name().filter(|name| !name.is_empty()).map_or(StoredUser::Unreadable, StoredUser::Named)
}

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
