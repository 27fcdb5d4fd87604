//! Determines which sessions may have been ended by a global logout, a namespace logout or a principal's
//! session limit.

use std::collections::{BTreeMap, BTreeSet};

use super::{Call, Oracle};
use crate::plan::{Action, SessionId};

impl Oracle {
    /// Returns the global logout requests that may have taken effect, each with its principal.
    pub(crate) fn logouts_everywhere(&self) -> impl Iterator<Item = (&Call, u8)> {
        self.calls.values().filter_map(|call| match call.planned.action {
            Action::LogOutEverywhere { principal } if call.may_have_effect() => Some((call, principal)),
            _ => None,
        })
    }

    /// Returns the namespace logout requests that may have taken effect.
    pub(crate) fn namespace_ends(&self) -> impl Iterator<Item = &Call> {
        let ends = self.calls.values().filter(|call| call.planned.action == Action::EndNamespace);
        ends.filter(|call| call.may_have_effect())
    }

    /// Returns whether a session may have ended without being revoked directly: by a global logout, a
    /// namespace logout or its principal's session limit.
    pub(crate) fn may_be_logged_out(&self, session: SessionId) -> bool {
        self.logouts_everywhere().any(|(_, principal)| self.logins(session, principal).next().is_some())
            || self.may_be_too_many(session)
            || self.may_have_ended_with_its_namespace(session)
    }

    /// Returns whether a namespace logout may have ended the session. A session that was created after the
    /// logout's response is not affected.
    fn may_have_ended_with_its_namespace(&self, session: SessionId) -> bool {
        self.namespace_ends().any(|end| {
            let answered_us = end.made().map_or(u64::MAX, |(_, answered_us)| answered_us);
            self.creations(session).any(|creation| creation.invoked_us <= answered_us)
        })
    }

    fn creations(&self, session: SessionId) -> impl Iterator<Item = &Call> + Clone {
        self.effects(session).filter(|call| call.planned.action == Action::Create)
    }

    /// Returns whether the session is known to have been created before a namespace logout was first sent.
    pub(crate) fn was_created_before(&self, session: SessionId, end: &Call) -> bool {
        let first = self.call((end.id.0, false)).unwrap_or(end);
        let creations = self.creations(session);
        creations.clone().next().is_some() && { creations }.all(|it| it.ended_before(first.invoked_us))
    }

    /// Returns whether a principal of this session may have logged in to more sessions than the policy
    /// allows.
    fn may_be_too_many(&self, session: SessionId) -> bool {
        let Some(allowed) = self.plan().shape.sessions_max else { return false };
        let mut sessions: BTreeMap<u8, BTreeSet<SessionId>> = BTreeMap::new();
        for call in self.calls.values().filter(|call| call.may_have_effect()) {
            if let Action::Login { principal } = call.planned.action {
                sessions.entry(principal).or_default().insert(call.planned.session);
            }
        }
        sessions.values().any(|of_one| of_one.contains(&session) && of_one.len() as u64 > allowed)
    }

    /// Returns the principal's logins to a session that may have taken effect.
    pub(crate) fn logins(&self, session: SessionId, principal: u8) -> impl Iterator<Item = &Call> {
        let login = Action::Login { principal };
        self.effects(session).filter(move |call| call.planned.action == login)
    }

    /// Returns whether all of the principal's logins to the session were applied before `logout` was first
    /// sent. If so, none of them can have seen the logout.
    ///
    /// The first request counts even if `logout` is a retry, because a node that remembers the first request
    /// does not apply the retry.
    pub(crate) fn all_logged_in_before(&self, session: SessionId, principal: u8, logout: &Call) -> bool {
        let first = self.call((logout.id.0, false)).unwrap_or(logout);
        let mut logins = self.logins(session, principal);
        logins.all(|login| login.ended_before(first.invoked_us))
    }
}
