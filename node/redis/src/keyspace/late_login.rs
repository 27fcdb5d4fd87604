//! Finds a login that a key's content has but its record lacks, because an older release or prefix rule stored it.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use memchr::memmem;
use sojourn_model::session::AuthState;
use sojourn_service::coordinator::check_principal;

use super::content::KeyContent;
use super::key::KeyInTransaction;
use super::principal::StoredUser;
use super::user::read_user;
use crate::rules::KeyPrefixRules;

/// Returns the login that an update of `key` records late, if any. `written_user` is the user that the update
/// writes, or `None` if it leaves the user unchanged.
///
/// The login has no time, which makes the key's owner apply the user's past global logouts to it.
pub(super) fn find_late_login(
    rules: &KeyPrefixRules,
    key: &KeyInTransaction<'_>,
    content: &KeyContent<'_>,
    written_user: Option<&str>,
) -> Option<AuthState> {
    // Its content still names the user who has logged out.
    if key.stored_state.is_logged_out_spring_session {
        return None;
    }
    let recorded_user = key.stored_state.principal;
    let user = match written_user {
        Some(user) if !user.is_empty() && user != recorded_user => {
            read_user(rules, key.name, &key.stored_content()?)
                .into_principal()
                .filter(|stored_user| stored_user == user)?
        }
        None if recorded_user.is_empty() && may_name_user(rules, key, content) => {
            match read_user(rules, key.name, content) {
                // Spring's reactive repository sets the TTL before it writes the index. Every request writes a field.
                StoredUser::Inferred(_) if !key.pending_changes.is_content_written => return None,
                user => user.into_principal()?,
            }
        }
        _ => return None,
    };
    check_principal(&user).ok()?;
    Some(AuthState { principal: user.into(), level: 1, ..AuthState::default() })
}

/// Avoids parsing an unreadable string twice, or an anonymous session at each TTL refresh.
fn may_name_user(rules: &KeyPrefixRules, key: &KeyInTransaction<'_>, content: &KeyContent<'_>) -> bool {
    let KeyContent::String(value) = content else { return true };
    !key.pending_changes.is_content_written
        && rules
            .user_paths(key.name, content)
            .chunk_by(|path, next| path.first() == next.first())
            .filter_map(|paths| paths.first()?.first())
            .any(|field| memmem::find(value, field.as_bytes()).is_some())
}
