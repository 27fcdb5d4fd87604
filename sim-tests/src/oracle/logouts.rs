//! Finds the global, namespace and OIDC logouts that concern a session.

use super::{Oracle, TrackedRequest};
use crate::internal::plan::{Action, OidcClaim, SessionId};

impl Oracle {
    /// Returns the global logouts that do not keep `session`, each with its principal's number.
    pub(crate) fn global_logouts(&self, session: SessionId) -> impl Iterator<Item = (&TrackedRequest, u8)> {
        self.directory_writes().filter_map(move |request| match request.action() {
            Action::LogOutEverywhere { principal } => Some((request, principal)),
            Action::LogOutOthers { principal } if request.planned_operation.session != session => {
                Some((request, principal))
            }
            _ => None,
        })
    }

    /// Returns the requests that may have ended all sessions of the namespace.
    pub(crate) fn namespace_logouts(&self) -> impl Iterator<Item = &TrackedRequest> {
        self.directory_writes().filter(|request| request.action() == Action::LogOutNamespace)
    }

    pub(crate) fn oidc_logouts(&self) -> impl Iterator<Item = (&TrackedRequest, OidcClaim)> {
        self.directory_writes().filter_map(|request| match request.action() {
            Action::OidcLogout(claim) => Some((request, claim)),
            _ => None,
        })
    }

    /// Returns whether a logout that ends sessions by their timestamps must cover `write`.
    pub(crate) fn must_precede_cutoff(&self, write: &TrackedRequest, logout: &TrackedRequest) -> bool {
        write.was_applied_before(self.first_attempt_sent_us(logout))
            && !self.cluster_history().had_any_clock_fault(logout.latest_effect_us())
    }

    /// Returns whether a namespace logout must cover the session.
    pub(crate) fn was_session_created_before(&self, session: SessionId, logout: &TrackedRequest) -> bool {
        let creates = self.requests_that_may_have_created(session);
        !creates.is_empty() && creates.iter().all(|create| self.must_precede_cutoff(create, logout))
    }

    /// Returns the requests that may have logged `principal` in to `session`.
    pub(crate) fn possibly_applied_logins(
        &self,
        session: SessionId,
        principal: u8,
    ) -> impl Iterator<Item = &TrackedRequest> {
        self.logins(session).filter(move |login| login.login_principal() == Some(principal))
    }
}
