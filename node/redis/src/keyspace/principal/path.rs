//! Follows a path through a decoded value, and names the user at its end.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use super::document::{Node, Value};
use super::{StoredUser, spring_classes};

/// How the keys of Symfony's firewalls, Laravel's guards and Devise's scopes start and end.
const LOGIN_KEY_FORMATS: [(&str, &str); 3] =
    [("_security_", ""), ("login_", "_59ba36addc2b2f9401580f014c7f58ea4e30989d"), ("warden.user.", ".key")];

/// Follows `path` within a user who is known to be logged in, so that an empty field does not mean a logout.
pub(super) fn find_field_of_user(user: Value<'_>, path: &[impl AsRef<str>]) -> StoredUser {
    match descend(user, path).map(name_user) {
        Ok(name @ StoredUser::Named(_)) => name,
        _ => StoredUser::Unreadable,
    }
}

/// Returns the value at `path`, or what it means that there is none.
pub(super) fn descend<'a>(start: Value<'a>, path: &[impl AsRef<str>]) -> Result<Value<'a>, StoredUser> {
    let end = path.iter().map(AsRef::as_ref).try_fold(start, |value, name| match value.node() {
        Node::Map(_) if value.field(name).is_none() && has_other_login(value, name) => {
            Err(StoredUser::Unreadable)
        }
        Node::Map(_) | Node::Null => value.field(name).ok_or(StoredUser::Anonymous),
        Node::Object { .. } => {
            // Ruby's instance variables start with `@`.
            value.field(name).or_else(|| value.field(&format!("@{name}"))).ok_or(StoredUser::Unreadable)
        }
        _ => Err(StoredUser::Unreadable),
    })?;
    if end.is_null() { Err(StoredUser::Anonymous) } else { Ok(end) }
}

/// Returns whether somebody is logged in to another firewall, guard or scope than that of the key `name`.
fn has_other_login(session: Value<'_>, name: &str) -> bool {
    LOGIN_KEY_FORMATS.iter().any(|(start, end)| {
        let has_format = |key: &[u8]| key.starts_with(start.as_bytes()) && key.ends_with(end.as_bytes());
        has_format(name.as_bytes()) && session.fields().any(|(key, _)| key.text().is_some_and(has_format))
    })
}

pub(super) fn name_user(user: Value<'_>) -> StoredUser {
    let id = spring_classes::find_known_name(user)
        .or_else(|| user.field("username"))
        .or_else(|| find_devise_id(user))
        .unwrap_or(user);
    // MongoDB's extended JSON wraps an `ObjectId`.
    match id.field("$oid").unwrap_or(id).to_name() {
        Some(name) if !name.is_empty() => StoredUser::Named(name),
        _ if is_empty(user) => StoredUser::Anonymous,
        _ => StoredUser::Unreadable,
    }
}

fn is_empty(value: Value<'_>) -> bool {
    match value.node() {
        Node::Text(text) => text.is_empty(),
        Node::Map(entries) => entries.is_empty(),
        _ => false,
    }
}

/// Returns the ID in `[[id], salt]`, which is how Devise stores a user. A composite primary key has no single ID.
fn find_devise_id(user: Value<'_>) -> Option<Value<'_>> {
    let [primary_key, _salt] = user.items()?;
    let [id] = primary_key.items()?;
    Some(id)
}
