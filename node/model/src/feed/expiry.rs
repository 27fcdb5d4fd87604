//! Decides which sessions have expired since the change feed's previous scan.

use super::ExpiryEventPosition;
use crate::session::{Key, SessionView};

/// Whether the change feed's periodic scan for expired sessions should report a given session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExpiryStatus {
    /// The session has expired since the previous scan, so the change feed must report it now. The value
    /// contains the session's expiry time and key.
    Now(ExpiryEventPosition),
    /// The session has not expired yet. It will expire later, unless it is used again first.
    Later {
        /// The expiry time, in milliseconds since the Unix epoch.
        expires_at_ms: u64,
    },
    /// The change feed will not emit an expiry event for this session, because it already did or because the
    /// session was revoked.
    Never,
}

/// Decides whether the change feed must report a session's expiry now, later or never. The expiry is due now
/// if it lies after `reported` (the end of the previous scan) and no later than `until`.
///
/// If this replica lacks some of the session's writes, the time of its last use is unknown, so only the
/// absolute deadline is checked.
#[must_use]
pub fn expiry_status(
    key: Key,
    view: &SessionView<'_>,
    reported: ExpiryEventPosition,
    until: ExpiryEventPosition,
) -> ExpiryStatus {
    if view.revocation().is_some() {
        return ExpiryStatus::Never;
    }
    let expires_at_ms =
        if view.has_full_session_state() { view.expires_at_ms() } else { view.absolute_deadline_ms() };
    let expiry = ExpiryEventPosition { ms: expires_at_ms, key };
    if expiry <= reported {
        ExpiryStatus::Never
    } else if expiry <= until {
        ExpiryStatus::Now(expiry)
    } else {
        ExpiryStatus::Later { expires_at_ms }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::session::{
        CreationMetadata, DecodeLimits, LiveSessionBody, Origin, Revocation, Session, SessionState, Stamp,
    };

    fn session(last_seen_ms: u64, idle_timeout_ms: u64, absolute_deadline_ms: u64) -> Session {
        let created = Stamp { hlc: 1 << 16, origin: Origin::default() };
        let birth = CreationMetadata {
            namespace: "web".into(),
            created,
            absolute_deadline_ms,
            idle_timeout_ms,
            redis_key_generation: Default::default(),
            redis_after_delete_rule_code: 0,
        };
        let body = LiveSessionBody { last_seen_ms, ..LiveSessionBody::default() };
        Session { birth, complete: true, root: SessionState::Live(body) }
    }

    fn status_of_session(
        session: &Session,
        key: Key,
        reported: ExpiryEventPosition,
        until: ExpiryEventPosition,
    ) -> ExpiryStatus {
        let state = session.encode();
        expiry_status(key, &SessionView::open(&state, &DecodeLimits::default()).unwrap(), reported, until)
    }

    #[test]
    fn a_revoked_session_does_not_expire() {
        let live = session(100, 50, 1_000);
        let stamp = Stamp { hlc: 2 << 16, origin: Origin::default() };
        let ended = live.to_tombstone(Revocation { stamp, seq: 1, reason: "logout".into() });
        let reported = ExpiryEventPosition::end_of_millisecond(0);
        let until = ExpiryEventPosition::end_of_millisecond(5_000);
        assert!(matches!(status_of_session(&live, Key([1; 16]), reported, until), ExpiryStatus::Now(_)));
        assert_eq!(status_of_session(&ended, Key([1; 16]), reported, until), ExpiryStatus::Never);
    }

    #[test]
    fn partial_session_expires_only_at_its_absolute_deadline() {
        let mut partial = session(100, 50, 1_000);
        partial.complete = false;
        let later = status_of_session(
            &partial,
            Key([1; 16]),
            ExpiryEventPosition::end_of_millisecond(0),
            ExpiryEventPosition::end_of_millisecond(500),
        );
        assert_eq!(later, ExpiryStatus::Later { expires_at_ms: 1_000 });
    }

    proptest! {
        /// Each expiry is reported exactly once, however time is split into scans, and wherever a scan is
        /// interrupted and resumed.
        #[test]
        fn reports_each_expiry_once(
            sessions in proptest::collection::vec((1u64..500, 1u64..300, 1u64..600), 1..20),
            mut cuts in proptest::collection::vec((0u64..700, 0u8..20), 0..12),
        ) {
            cuts.push((700, 255));
            cuts.sort_unstable();
            let mut times = vec![0; sessions.len()];
            let mut told = ExpiryEventPosition::end_of_millisecond(0);
            for (ms, key) in cuts {
                let until = ExpiryEventPosition { ms, key: Key([key; 16]) };
                for (number, (seen, idle, absolute)) in sessions.iter().enumerate() {
                    let key = Key([number as u8; 16]);
                    if let ExpiryStatus::Now(_) = status_of_session(&session(*seen, *idle, *absolute), key, told, until) {
                        times[number] += 1;
                    }
                }
                told = told.max(until);
            }
            prop_assert!(times.iter().all(|times| *times == 1), "{:?}", times);
        }
    }
}
