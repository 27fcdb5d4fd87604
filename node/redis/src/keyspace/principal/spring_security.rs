//! Names the user of a Spring Security `Authentication` as its `getName()` does, from JDK serialization or JSON.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use super::document::{Node, Value};
use super::spring_classes::{PACKAGE, find_known_name};
use super::{StoredUser, custom_user, path};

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
        return principal.map_or(StoredUser::Unreadable, |user| path::find_field_of_user(user, fields));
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
