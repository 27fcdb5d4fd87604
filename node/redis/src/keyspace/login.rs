//! Builds the login that a write records for a key.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use std::sync::Arc;

use sojourn_config::WriteAfterDeleteRule;
use sojourn_model::command::RedisKeyCreationCause;
use sojourn_model::internal::admission::IMPORTED_LOGIN_TIME_MS;
use sojourn_model::internal::redis_login::{INDEXED_METHOD, is_claim};
use sojourn_model::session::AuthState;
use sojourn_service::coordinator::check_principal;

use super::claims::{may_have_claims, read_claims};
use super::content::KeyContent;
use super::key::KeyInTransaction;
use super::late_login::find_late_login;
use super::principal_index::{has_indexed_login, is_indexed_login};
use super::user::read_user_at;
use super::{spring, spring_writes};
use crate::rules::KeyPrefixRules;

/// Returns the login for an update of `key` to `content`, or `None` if the stored one remains.
pub(super) fn login_for_update(
    rules: &KeyPrefixRules,
    key: &KeyInTransaction<'_>,
    content: &KeyContent<'_>,
) -> Option<AuthState> {
    if let Some(login) = find_login_from_elsewhere(rules, key, content) {
        return Some(login);
    }
    let recorded_user = key.stored_state.principal;
    let user = find_written_user(rules, key, content, false)
        .filter(|user| user.is_empty() || !sojourn_model::injected_bug!(LastUserOutlastsLogin));
    // A renamed login replaces the stored one even if they have the same user, because its logouts differ.
    let renamed = key.pending_changes.login_before_rename.as_ref().filter(|it| !it.principal.is_empty());
    let is_new = |user: &String| user != recorded_user || renamed.is_some_and(|it| *it.principal == **user);
    let login = find_late_login(rules, key, content, user.as_deref())
        .or_else(|| build_login(key, user.filter(is_new)?))
        // Spring updates its index after each change of user.
        .filter(|login| {
            login.principal.is_empty() || !has_indexed_login(key) || rules.has_configured_user_paths(key.name)
        });
    match login {
        Some(login) => Some(with_claims(login, rules, key, content)),
        None => {
            let methods = find_changed_claims(key, content)?;
            let login = AuthState { methods, ..build_login(key, recorded_user.to_owned())? };
            is_session(&login, rules, key, content).then_some(login)
        }
    }
}

/// Returns the login for a new generation of `key`, if it needs one.
pub(super) fn login_for_new_generation(
    rules: &KeyPrefixRules,
    key: &KeyInTransaction<'_>,
    content: &KeyContent<'_>,
    cause: RedisKeyCreationCause,
) -> Option<AuthState> {
    if spring_writes::is_final_logout(rules, key.name, content) {
        return None;
    }
    if let Some(login) = find_login_from_elsewhere(rules, key, content) {
        return Some(login);
    }
    let user = find_written_user(rules, key, content, true);
    // Compaction only rewrites the record.
    if cause == RedisKeyCreationCause::Compaction
        && (user.as_ref().is_none_or(|user| user == key.stored_state.principal) || has_indexed_login(key))
    {
        return key.stored_login().filter(|login| !login.principal.is_empty() || !login.methods.is_empty());
    }
    let login = with_claims(build_login(key, user.unwrap_or_default())?, rules, key, content);
    // An empty login dates an imported key, so that an earlier namespace logout ends it too.
    let needs_date = is_imported_login(key, "") && content.collection_kind().is_none();
    (!login.principal.is_empty() || !login.methods.is_empty() || needs_date).then_some(login)
}

/// Returns the login that Spring's index or a `RENAME` gives the key, if the content does not take precedence.
fn find_login_from_elsewhere(
    rules: &KeyPrefixRules,
    key: &KeyInTransaction<'_>,
    content: &KeyContent<'_>,
) -> Option<AuthState> {
    let changes = &key.pending_changes;
    let (user, is_indexed) = match (&changes.indexed_user, &changes.login_before_rename) {
        (Some(user), _) => (user.clone(), true),
        (None, Some(previous)) => {
            let paths = Some(rules.user_paths(key.name, content)).filter(|paths| !paths.is_empty())?;
            let is_indexed = is_indexed_login(previous)
                && !changes.has_user_left
                && !rules.has_configured_user_paths(key.name);
            match read_user_at(paths, content).into_principal() {
                Some(user) if !user.is_empty() && !is_indexed => return None,
                _ if previous.principal.is_empty() => return previous.to_moved_attribution(),
                // With a custom index resolver, the content has never named the user.
                Some(user) if user.is_empty() && !is_indexed => return None,
                _ => (previous.principal.to_string(), is_indexed),
            }
        }
        (None, None) => return None,
    };
    let mut login = with_claims(build_login(key, user)?, rules, key, content);
    login.methods.extend(is_indexed.then(|| INDEXED_METHOD.into()));
    Some(login)
}

fn with_claims(
    login: AuthState,
    rules: &KeyPrefixRules,
    key: &KeyInTransaction<'_>,
    content: &KeyContent<'_>,
) -> AuthState {
    if may_have_claims(content) && is_session(&login, rules, key, content) {
        AuthState { methods: read_claims(content), ..login }
    } else {
        login
    }
}

/// Other data, such as a user's account, can have the same claims, and no logout may delete it.
fn is_session(
    login: &AuthState,
    rules: &KeyPrefixRules,
    key: &KeyInTransaction<'_>,
    content: &KeyContent<'_>,
) -> bool {
    !login.principal.is_empty() || rules.logout_rule(key.name, content) != WriteAfterDeleteRule::Always
}

/// Returns the login for a hash whose last field is removed, or `None` if nobody was logged in.
pub(super) fn login_for_emptied_key(key: &KeyInTransaction<'_>) -> Option<AuthState> {
    (!key.stored_state.principal.is_empty()).then(|| build_login(key, String::new()))?
}

/// Returns the user that the write logs in, which is empty for nobody. Returns `None` if the user is unknown, or if the
/// write does not touch it.
fn find_written_user(
    rules: &KeyPrefixRules,
    key: &KeyInTransaction<'_>,
    content: &KeyContent<'_>,
    is_new_generation: bool,
) -> Option<String> {
    let changes = &key.pending_changes;
    if !changes.is_content_written && !is_new_generation {
        return None;
    }
    // The previous user has left, even if the next one is not known yet.
    if changes.awaits_index || spring_writes::is_final_logout(rules, key.name, content) {
        return Some(String::new());
    }
    let paths = rules.user_paths(key.name, content);
    let is_written = |field: &String| changes.changed_fields_or_members.contains(field.as_bytes());
    let may_change_user = !matches!(content, KeyContent::Hash(_))
        || is_new_generation
        || changes.is_content_fully_replaced
        || paths.iter().any(|path| path.first().is_some_and(is_written));
    if paths.is_empty() || !may_change_user {
        return None;
    }
    read_user_at(paths, content).into_principal()
}

/// Returns the content's claims if the login lacks them, as after a new login of the same user, or an upgrade.
fn find_changed_claims(key: &KeyInTransaction<'_>, content: &KeyContent<'_>) -> Option<Vec<Arc<str>>> {
    let changes = &key.pending_changes;
    if !changes.is_content_written || !may_have_claims(content) {
        return None;
    }
    let mut stored = key.stored_login().map(|login| login.methods).unwrap_or_default();
    stored.retain(|method| is_claim(method));
    // Spring writes the time of every request, which needs no parsing.
    let writes_only_metadata = matches!(content, KeyContent::Hash(_))
        && !changes.is_content_fully_replaced
        && changes.changed_fields_or_members.iter().all(|field| spring::is_metadata_field(field));
    if writes_only_metadata && !stored.is_empty() {
        return None;
    }
    Some(read_claims(content)).filter(|claims| !claims.is_empty() && *claims != stored)
}

/// An empty name means that nobody is logged in. Returns `None` if the name is not a valid principal name.
fn build_login(key: &KeyInTransaction<'_>, principal: String) -> Option<AuthState> {
    (principal.is_empty() || check_principal(&principal).is_ok()).then(|| AuthState {
        level: u32::from(!principal.is_empty()),
        auth_time_ms: if is_imported_login(key, &principal) {
            IMPORTED_LOGIN_TIME_MS
        } else {
            key.request_context.now_ms
        },
        principal: principal.into(),
        ..AuthState::default()
    })
}

/// Returns whether an import brings a session that the key does not have yet.
fn is_imported_login(key: &KeyInTransaction<'_>, principal: &str) -> bool {
    key.pending_changes.is_imported
        && (!key.stored_state.has_content || principal != key.stored_state.principal)
}
