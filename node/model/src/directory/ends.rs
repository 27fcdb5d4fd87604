//! Finds the sessions that a write to a principal or policy has ended, for the change feed.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use std::sync::Arc;

use super::policy::NamespacePolicy;
use super::principal::{
    individually_ended_sessions, logout_ids, principal_name_and_write_time_ms, session_exempt_from_logout,
};
use crate::session::{Dot, Key, Session};

#[doc(hidden)]
pub use crate::compat::directory_ends::*;

/// The sessions that were ended by one write to a user's record or to a namespace policy, such as a global
/// logout.
#[derive(Clone, PartialEq, Eq)]
pub struct EndedSessions {
    /// The principal (user or machine) whose sessions ended. Empty if all sessions in the namespace were
    /// logged out.
    pub principal: Arc<str>,
    /// The time of the write according to the node that accepted it, in milliseconds since the Unix epoch.
    pub at_ms: u64,
    /// Set if all sessions of the user or namespace were logged out together. `None` if only individual
    /// sessions were logged out.
    pub everywhere: Option<GlobalLogout>,
    /// The sessions that were revoked one by one, as opposed to by a logout of all the user's sessions. Each
    /// item is a session's key and the reason for revoking it.
    pub by_name: Vec<(Key, Arc<str>)>,
}

/// A logout that ends all sessions of a principal or namespace, optionally except one.
#[derive(Clone, PartialEq, Eq)]
pub struct GlobalLogout {
    /// The key of the one session that is exempt from this logout, if any.
    pub kept: Option<Key>,
}

/// Returns the sessions that one write logged out, or `None` if it logged out no sessions.
///
/// `dot` is the write's ID. `fragment` is its change to the record of a user (principal) or of a namespace
/// policy.
#[must_use]
pub fn sessions_ended_by_write(fragment: &Session, dot: Dot) -> Option<EndedSessions> {
    let body = fragment.body().filter(|_| !fragment.is_pruning_fragment())?;
    if let Some(at_ms) = NamespacePolicy::namespace_logout_time_ms(body, dot) {
        let everywhere = Some(GlobalLogout { kept: None });
        return Some(EndedSessions { principal: "".into(), at_ms, everywhere, by_name: Vec::new() });
    }
    let by_name = individually_ended_sessions(body);
    let mut logouts = logout_ids(body);
    let everywhere =
        logouts.next().map(|logout| GlobalLogout { kept: session_exempt_from_logout(body, logout) });
    if everywhere.is_none() && by_name.is_empty() {
        return None;
    }
    let (principal, at_ms) = principal_name_and_write_time_ms(body, dot)?;
    Some(EndedSessions { principal, at_ms, everywhere, by_name })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::Changes;
    use crate::directory::testing::apply_changes;
    use crate::directory::{Principal, SessionListEntry};
    use crate::step::testing::{dot, round_trip_fragment};

    const NOW_MS: u64 = 1_800_000_000_000;

    /// Applies `changes` to `record`, and returns the ended sessions that the change feed would derive from
    /// the log entry.
    fn apply_and_find_ended(
        record: &mut Option<Session>,
        seq: u64,
        changes: Changes,
    ) -> Option<EndedSessions> {
        let dot = dot(3, seq);
        let step = apply_changes(record, Principal::with_principal_name(changes, "ada"), dot, NOW_MS + seq);
        let fragment = round_trip_fragment(&step.fragment?);
        sessions_ended_by_write(&fragment, dot)
    }

    fn entry(number: u8) -> SessionListEntry {
        let login_ms = NOW_MS + u64::from(number);
        let key = Key([number; 16]);
        SessionListEntry {
            login_ms,
            key,
            deadline_ms: NOW_MS + 900_000,
            region: "eu".into(),
            device: "".into(),
        }
    }

    #[test]
    fn reports_each_ended_session_once_with_principal_and_time() {
        let mut record = None;
        for number in 1..3 {
            let listed = Principal::from_records(&record).record_login(&entry(number), 2, &[], NOW_MS);
            assert!(
                apply_and_find_ended(&mut record, number.into(), listed).is_none(),
                "a login must not end any session"
            );
        }
        let one_too_many = Principal::from_records(&record).record_login(&entry(3), 2, &[], NOW_MS);
        let ends = apply_and_find_ended(&mut record, 3, one_too_many).unwrap();
        assert_eq!((&*ends.principal, ends.at_ms), ("ada", NOW_MS + 3));
        assert!(ends.everywhere.is_none() && ends.by_name == [(Key([1; 16]), "sessions_max".into())]);

        let end = Principal::from_records(&record).end_session(&Key([2; 16]), "stolen", 2, NOW_MS);
        let by_name = apply_and_find_ended(&mut record, 4, end).unwrap();
        assert!(by_name.everywhere.is_none() && by_name.by_name == [(Key([2; 16]), "stolen".into())]);

        for (seq, kept) in [(5, None), (6, Some(Key([3; 16])))] {
            let logout = [u8::try_from(seq).unwrap(); 16];
            let changes = Principal::from_records(&record).log_out_everywhere(logout, kept.as_ref());
            let all = apply_and_find_ended(&mut record, seq, changes).unwrap();
            assert_eq!(
                (all.at_ms, all.by_name.len()),
                (NOW_MS + seq, 0),
                "already reported logouts must not be repeated"
            );
            assert!(all.everywhere.unwrap().kept == kept);
        }
    }

    #[test]
    fn policy_write_ends_sessions_only_on_namespace_logout() {
        let policy = NamespacePolicy { absolute_timeout_ms: Some(5_000), ..NamespacePolicy::default() };
        let mut record = None;
        assert!(apply_and_find_ended(&mut record, 1, policy.to_stored_record_changes()).is_none());
        let all =
            apply_and_find_ended(&mut record, 2, NamespacePolicy::changes_to_log_out_all_sessions(NOW_MS))
                .unwrap();
        assert!(all.everywhere.is_some() && all.principal.is_empty() && all.at_ms == NOW_MS + 2);
        assert!(apply_and_find_ended(&mut record, 3, policy.to_stored_record_changes()).is_none());
    }
}
