//! The commands of an Express application.
//!
//! For each HTTP request with a cookie, `connect-redis` loads the session with `GET`. It then extends the TTL
//! with `EXPIRE` if the session is unchanged, saves it with `SET`, or ends it with `DEL`. A login creates a
//! session with `SET`.

use std::ops::Range;

use crate::resp::{Expected, RequestSource, SessionCommand, SessionEncoder};

const GET_PERCENT: u64 = 49;
const TOUCH_PERCENT: u64 = 37;
const SAVE_PERCENT: u64 = 10;
/// The share of logins. Logouts have the same share, so the number of sessions is constant.
const LOGIN_PERCENT: u64 = (100 - GET_PERCENT - TOUCH_PERCENT - SAVE_PERCENT) / 2;
/// The number of sessions that wait for their logout. It is large enough that a session's login has long been
/// answered by then, although the two use different connections.
const LOGOUT_QUEUE_LENGTH: u64 = 10_000;

/// An endless random sequence of commands.
pub(super) struct SessionMix {
    encoder: SessionEncoder,
    /// The sessions that are read, touched and saved. They are never logged out.
    active_sessions: Range<u64>,
    /// A login appends a session, and a logout removes the first.
    logout_queue: Range<u64>,
}

impl SessionMix {
    /// Creates the mix for a system that stores the sessions `0..session_count`.
    pub(super) fn new(encoder: SessionEncoder, session_count: u64) -> Self {
        let active_count = session_count - LOGOUT_QUEUE_LENGTH;
        Self { encoder, active_sessions: 0..active_count, logout_queue: active_count..session_count }
    }

    /// Lists the shares of the commands.
    pub(super) fn describe() -> String {
        format!(
            "{GET_PERCENT}% GET, {TOUCH_PERCENT}% EXPIRE, {SAVE_PERCENT}% SET EX, {LOGIN_PERCENT}% SET EX of a \
             new session, {LOGIN_PERCENT}% DEL"
        )
    }

    fn next_command(&mut self) -> (SessionCommand, u64) {
        let command = match self.encoder.random_in(0..100) {
            draw if draw < GET_PERCENT => SessionCommand::Get,
            draw if draw < GET_PERCENT + TOUCH_PERCENT => SessionCommand::Expire,
            draw if draw < GET_PERCENT + TOUCH_PERCENT + SAVE_PERCENT => SessionCommand::Set,
            _ => return self.next_login_or_logout(),
        };
        (command, self.encoder.random_in(self.active_sessions.clone()))
    }

    fn next_login_or_logout(&mut self) -> (SessionCommand, u64) {
        let Range { start, end } = self.logout_queue;
        if end - start > LOGOUT_QUEUE_LENGTH {
            self.logout_queue.start += 1;
            (SessionCommand::Delete, start)
        } else {
            self.logout_queue.end += 1;
            (SessionCommand::Set, end)
        }
    }
}

impl RequestSource for SessionMix {
    fn encode_next(&mut self, out: &mut Vec<u8>) -> Option<Expected> {
        let (command, session) = self.next_command();
        Some(self.encoder.encode(command, session, out))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn uses_only_live_sessions_and_has_the_stated_share_of_logouts() {
        let mut mix = SessionMix::new(SessionEncoder::new(512), 20_000);
        let mut live: BTreeSet<u64> = (0..20_000).collect();
        let mut logout_count = 0;
        for _ in 0..50_000 {
            match mix.next_command() {
                (SessionCommand::Set, session) => drop(live.insert(session)),
                (SessionCommand::Delete, session) => {
                    assert!(live.remove(&session));
                    logout_count += 1;
                }
                (_, session) => assert!(live.contains(&session)),
            }
        }
        assert!((900..1_100).contains(&logout_count), "{logout_count}");
        assert!((20_000..=20_001).contains(&live.len()));
    }
}
