//! A principal's global logouts and session list.
//!
//! All of this data is stored in grow-only or observed-remove sets, so it merges like a session. The session
//! list is not authoritative: a session's validity follows from its own login and from the principal's
//! logouts.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use crdts::CvRDT;

use super::entry::{SessionListEntry, SessionListEntryHeader};
use super::erasure_marker::{ERASURE_REASON, is_erasure};
use crate::command::{Changes, SetMemberChanges};
use crate::session::codec::excerpt;
use crate::session::epoch::{GLOBAL_LOGOUTS_SET_NAME, REVOKED_SESSIONS_SET_NAME, includes_all_writes};
use crate::session::{
    AuthState, DecodeError, DecodeLimits, Dot, Key, LiveSessionBody, Members, Session, Value, ValueKind,
    VersionVector,
};

#[doc(hidden)]
pub use crate::compat::directory_principal::*;

/// The name of the set that lists the sessions that stay valid when their user logs out everywhere else. Each
/// member is a session key followed by the logout's ID.
const LOGOUT_EXEMPTIONS_SET_NAME: &str = "kept";
/// The reason recorded for a session that was ended to enforce the session limit.
const SESSION_LIMIT_REASON: &[u8] = b"sessions_max";
/// The name of the set in which a user's record lists that user's sessions. Each member is an encoded
/// `SessionListEntry`.
pub(super) const USER_SESSIONS_SET_NAME: &str = "sessions";
/// The name of the attribute that stores the principal's name.
///
/// Every write that ends sessions sets it, except for an erasure, because the change feed reports the name
/// and cannot recover it from the hashed record key.
pub(super) const PRINCIPAL_NAME_ATTRIBUTE: &str = "principal";

/// The stored state of one principal (a user or machine): the list of its sessions, and its global logouts.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Principal {
    /// The user's global logouts, keyed by each logout's random ID. The value is a version vector that
    /// identifies the writes that stored the logout.
    global_logouts_by_id: BTreeMap<Bytes, VersionVector>,
    /// Covers all global logouts, including those that a later one has replaced.
    all_global_logouts: VersionVector,
    /// The sessions that are exempt from a global logout, as pairs of session key and logout ID.
    logout_exemptions: BTreeSet<(Key, Bytes)>,
    /// The sessions that were ended individually, each with the reason.
    session_end_reasons: BTreeMap<Key, Arc<str>>,
    sessions_by_key: BTreeMap<Key, SessionListEntry>,
}

/// Why a principal's record marks one of its sessions as ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SessionEndCause {
    /// A global logout of the principal ended the session.
    Everywhere,
    /// A request ended this specific session, as opposed to all sessions of the principal.
    ByName {
        /// The reason that was recorded for ending the session.
        reason: Arc<str>,
    },
    /// Newer logins pushed the session over the principal's session limit.
    BySessionsMax,
}

impl Principal {
    /// Builds a principal by merging its decoded records.
    #[must_use]
    pub fn from_records<'a>(records: impl IntoIterator<Item = &'a Session>) -> Self {
        let mut principal = Self::default();
        for body in records.into_iter().filter_map(Session::body) {
            principal.merge_logouts_and_session_list(body);
        }
        principal
    }

    /// Decodes a principal from one record. Session list entries that `is_wanted` rejects are skipped without
    /// being decoded.
    pub fn decode_filtered(
        record: &Bytes,
        is_wanted: impl Fn(SessionListEntryHeader) -> bool,
    ) -> Result<Self, DecodeError> {
        let is_wanted = |set: &str, member: &[u8]| {
            set != USER_SESSIONS_SET_NAME || SessionListEntryHeader::decode(member).is_some_and(&is_wanted)
        };
        let sets = excerpt::decode_filtered_sets(record, &DecodeLimits::default(), is_wanted)?;
        let mut principal = Self::default();
        principal.merge_logouts_and_session_list(&LiveSessionBody { sets, ..LiveSessionBody::default() });
        Ok(principal)
    }

    /// Merges the data from several records of the same principal.
    #[must_use]
    pub fn merge_all<'a>(parts: impl IntoIterator<Item = &'a Self>) -> Self {
        let mut combined = Self::default();
        for part in parts {
            combined.all_global_logouts.merge(part.all_global_logouts.clone());
            for (logout, dots) in &part.global_logouts_by_id {
                combined.global_logouts_by_id.entry(logout.clone()).or_default().merge(dots.clone());
            }
            combined.logout_exemptions.extend(part.logout_exemptions.iter().cloned());
            part.session_end_reasons
                .iter()
                .for_each(|(key, reason)| combined.add_session_end_reason(*key, reason.clone()));
            part.sessions_by_key.values().for_each(|entry| combined.add_session_list_entry(entry.clone()));
        }
        combined
    }

    fn add_session_end_reason(&mut self, key: Key, reason: Arc<str>) {
        let existing = self.session_end_reasons.entry(key).or_insert_with(|| reason.clone());
        // If a session was ended twice, keep the lowest reason, so that all replicas report the same one.
        *existing = existing.clone().min(reason);
    }

    fn add_session_list_entry(&mut self, entry: SessionListEntry) {
        let existing = self.sessions_by_key.entry(entry.key).or_insert_with(|| entry.clone());
        // Entries are ordered by login time first, so this keeps the session's latest login.
        *existing = existing.clone().max(entry);
    }

    fn merge_logouts_and_session_list(&mut self, body: &LiveSessionBody) {
        let logouts = find_set_members_by_name(body, GLOBAL_LOGOUTS_SET_NAME);
        // Another replica may still have a logout that was pruned here, so a new login must cover it.
        self.all_global_logouts.merge(logouts.and(body.floor()).unwrap_or_default());
        for (logout, presence) in logouts.into_iter().flatten() {
            let (dots, active) = presence.all_and_unremoved_add_vectors();
            self.all_global_logouts.merge(dots);
            if !active.is_empty() {
                self.global_logouts_by_id.entry(logout.clone()).or_default().merge(active);
            }
        }
        self.logout_exemptions.extend(
            sessions_exempt_from_logouts(body).map(|(key, logout)| (key, Bytes::copy_from_slice(logout))),
        );
        individually_ended_sessions(body)
            .into_iter()
            .for_each(|(key, reason)| self.add_session_end_reason(key, reason));
        let present = find_set_members_by_name(body, USER_SESSIONS_SET_NAME)
            .into_iter()
            .flatten()
            .filter(|(_, presence)| presence.is_present());
        present
            .filter_map(|(member, _)| SessionListEntry::decode(member))
            .for_each(|entry| self.add_session_list_entry(entry));
    }

    /// Returns the version vector that covers all known global logouts of the principal. A new login stores a
    /// copy, which shows that the login came after those logouts.
    #[must_use]
    pub fn global_logout_version_vector(&self) -> VersionVector {
        self.all_global_logouts.clone()
    }

    /// Returns why the session `key` was ended: by a global logout, an individual logout or the session
    /// limit. Returns `None` if none of these applies.
    ///
    /// If `sessions_max` is above 0, only that many of the newest logins are valid.
    #[must_use]
    pub fn session_end_cause(
        &self,
        key: &Key,
        auth: &AuthState,
        sessions_max: usize,
        now_ms: u64,
    ) -> Option<SessionEndCause> {
        self.end_cause_from_logouts_seen_at_login(key, &auth.epoch_seen, sessions_max, now_ms)
    }

    /// Returns why the session `key` was revoked, or `None` if it was not.
    ///
    /// Unlike [`Self::session_end_cause`], this takes only `seen_logouts`: the user's "log out everywhere"
    /// requests that were already known at the session's login, and so do not affect it.
    pub fn end_cause_from_logouts_seen_at_login(
        &self,
        key: &Key,
        seen_logouts: &VersionVector,
        sessions_max: usize,
        now_ms: u64,
    ) -> Option<SessionEndCause> {
        if let Some(reason) = self.session_end_reasons.get(key) {
            return Some(SessionEndCause::ByName { reason: reason.clone() });
        }
        if !includes_all_writes(seen_logouts, &self.all_global_logouts)
            && self.logouts_that_end(key, seen_logouts).next().is_some()
        {
            return Some(if self.has_erased(key, seen_logouts) {
                SessionEndCause::ByName { reason: ERASURE_REASON.into() }
            } else {
                SessionEndCause::Everywhere
            });
        }
        // An unlisted session cannot be ranked against the other logins, so the limit does not end it.
        let is_over_limit = sessions_max > 0
            && self.sessions_by_key.contains_key(key)
            && self.sessions_newest_first(now_ms).take(sessions_max).all(|entry| entry.key != *key);
        is_over_limit.then_some(SessionEndCause::BySessionsMax)
    }

    /// Unstable. Returns whether an erasure covers a login that had seen `seen_logouts`.
    #[doc(hidden)]
    #[must_use]
    pub fn has_erased(&self, key: &Key, seen_logouts: &VersionVector) -> bool {
        self.logouts_that_end(key, seen_logouts).any(is_erasure)
    }

    /// A session survives a global logout only if its login had already seen that logout, or if it is exempt. A
    /// concurrent login therefore loses.
    fn logouts_that_end(&self, key: &Key, seen_logouts: &VersionVector) -> impl Iterator<Item = &Bytes> {
        self.global_logouts_by_id
            .iter()
            .filter(move |(_, dots)| !includes_all_writes(seen_logouts, dots))
            .map(|(logout, _)| logout)
            .filter(move |logout| !self.logout_exemptions.contains(&(*key, Bytes::clone(logout))))
    }

    /// Returns the listed sessions, newest login first. Omits those that were ended individually or are past
    /// their absolute deadline.
    pub fn sessions_newest_first(&self, now_ms: u64) -> impl Iterator<Item = &SessionListEntry> {
        let live = |entry: &&SessionListEntry| {
            entry.deadline_ms > now_ms && !self.session_end_reasons.contains_key(&entry.key)
        };
        let mut entries: Vec<&SessionListEntry> = self.sessions_by_key.values().filter(live).collect();
        entries.sort_by(|a, b| b.cmp(a));
        entries.into_iter()
    }

    /// Returns the login time to use for a new session list entry, in milliseconds since the Unix epoch.
    ///
    /// The time may be slightly ahead of `now_ms`, to keep logins in order. Entries with equal times sort by
    /// their random keys, so the session limit could otherwise evict the newer of two logins in the same
    /// millisecond.
    #[must_use]
    pub fn timestamp_for_new_login_ms(&self, now_ms: u64) -> u64 {
        /// How far a recorded login time may be ahead of the clock, in milliseconds. Logins in the same
        /// millisecond get increasing times to keep them in order, so a burst of logins runs ahead of the
        /// clock.
        const LOGIN_TIME_AHEAD_OF_CLOCK_MS_MAX: u64 = 50;

        let times = self.sessions_by_key.values().map(|entry| entry.login_ms);
        times
            .filter(|at_ms| (now_ms..now_ms + LOGIN_TIME_AHEAD_OF_CLOCK_MS_MAX).contains(at_ms))
            .max()
            .map_or(now_ms, |at_ms| at_ms + 1)
    }

    /// Returns whether the session `key` is in this user's session list. A session does not count if it is
    /// past its absolute deadline, or was ended by a logout of that session alone.
    #[must_use]
    pub fn has_session_in_list(&self, key: &Key, now_ms: u64) -> bool {
        self.sessions_newest_first(now_ms).any(|entry| entry.key == *key)
    }

    /// Returns the changes that add a login to the user's list of sessions, and evict any sessions beyond
    /// `sessions_max`. An evicted session stays invalid even if the user later drops below the limit.
    ///
    /// The sessions in `inactive`, which the caller believes have already ended, are evicted first.
    #[must_use]
    pub fn record_login(
        &self,
        entry: &SessionListEntry,
        sessions_max: usize,
        inactive: &[Key],
        now_ms: u64,
    ) -> Changes {
        // Remove expired entries, and the session's own earlier entry if this login is a step-up.
        let obsolete = self
            .sessions_by_key
            .values()
            .filter(|listed| listed.key == entry.key || listed.deadline_ms <= now_ms);
        let is_other =
            |listed: &&SessionListEntry| listed.key != entry.key && !inactive.contains(&listed.key);
        let mut ended =
            encode_evicted_sessions(self.sessions_newest_first(now_ms).filter(is_other), sessions_max, 1);
        ended.extend(inactive.iter().map(|key| encode_key_with_suffix(key, SESSION_LIMIT_REASON)));
        // The new entry must not also be removed, which would happen if an identical entry were already
        // listed.
        build_set_changes([
            (
                USER_SESSIONS_SET_NAME,
                vec![entry.encode()],
                obsolete.filter(|listed| *listed != entry).map(SessionListEntry::encode).collect(),
            ),
            (REVOKED_SESSIONS_SET_NAME, ended, Vec::new()),
        ])
    }

    /// Returns the changes that keep a long-lived session in its user's session list, or `None` if the
    /// session is not listed.
    ///
    /// The list is stored in one record per 100-day period, and old records expire. The changes copy the
    /// session's entry into the current record.
    pub fn renew_session_list_entry(&self, key: &Key) -> Option<Changes> {
        Some(build_set_changes([(
            USER_SESSIONS_SET_NAME,
            vec![self.sessions_by_key.get(key)?.encode()],
            Vec::new(),
        )]))
    }

    /// Returns the changes that remove an ended session from the principal's session list, or `None` if the
    /// session is not listed.
    ///
    /// If the principal has more than `sessions_max` sessions, the changes also end the excess ones
    /// permanently. Otherwise, the freed slot could make one of them valid again.
    #[must_use]
    pub fn remove_session_list_entry(&self, key: &Key, sessions_max: usize, now_ms: u64) -> Option<Changes> {
        let entry = self.sessions_by_key.get(key)?;
        Some(build_set_changes([
            (USER_SESSIONS_SET_NAME, Vec::new(), vec![entry.encode()]),
            (
                REVOKED_SESSIONS_SET_NAME,
                encode_evicted_sessions(self.sessions_newest_first(now_ms), sessions_max, 0),
                Vec::new(),
            ),
        ]))
    }

    /// Returns the changes that end one of the user's sessions.
    ///
    /// If the user has more than `sessions_max` sessions, the excess ones are permanently ended too.
    /// Otherwise, one of them would become valid again when the count drops.
    #[must_use]
    pub fn end_session(&self, key: &Key, reason: &str, sessions_max: usize, now_ms: u64) -> Changes {
        let mut ended = encode_evicted_sessions(self.sessions_newest_first(now_ms), sessions_max, 0);
        // If the session is itself over the limit, record only the caller's reason for it.
        ended.retain(|member| !member.starts_with(&key.0));
        ended.push(encode_key_with_suffix(key, reason.as_bytes()));
        build_set_changes([(REVOKED_SESSIONS_SET_NAME, ended, Vec::new())])
    }

    /// Returns the changes that permanently end the oldest sessions beyond `sessions_max`.
    ///
    /// Apply the changes when a client is told that such a session has ended. Otherwise, the session would
    /// become valid again if the limit were raised or a newer session ended.
    #[must_use]
    pub fn evict_excess_sessions(&self, sessions_max: usize, now_ms: u64) -> Changes {
        build_set_changes([(
            REVOKED_SESSIONS_SET_NAME,
            encode_evicted_sessions(self.sessions_newest_first(now_ms), sessions_max, 0),
            Vec::new(),
        )])
    }

    /// Returns the changes that log this user out of every session except `exempt_session`. The logout also
    /// ends sessions that this node has not received yet.
    ///
    /// The changes remove the ended sessions from the user's session list, so that they no longer count
    /// toward the session limit. `logout_id` must be random, and must never be reused.
    #[must_use]
    pub fn log_out_everywhere(&self, logout_id: [u8; 16], exempt_session: Option<&Key>) -> Changes {
        let logout_id = Bytes::copy_from_slice(&logout_id);
        let ended = self.sessions_by_key.values().filter(|entry| Some(&entry.key) != exempt_session);
        let ended = ended.map(SessionListEntry::encode).collect();
        // The exemption includes the logout ID, so it does not protect the session from any other logout.
        let mut exempt_session: Vec<Bytes> =
            exempt_session.map(|key| encode_key_with_suffix(key, &logout_id)).into_iter().collect();
        if crate::injected_bug!(LogoutEverywhereEndsOne) {
            exempt_session.extend(
                self.sessions_by_key.keys().skip(1).map(|key| encode_key_with_suffix(key, &logout_id)),
            );
        }
        build_set_changes([
            (GLOBAL_LOGOUTS_SET_NAME, vec![logout_id], Vec::new()),
            (LOGOUT_EXEMPTIONS_SET_NAME, exempt_session, Vec::new()),
            (USER_SESSIONS_SET_NAME, Vec::new(), ended),
        ])
    }

    /// Stores the user's name along with `changes` if those changes revoke any session, so that the change
    /// feed can report whose sessions ended.
    #[must_use]
    pub fn with_principal_name(mut changes: Changes, principal: &str) -> Changes {
        let ends_sessions = |change: &SetMemberChanges| {
            [GLOBAL_LOGOUTS_SET_NAME, REVOKED_SESSIONS_SET_NAME].contains(&&*change.name)
        };
        if changes.change_sets.iter().any(ends_sessions) {
            let bytes = Bytes::copy_from_slice(principal.as_bytes());
            changes.set_attributes =
                vec![(PRINCIPAL_NAME_ATTRIBUTE.into(), Value { kind: ValueKind::Text, bytes })];
        }
        changes
    }
}

/// Returns the IDs of a user's "log out everywhere" operations. `body` is the content of the user's record.
pub(super) fn logout_ids(body: &LiveSessionBody) -> impl Iterator<Item = &Bytes> {
    find_set_members_by_name(body, GLOBAL_LOGOUTS_SET_NAME)
        .into_iter()
        .flatten()
        .filter(|(_, it)| it.is_present())
        .map(|(logout, _)| logout)
}

/// Returns the sessions that were kept valid when their user was logged out everywhere else. Each item is the
/// session's key and the ID of the logout that spared it.
fn sessions_exempt_from_logouts(body: &LiveSessionBody) -> impl Iterator<Item = (Key, &[u8])> {
    find_set_members_by_name(body, LOGOUT_EXEMPTIONS_SET_NAME)
        .into_iter()
        .flatten()
        .filter_map(|(member, _)| decode_key_with_suffix(member))
}

/// Returns the session that stays logged in when `logout` ends all of the user's other sessions, if there is
/// one.
pub(super) fn session_exempt_from_logout(body: &LiveSessionBody, logout: &Bytes) -> Option<Key> {
    sessions_exempt_from_logouts(body).find(|(_, logout_id)| logout_id == logout).map(|(key, _)| key)
}

/// Returns the sessions that were ended individually, each with the reason.
pub(super) fn individually_ended_sessions(body: &LiveSessionBody) -> Vec<(Key, Arc<str>)> {
    let ended = find_set_members_by_name(body, REVOKED_SESSIONS_SET_NAME)
        .into_iter()
        .flatten()
        .filter_map(|(member, _)| decode_key_with_suffix(member));
    ended.map(|(key, reason)| (key, String::from_utf8_lossy(reason).into())).collect()
}

/// Finds the write with the ID `dot` in a user's record. Returns the user name that it stored, and its time
/// in milliseconds since the Unix epoch.
pub(super) fn principal_name_and_write_time_ms(body: &LiveSessionBody, dot: Dot) -> Option<(Arc<str>, u64)> {
    let write =
        body.attributes.get(PRINCIPAL_NAME_ATTRIBUTE)?.writes().iter().find(|write| write.dot == dot)?;
    let name = write.value.as_ref().map(|value| String::from_utf8_lossy(&value.bytes).into());
    Some((name?, write.hlc >> 16))
}

fn find_set_members_by_name<'a>(body: &'a LiveSessionBody, name: &str) -> Option<&'a Members> {
    body.sets.get(name)
}

/// Encodes a set member that consists of a session key followed by `suffix`.
fn encode_key_with_suffix(key: &Key, suffix: &[u8]) -> Bytes {
    [&key.0[..], suffix].concat().into()
}

fn decode_key_with_suffix(member: &[u8]) -> Option<(Key, &[u8])> {
    let (key, suffix) = member.split_first_chunk::<16>()?;
    Some((Key(*key), suffix))
}

/// Selects a user's oldest sessions for eviction, so that at most `sessions_max - reserved_slots` remain.
/// Returns them encoded for insertion into `REVOKED_SESSIONS_SET_NAME`.
///
/// `reserved_slots` leaves space for new logins. A `sessions_max` of 0 means no limit.
fn encode_evicted_sessions<'a>(
    newest_first: impl Iterator<Item = &'a SessionListEntry>,
    sessions_max: usize,
    reserved_slots: usize,
) -> Vec<Bytes> {
    let victims = newest_first.skip(sessions_max.saturating_sub(reserved_slots)).filter(|_| sessions_max > 0);
    victims.map(|victim| encode_key_with_suffix(&victim.key, SESSION_LIMIT_REASON)).collect()
}

/// Builds `Changes` from tuples of set name, members to add and members to remove. Omits sets that do not
/// change.
fn build_set_changes<const N: usize>(changes: [(&str, Vec<Bytes>, Vec<Bytes>); N]) -> Changes {
    let non_empty = changes.into_iter().filter(|(_, add, remove)| !add.is_empty() || !remove.is_empty());
    let change_sets =
        non_empty.map(|(name, add, remove)| SetMemberChanges { name: name.into(), add, remove });
    Changes { change_sets: change_sets.collect(), ..Changes::default() }
}

mod cutoff;
mod imported;
mod kept_id;
#[cfg(test)]
mod tests;
mod upkeep;
