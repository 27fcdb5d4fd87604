//! Sessions that are listed and take a place, although they are over.

use std::time::Duration;

use sojourn_model::directory::{Entry, Policy, Principal};
use sojourn_model::session::{Key, SessionView};

use crate::coordinator::validity::{Purpose, check_record};
use crate::coordinator::{Coordinator, Deadline, Denial};

/// For how long a session may be listed and not be found, in milliseconds: it is listed
/// before it is made, and its line may arrive before it does.
const NOT_FOUND_MS_MAX: u64 = 60_000;

/// Sessions that are looked at for one login.
const LOOKS_MAX: usize = 64;

/// How many of a principal's `others` sessions must end to make room for one more.
pub(super) fn excess(policy: &Policy, others: usize) -> usize {
    match policy.sessions_max() {
        0 => 0,
        sessions_max => (others + 1).saturating_sub(sessions_max),
    }
}

impl Coordinator {
    /// Listed sessions of a principal that are over: lapsed, ended or gone; the oldest logins
    /// first, at most [`excess`]. One that lapsed here may have been used in a region that
    /// cannot be reached: where one has to end anyway, it is the one to end.
    pub(super) async fn over(
        &self,
        principal: &Principal,
        name: &str,
        policy: &Policy,
        listed: &[&Entry],
        now_ms: u64,
        deadline: Deadline,
    ) -> Vec<Key> {
        // The login itself is to have most of the time.
        let until = self.env.clock.monotonic() + deadline.left_to_wait(&*self.env.clock) / 4;
        let wanted = excess(policy, listed.len());
        let mut over = Vec::new();
        for entry in listed.iter().rev().take(LOOKS_MAX) {
            if over.len() >= wanted {
                break;
            }
            let wait = until.saturating_sub(self.env.clock.monotonic());
            if self.is_over(principal, name, policy, entry, now_ms, wait).await {
                over.push(entry.key);
            }
        }
        over
    }

    /// Whether a listed session is over, as far as this node can tell.
    async fn is_over(
        &self,
        principal: &Principal,
        name: &str,
        policy: &Policy,
        entry: &Entry,
        now_ms: u64,
        wait: Duration,
    ) -> bool {
        let Ok(found) = self.find(self.by_key(entry.key), wait).await else { return false };
        let Some(state) = found else { return now_ms > entry.login_ms.saturating_add(NOT_FOUND_MS_MAX) };
        let Ok(mut view) = SessionView::open(&state, &self.decode_limits) else { return false };
        match check_record(&mut view, Purpose::Inspect, policy, now_ms) {
            Err(_) | Ok(Err(Denial::Partial)) => false,
            Ok(Err(_)) => true,
            // A session that belongs to another principal by now, or to none yet, must not be ended.
            Ok(Ok(valid)) => valid.auth.is_some_and(|auth| {
                auth.principal == name
                    && principal.ended_since(&entry.key, &auth.epoch_seen, 0, now_ms).is_some()
            }),
        }
    }
}
