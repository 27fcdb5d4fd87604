//! Finds the user at a path in a session, with special handling for Spring Security and Symfony.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use super::document::Value;
use super::path::{descend, name_user};
use super::{StoredUser, spring_security, symfony};

pub(super) fn find_user(session: Value<'_>, path: &[String]) -> StoredUser {
    let user = match path {
        [first, second, fields @ ..] if spring_security::is_principal_path(first, second) => {
            descend(session, &path[..1])
                .map(|authentication| spring_security::read_user(authentication, fields))
        }
        [first, second, fields @ ..] if symfony::is_token_path(first, second) => {
            descend(session, &path[..2]).map(|token| symfony::read_user(token, fields))
        }
        _ => descend(session, path).map(name_user),
    };
    user.unwrap_or_else(|outcome| outcome)
}
