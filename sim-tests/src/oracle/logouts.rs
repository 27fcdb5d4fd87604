//! Determines which sessions may have been ended by a global logout, a namespace logout or a principal's
//! session limit.

use std::collections::{BTreeMap, BTreeSet};

use super::{Oracle, TrackedRequest};
use crate::plan::{Action, SessionId};

impl Oracle {
    /// Returns the requests that may have logged a principal out of all sessions, each with that principal's
    /// number.
    pub(crate) fn global_logouts(&self) -> impl Iterator<Item = (&TrackedRequest, u8)> {
        self.requests.values().filter_map(|request| match request.planned_operation.action {
            Action::LogOutEverywhere { principal } if request.may_have_effect() => Some((request, principal)),
            _ => None,
        })
    }

    /// Returns the requests that may have ended all sessions of the namespace.
    pub(crate) fn namespace_logouts(&self) -> impl Iterator<Item = &TrackedRequest> {
        let logouts = self
            .requests
            .values()
            .filter(|request| request.planned_operation.action == Action::LogOutNamespace);
        logouts.filter(|request| request.may_have_effect())
    }

    /// Returns whether a session may have been ended by something other than its own revocation. The possible
    /// causes are a logout of all of its user's sessions, a logout of the whole namespace, and the limit on
    /// sessions per user.
    pub(crate) fn may_be_bulk_revoked_or_evicted(&self, session: SessionId) -> bool {
        self.global_logouts()
            .any(|(_, principal)| self.possibly_applied_logins(session, principal).next().is_some())
            || self.may_exceed_session_limit(session)
            || self.may_be_ended_by_namespace_logout(session)
    }

    /// Returns whether a namespace logout may have ended the session. A session that was created after the
    /// logout's response is not affected.
    fn may_be_ended_by_namespace_logout(&self, session: SessionId) -> bool {
        self.namespace_logouts().any(|logout| {
            let completed_us =
                logout.write_node_and_response_time_us().map_or(u64::MAX, |(_, completed_us)| completed_us);
            self.iter_create_requests(session).any(|creation| creation.sent_at_us <= completed_us)
        })
    }

    fn iter_create_requests(&self, session: SessionId) -> impl Iterator<Item = &TrackedRequest> + Clone {
        self.possibly_applied_writes(session)
            .filter(|request| request.planned_operation.action == Action::Create)
    }

    /// Returns whether the session was certainly created before the first attempt of `logout` was sent.
    pub(crate) fn was_session_created_before(&self, session: SessionId, logout: &TrackedRequest) -> bool {
        let first = self.request((logout.id.0, false)).unwrap_or(logout);
        let creations = self.iter_create_requests(session);
        creations.clone().next().is_some() && { creations }
            .all(|creation| creation.was_applied_before(first.sent_at_us))
    }

    /// Returns whether a user who logged in to this session may have exceeded the limit on sessions per user.
    fn may_exceed_session_limit(&self, session: SessionId) -> bool {
        let Some(allowed) = self.plan().shape.sessions_per_principal_max else { return false };
        let mut sessions: BTreeMap<u8, BTreeSet<SessionId>> = BTreeMap::new();
        for request in self.requests.values().filter(|request| request.may_have_effect()) {
            if let Action::Login { principal } = request.planned_operation.action {
                sessions.entry(principal).or_default().insert(request.planned_operation.session);
            }
        }
        sessions.values().any(|principal_sessions| {
            principal_sessions.contains(&session) && principal_sessions.len() as u64 > allowed
        })
    }

    /// Returns the requests that may have logged `principal` in to `session`.
    pub(crate) fn possibly_applied_logins(
        &self,
        session: SessionId,
        principal: u8,
    ) -> impl Iterator<Item = &TrackedRequest> {
        let login = Action::Login { principal };
        self.possibly_applied_writes(session).filter(move |request| request.planned_operation.action == login)
    }

    /// Returns whether the request `logout` was sent only after all of `principal`'s logins in this session
    /// were applied. If so, the logout must end the session.
    ///
    /// If `logout` is a retry, the original request's send time is used, because a node that remembers the
    /// original does not apply the retry.
    pub(crate) fn all_logins_precede_logout(
        &self,
        session: SessionId,
        principal: u8,
        logout: &TrackedRequest,
    ) -> bool {
        let first = self.request((logout.id.0, false)).unwrap_or(logout);
        let mut logins = self.possibly_applied_logins(session, principal);
        logins.all(|login| login.was_applied_before(first.sent_at_us))
    }
}
