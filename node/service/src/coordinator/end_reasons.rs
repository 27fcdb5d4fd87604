//! The reasons that nodes write into the tombstones of indirect logouts.

use sojourn_base::status::REVOKE_REASON_NAMESPACE_LOGOUT;
use sojourn_model::directory::SessionEndCause;
use sojourn_model::directory::provider_logout::PROVIDER_LOGOUT_REASON;
use sojourn_model::internal::erasure::ERASURE_REASON;

pub(super) const GLOBAL_LOGOUT_REASON: &str = "everywhere";

pub(super) const SESSION_LIMIT_REASON: &str = "sessions_max";

pub(super) fn reason_for_cause(cause: &SessionEndCause) -> &str {
    match cause {
        SessionEndCause::Everywhere => GLOBAL_LOGOUT_REASON,
        SessionEndCause::ByName { reason } => reason,
        SessionEndCause::BySessionsMax => SESSION_LIMIT_REASON,
    }
}

/// Returns whether nodes give `reason` to the tombstones that they write for a logout of many sessions, or a limit.
#[must_use]
pub fn is_reason_of_indirect_logout(reason: &str) -> bool {
    [
        GLOBAL_LOGOUT_REASON,
        ERASURE_REASON,
        SESSION_LIMIT_REASON,
        REVOKE_REASON_NAMESPACE_LOGOUT,
        PROVIDER_LOGOUT_REASON,
    ]
    .contains(&reason)
}
