//! Determines under which user a write was applied, and whether a change of user may have discarded it.

use super::{Oracle, TrackedRequest};
use crate::internal::plan::SessionId;

impl Oracle {
    /// Returns the requests that may have written a login to `session`, including empty logins.
    pub(crate) fn logins(&self, session: SessionId) -> impl Iterator<Item = &TrackedRequest> + Clone {
        self.possibly_applied_writes(session).filter(|request| request.action().login().is_some())
    }

    /// Returns the users that the session may have had when `write` was applied. `None` is an anonymous visitor.
    pub(crate) fn possible_users_before(&self, write: &TrackedRequest) -> Vec<Option<u8>> {
        let logins = self.logins(write.planned_operation.session).filter(|login| login.id.0 != write.id.0);
        let seen: Vec<_> = logins.clone().filter(|login| self.must_have_seen(write, login)).collect();
        let is_replaced = |login: &TrackedRequest| {
            seen.iter().any(|later| self.attempts(later.id.0).all(|later| self.must_follow(later, login)))
        };
        let current = logins.filter(|login| self.may_have_seen(write, login) && !is_replaced(login));
        current.map(TrackedRequest::login_principal).chain(seen.is_empty().then_some(None)).collect()
    }

    /// Returns the logins with which a user may have left `session`.
    pub(crate) fn changes_of_user(&self, session: SessionId) -> impl Iterator<Item = &TrackedRequest> {
        self.logins(session).filter(move |login| {
            self.logins(session).any(|previous| {
                previous.login_principal().is_some_and(|user| Some(user) != login.login_principal())
                    && self.may_have_seen(login, previous)
            })
        })
    }

    /// Returns whether two operations on a session may have been applied without knowledge of each other.
    pub(super) fn may_be_concurrent(&self, a: &TrackedRequest, b: &TrackedRequest) -> bool {
        a.id.0 != b.id.0 && !self.must_follow(a, b) && !self.must_follow(b, a)
    }
}
