//! Reads the logged-in user from a key's content, at the paths that its rule or its library defines.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use super::content::KeyContent;
use super::principal::{StoredUser, read_user_from_hash_field, read_user_from_value};
use super::spring;
use crate::rules::KeyPrefixRules;

pub(crate) fn read_user(rules: &KeyPrefixRules, name: &[u8], content: &KeyContent<'_>) -> StoredUser {
    read_user_at(rules.user_paths(name, content), content)
}

/// Returns whether nobody is logged in to a Spring session.
pub(super) fn is_anonymous_spring_session(content: &KeyContent<'_>) -> bool {
    matches!(read_user_at(spring::user_paths(), content), StoredUser::Anonymous)
}

/// The first path that names a user wins. For a hash, a path starts with a field.
pub(super) fn read_user_at(paths: &[Vec<String>], content: &KeyContent<'_>) -> StoredUser {
    match content {
        _ if paths.is_empty() => StoredUser::Unreadable,
        KeyContent::String(value) => read_user_from_value(value, paths),
        KeyContent::Hash(fields) => StoredUser::first_named(paths.iter().filter_map(|path| {
            let (field, path) = path.split_first()?;
            let value = fields.get(field.as_bytes())?;
            // Spring serializes even a plain name.
            Some(if spring::is_attribute_field(field.as_bytes()) {
                read_user_from_value(value, &[path])
            } else {
                read_user_from_hash_field(value, path)
            })
        })),
        KeyContent::Set(_) | KeyContent::SortedSet(_) => StoredUser::Unreadable,
    }
}
