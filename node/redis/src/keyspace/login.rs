//! Builds the login that a write records for a key.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use sojourn_model::internal::admission::IMPORTED_LOGIN_TIME_MS;
use sojourn_model::session::AuthState;
use sojourn_service::coordinator::check_principal;

use super::key::KeyInTransaction;

/// Builds the authentication state that records `principal` as the session's logged-in user. Returns `None`
/// if `principal` is missing or invalid, or if the session already belongs to that user.
pub(super) fn build_auth_state_if_user_changed(
    key: &KeyInTransaction<'_>,
    principal: Option<String>,
) -> Option<AuthState> {
    build_auth_state(key, principal.filter(|name| name != key.stored_state.principal)?)
}

/// Builds a session's authentication state for the user `principal`. An empty name means that nobody is
/// logged in. Returns `None` if the name is not a valid principal name.
pub(super) fn build_auth_state(key: &KeyInTransaction<'_>, principal: String) -> Option<AuthState> {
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
pub(super) fn is_imported_login(key: &KeyInTransaction<'_>, principal: &str) -> bool {
    key.pending_changes.is_imported
        && (!key.stored_state.has_content || principal != key.stored_state.principal)
}
