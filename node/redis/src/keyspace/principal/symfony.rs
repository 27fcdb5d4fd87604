//! Names the user in a Symfony security token, which the session stores as a serialized string.
//!
//! `getUserIdentifier()` of an entity is not in the data. Symfony itself reloads an entity by its primary key, and
//! an `InMemoryUser` by its name.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use super::document::{Depth, Value};
use super::{StoredUser, path, php};

const IN_MEMORY_USER_CLASS: &[u8] = br"Symfony\Component\Security\Core\User\InMemoryUser";

/// The name of a token ends with that of its firewall.
pub(super) fn is_token_path(first: &str, second: &str) -> bool {
    first == "_sf2_attributes" && second.starts_with("_security_")
}

/// Returns the user's ID, or else the user's property that `fields` leads to.
pub(super) fn read_user(token: Value<'_>, fields: &[String]) -> StoredUser {
    let Some((document, root)) = token.text().and_then(php::parse) else { return StoredUser::Unreadable };
    match find_user(document.get(root), Depth::ROOT) {
        None => StoredUser::Unreadable,
        Some(user) if !fields.is_empty() => path::find_field_of_user(user, fields),
        Some(user) if user.class() == IN_MEMORY_USER_CLASS => path::find_field_of_user(user, &["username"]),
        Some(user) => path::find_field_of_user(user, &["id"]),
    }
}

/// Each token class serializes a list that ends with the list of its parent class. That of `AbstractToken` has the
/// user, a flag, null, the attributes and the roles.
fn find_user(state: Value<'_>, depth: Depth) -> Option<Value<'_>> {
    let is_abstract_token = state.fields().len() == 5
        && state.field("0").is_some_and(|user| !user.class().is_empty())
        && state.field("2").is_some_and(Value::is_null);
    if is_abstract_token {
        return state.field("0");
    }
    find_user(state.fields().next_back()?.1, depth.descend()?)
}
