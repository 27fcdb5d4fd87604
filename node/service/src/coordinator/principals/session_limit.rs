//! Finds stale list entries: sessions that have expired or were revoked, but still count toward a principal's
//! session limit.

use std::time::Duration;

use sojourn_model::directory::{NamespacePolicy, Principal, SessionListEntry};
use sojourn_model::session::{Key, SessionView};

use crate::coordinator::validity::{AccessKind, check_record_validity};
use crate::coordinator::{Deadline, DenialReason, RequestCoordinator};

/// The grace period for an entry in a user's session list whose session record is missing, in milliseconds
/// since the login. After that, the entry counts as stale. The record can be missing at first because the
/// entry is written earlier, and may also replicate sooner.
const MISSING_SESSION_RECORD_GRACE_MS: u64 = 60_000;

/// The maximum number of a user's sessions that one login checks, in search of expired or revoked sessions
/// that still count toward the session limit.
const SESSIONS_CHECKED_PER_LOGIN_MAX: usize = 64;

/// Returns how many of a principal's existing sessions must be removed so that one more fits within the
/// session limit.
pub(super) fn excess_session_count(policy: &NamespacePolicy, existing_count: usize) -> usize {
    match policy.sessions_max() {
        0 => 0,
        sessions_max => (existing_count + 1).saturating_sub(sessions_max),
    }
}

impl RequestCoordinator {
    /// Returns the keys of the sessions in `listed` that have expired, were revoked or no longer exist.
    /// Starts with the oldest login, and returns at most [`excess_session_count`] keys.
    ///
    /// A session that has expired on this replica may still be in use in an unreachable region. It is
    /// returned anyway, because the alternative is to evict a session that is known to be valid.
    pub(super) async fn find_stale_session_list_entries(
        &self,
        principal: &Principal,
        name: &str,
        policy: &NamespacePolicy,
        listed: &[&SessionListEntry],
        now_ms: u64,
        deadline: Deadline,
    ) -> Vec<Key> {
        // Leave most of the request's time for the login itself.
        let until = self.env.clock.monotonic() + deadline.remaining_wait_time(&*self.env.clock) / 4;
        let excess_count = excess_session_count(policy, listed.len());
        let mut stale_keys = Vec::new();
        for entry in listed.iter().rev().take(SESSIONS_CHECKED_PER_LOGIN_MAX) {
            if stale_keys.len() >= excess_count {
                break;
            }
            let wait = until.saturating_sub(self.env.clock.monotonic());
            if self.is_stale_session_list_entry(principal, name, policy, entry, now_ms, wait).await {
                stale_keys.push(entry.key);
            }
        }
        stale_keys
    }

    /// Returns whether a listed session has expired, was revoked or no longer exists. Returns `false` if this
    /// node cannot tell.
    async fn is_stale_session_list_entry(
        &self,
        principal: &Principal,
        name: &str,
        policy: &NamespacePolicy,
        entry: &SessionListEntry,
        now_ms: u64,
        wait: Duration,
    ) -> bool {
        let Ok(found) = self.fetch_session_state(self.session_target_from_key(entry.key), wait).await else {
            return false;
        };
        let Some(state) = found else {
            return now_ms > entry.login_ms.saturating_add(MISSING_SESSION_RECORD_GRACE_MS);
        };
        let Ok(mut view) = SessionView::open(&state, &self.decode_limits) else { return false };
        match check_record_validity(&mut view, AccessKind::InspectWithoutSessionId, policy, now_ms) {
            Err(_) | Ok(Err(DenialReason::LocalRecordIncomplete)) => false,
            Ok(Err(_)) => true,
            Ok(Ok(valid)) => {
                // A session that now belongs to another principal, or has no login yet, must not be revoked.
                let Some(auth) = valid.auth.filter(|auth| auth.principal == name) else { return false };
                let seen = &auth.seen_global_logouts;
                principal.end_cause_from_logouts_seen_at_login(&entry.key, seen, 0, now_ms).is_some()
                    || self.is_ended_by_provider(&state, policy, now_ms).await.unwrap_or(false)
            }
        }
    }
}
