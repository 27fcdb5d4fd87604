//! Writes the tombstones that follow a global logout or an erasure, and counts the sessions that it has ended.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use sojourn_base::status::{Failure, REVOKE_REASON_METADATA_KEY};
use sojourn_model::directory::{Principal, SessionListEntry};
use sojourn_model::session::{Key, SessionView};
use sojourn_model::step::REDIS_DELETE_REASON;

use super::PrincipalName;
use super::Principals;
use super::list::EntryState;
use super::renamed_entry::count_sessions;
use crate::coordinator::{Deadline, DenialReason};

/// How long after the timestamp of its delete a `RENAME` may still be listed only under the previous name.
const RENAME_IN_FLIGHT_MS: u64 = 1_000;

/// A logout of all of a principal's sessions that is already in effect.
#[derive(Clone, Copy)]
pub(in crate::coordinator) struct WrittenLogout<'a> {
    pub(in crate::coordinator) name: PrincipalName<'a>,
    pub(in crate::coordinator) reason: &'a str,
    pub(in crate::coordinator) started_ms: u64,
    /// The principal's logouts before this one.
    pub(in crate::coordinator) earlier: &'a Principal,
}

impl WrittenLogout<'_> {
    /// Returns whether a listed Redis key may continue under another name, where this logout ends it. The entry of a key that
    /// was logged out is gone before the reply.
    fn may_race_rename(self, state: &EntryState) -> bool {
        let EntryState::Ended(DenialReason::Revoked(Some(delete))) = state else { return false };
        &*delete.reason == REDIS_DELETE_REASON
            && delete.stamp.wall_ms() + RENAME_IN_FLIGHT_MS >= self.started_ms
    }

    fn may_have_caused(self, state: &EntryState) -> bool {
        match state {
            // A concurrent read may have written the tombstone first.
            EntryState::Ended(DenialReason::Revoked(Some(it))) if it.stamp.wall_ms() < self.started_ms => {
                false
            }
            EntryState::Ended(denial) => {
                denial.to_failure(0).metadata_value(REVOKE_REASON_METADATA_KEY) == Some(self.reason)
            }
            // Another node may have already replaced the tombstone, for Spring's event listeners.
            EntryState::LoggedOutAt(at_ms) => *at_ms >= self.started_ms,
            state => matches!(state, EntryState::InFlight | EntryState::Unavailable),
        }
    }
}

impl Principals<'_> {
    /// Returns how many of the `entries` the logout has ended. Whatever fails or does not fit before the deadline is left
    /// to the background task.
    pub(in crate::coordinator) async fn end_logged_out_sessions(
        self,
        logout: WrittenLogout<'_>,
        entries: &[&SessionListEntry],
        deadline: Deadline,
    ) -> usize {
        let WrittenLogout { name, reason, .. } = logout;
        let clock = &*self.coordinator.env.clock;
        let fetch_deadline = deadline.fraction(4, clock);
        let write_deadline = deadline.fraction(2, clock);
        let mut finalized = Vec::new();
        let mut unaffected = BTreeSet::new();
        for entry in entries {
            if write_deadline.remaining(clock).is_zero() {
                break;
            }
            let checked = self.check_logged_out_entry(logout, entry, fetch_deadline.remaining(clock)).await;
            let Ok((state, was_live)) = checked else { continue };
            unaffected.extend((!was_live).then_some(entry.key));
            // The login precedes the logout, so the session has ended even if its record cannot show that.
            let needs_marker = !state.is_gone() && state.record().is_none();
            if state.is_gone()
                || needs_marker
                    && self
                        .coordinator
                        .endings()
                        .end_session_by_key(name, entry.key, None, reason, deadline)
                        .await
                        .is_ok()
            {
                finalized.push(*entry);
            }
        }
        self.remove_entries(self.list_of(name), finalized, deadline).await;
        count_sessions(&Vec::from_iter(entries.iter().copied().filter(|it| !unaffected.contains(&it.key))))
    }

    /// Like [`Self::check_entry`], and also returns whether the session was live until the logout.
    async fn check_logged_out_entry(
        self,
        logout: WrittenLogout<'_>,
        entry: &SessionListEntry,
        wait: Duration,
    ) -> Result<(EntryState, bool), Failure> {
        let Ok(record) = self.coordinator.fetch_session_state(entry.key, wait).await else {
            return Ok((EntryState::Unavailable, true));
        };
        let state = self.check_fetched_entry(Some(logout.name.principal), entry, record.clone()).await?;
        // Until the upgrade is finalized, nothing links the two entries of a renamed key.
        if logout.may_race_rename(&state) && self.engine.is_upgrade_finalized() {
            return Ok((state, true));
        }
        let mut was_live = logout.may_have_caused(&state);
        if let (true, EntryState::Ended(_), Some(record)) = (was_live, &state, &record) {
            was_live = !self.has_earlier_logout(logout, entry.key, record).await.unwrap_or(false);
        }
        Ok((state, was_live))
    }

    /// Returns whether another logout had already ended a session. If its node does not store the session, the record and
    /// the list entry remain until a replica has followed that logout.
    async fn has_earlier_logout(
        self,
        WrittenLogout { started_ms, earlier, .. }: WrittenLogout<'_>,
        key: Key,
        record: &Bytes,
    ) -> Result<bool, Failure> {
        let mut view = SessionView::open(record, &self.coordinator.decode_limits)?;
        if let Some(login) = view.take_auth_state()? {
            let seen = earlier.logouts_before_login(
                &login.seen_global_logouts,
                record,
                &self.coordinator.decode_limits,
            )?;
            return Ok(earlier.end_cause_from_logouts_seen_at_login(&key, &seen, 0, started_ms).is_some());
        }
        // A replica has just written the tombstone, which has no login. This logout writes no marker for a tombstone.
        let records = &self.coordinator.principals_and_policies;
        let marker = self.coordinator.run_request_with_default_deadline(|progress| {
            records.try_get_end_marker_reason(key, view.created(), started_ms, &progress.loaded_records)
        });
        Ok(marker.await?.is_some())
    }
}
