//! Remembers who has left a session. Its content and its ending belong to that user until another logs in.
//!
//! The name is a marker among the methods of the anonymous login, so the next login overwrites it. That login also keeps
//! the global logouts that the user's login had seen, which show whether an erasure covers it. Clients never see the marker,
//! and no logout other than an erasure reads it. Only a cluster that has finalized data format 13 writes it.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use std::sync::Arc;

use super::redis_login::LAST_USER_PREFIX;
use super::{AuthState, AuthStateView, Register};

const MARKER_PREFIX: &str = "\0last_user:";

pub(super) fn is_marker(method: &str) -> bool {
    method.starts_with(MARKER_PREFIX)
}

/// Returns whether an authentication method names the user who has left a session or a Redis key. Clients must not see it.
#[must_use]
pub fn names_last_user(method: &str) -> bool {
    is_marker(method) || method.starts_with(LAST_USER_PREFIX)
}

fn last_user<'a>(attributed_user: &'a str, mut methods: impl Iterator<Item = &'a str>) -> &'a str {
    match attributed_user {
        "" => methods.find_map(|method| method.strip_prefix(MARKER_PREFIX)).unwrap_or_default(),
        user => user,
    }
}

impl AuthState {
    /// Unstable. Returns the user who is logged in or has left, or an empty string if there is none.
    #[doc(hidden)]
    #[must_use]
    pub fn last_user(&self) -> &str {
        last_user(self.attributed_user(), self.methods.iter().map(Arc::as_ref))
    }

    /// Unstable. Makes an anonymous login remember the user whom it replaces. The marker stays empty until the write is
    /// applied, because another login may come first.
    #[doc(hidden)]
    pub fn request_last_user(&mut self) {
        if self.principal.is_empty() && !self.methods.iter().any(|method| is_marker(method)) {
            self.methods.push(MARKER_PREFIX.into());
        }
    }

    /// Unstable. Returns the login as clients see it.
    #[doc(hidden)]
    #[must_use]
    pub fn without_last_user(mut self) -> Self {
        if self.principal.is_empty() {
            self.methods.retain(|method| !names_last_user(method));
        }
        self
    }

    /// Unstable. Returns this anonymous login with the last user of `previous`, if there is one.
    #[doc(hidden)]
    #[must_use]
    pub fn with_last_user_of(self, previous: &Register<Self>) -> Self {
        let mut login = self.without_last_user();
        let mut previous = previous.writes().iter().filter_map(|write| write.value.as_ref());
        if let Some(left) = previous.find(|it| !it.last_user().is_empty()) {
            login.methods.push(format!("{MARKER_PREFIX}{}", left.last_user()).into());
            login.epoch_seen.clone_from(&left.epoch_seen);
            // An erasure covers equivalent logins unless all of them had seen it.
            previous
                .filter(|it| it.last_user() == left.last_user())
                .for_each(|it| login.epoch_seen.glb(&it.epoch_seen));
        }
        login
    }

    pub(crate) fn has_requested_last_user(&self) -> bool {
        self.principal.is_empty() && self.methods.iter().any(|method| **method == *MARKER_PREFIX)
    }
}

impl<'a> AuthStateView<'a> {
    pub(super) fn last_user(&self) -> &'a str {
        last_user(self.attributed_user(), self.methods.iter().copied())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::{Changes, Command, Create, Update};
    use crate::session::{DecodeLimits, Session, SessionLimits, SessionView};
    use crate::step::testing::{dot, run_step};

    const NOW_MS: u64 = 1_800_000_000_000;

    fn login(principal: &str, seen_seq: u64) -> AuthState {
        let mut login =
            AuthState { principal: principal.into(), methods: vec!["pwd".into()], ..AuthState::default() };
        login.epoch_seen.dots.insert(dot(9, 1).origin, seen_seq);
        login.request_last_user();
        login
    }

    fn after(logins: &[&str]) -> Session {
        let create = Create {
            namespace: "web".into(),
            idle_timeout_ms: 100_000,
            absolute_timeout_ms: 100_000,
            changes: Changes::default(),
        };
        let apply = |state, command: &Command, seq| {
            run_step(state, command, dot(1, seq), NOW_MS + seq, &SessionLimits::default()).state
        };
        (2..).zip(logins).fold(apply(None, &Command::Create(create), 1), |state, (seq, principal)| {
            let changes = Changes { set_auth: Some(login(principal, seq)), ..Changes::default() };
            apply(Some(state), &Command::Update(Update { changes, ..Update::default() }), seq)
        })
    }

    #[test]
    fn different_last_users_conflict() {
        let leave = |logins: &[&str], replica| {
            (9..).zip(logins).fold(after(&["ada"]), |state, (seq, principal)| {
                let changes = Changes { set_auth: Some(login(principal, 1)), ..Changes::default() };
                let update = Command::Update(Update { changes, ..Update::default() });
                run_step(Some(state), &update, dot(replica, seq), NOW_MS + seq, &SessionLimits::default())
                    .state
            })
        };
        for (other, is_conflict) in [(&[""][..], false), (&["bob", ""], true)] {
            let mut merged = leave(&[""], 2);
            merged.merge(leave(other, 3));
            assert_eq!(merged.has_login_conflict(), is_conflict);
        }
    }

    #[test]
    fn session_belongs_to_its_last_user_until_another_logs_in() {
        let cases: [(&[&str], &str, u32, u64); 7] = [
            (&[""], "", 0, 2),
            (&["", "ada"], "ada", 0, 3),
            (&["ada", ""], "ada", 0, 2),
            (&["ada", "", ""], "ada", 0, 2),
            (&["ada", "", "ada"], "ada", 1, 4),
            (&["ada", "", "bob"], "bob", 1, 4),
            (&["ada", "bob", ""], "bob", 1, 3),
        ];
        for (logins, user, number, seen_seq) in cases {
            let record = after(logins).encode();
            let view = SessionView::open(&record, &DecodeLimits::default()).unwrap();
            assert_eq!(
                (view.last_user().unwrap(), view.login_number().unwrap()),
                (user, number),
                "{logins:?}"
            );
            let shown = view.into_auth_state().unwrap().unwrap();
            assert!(shown == login(logins[logins.len() - 1], seen_seq).without_last_user(), "{logins:?}");
            let has_name = record.windows(3).any(|it| it == b"ada");
            assert_eq!(has_name, user == "ada", "{logins:?}");
        }
    }
}
