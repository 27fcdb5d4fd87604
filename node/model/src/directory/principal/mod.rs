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

use super::entry::Entry;
use super::entry::EntryHead;
use crate::command::{Changes, SetChange};
use crate::session::codec::excerpt;
use crate::session::epoch::{ENDED, LOGOUTS, covers};
use crate::session::{
    AuthBlock, Body, DecodeError, DecodeLimits, Dot, Key, Members, Session, Value, ValueKind, VersionVector,
};

/// The name of the set of global logout exemptions. Each member is a session key followed by a logout ID.
const KEPT: &str = "kept";
/// The reason recorded for a session that was ended to enforce the session limit.
const BY_SESSIONS_MAX: &[u8] = b"sessions_max";
/// The name of the set that stores the session list. Each member is an encoded `SessionListEntry`.
const SESSIONS: &str = "sessions";
/// The name of the attribute that stores the principal's name.
///
/// Every write that ends sessions sets it, because the change feed reports the name and cannot recover it
/// from the hashed record key.
const NAME: &str = "principal";

/// A principal's global logouts and session list, decoded from its records.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Principal {
    /// The dots of each global logout, by logout ID.
    logouts: BTreeMap<Bytes, VersionVector>,
    /// The sessions that are exempt from a global logout, as pairs of session key and logout ID.
    kept: BTreeSet<(Key, Bytes)>,
    /// The sessions that were ended individually, each with the reason.
    ended: BTreeMap<Key, Arc<str>>,
    sessions: BTreeMap<Key, Entry>,
}

/// The way in which a session was ended through its principal's record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Ended {
    /// A global logout of the principal ended the session.
    Everywhere,
    /// The session was ended individually.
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
    pub fn of<'a>(records: impl IntoIterator<Item = &'a Session>) -> Self {
        let mut principal = Self::default();
        for body in records.into_iter().filter_map(Session::body) {
            principal.add(body);
        }
        principal
    }

    /// Decodes a principal from one record. Session list entries that `is_wanted` rejects are skipped without
    /// being decoded.
    pub fn read(record: &Bytes, is_wanted: impl Fn(EntryHead) -> bool) -> Result<Self, DecodeError> {
        let is_wanted =
            |set: &str, member: &[u8]| set != SESSIONS || EntryHead::decode(member).is_some_and(&is_wanted);
        let sets = excerpt::sets_where(record, &DecodeLimits::default(), is_wanted)?;
        let mut principal = Self::default();
        principal.add(&Body { sets, ..Body::default() });
        Ok(principal)
    }

    /// Merges the data from several records of the same principal.
    #[must_use]
    pub fn joined<'a>(parts: impl IntoIterator<Item = &'a Self>) -> Self {
        let mut whole = Self::default();
        for part in parts {
            for (logout, dots) in &part.logouts {
                whole.logouts.entry(logout.clone()).or_default().merge(dots.clone());
            }
            whole.kept.extend(part.kept.iter().cloned());
            part.ended.iter().for_each(|(key, reason)| whole.add_ended(*key, reason.clone()));
            part.sessions.values().for_each(|entry| whole.add_entry(entry.clone()));
        }
        whole
    }

    fn add_ended(&mut self, key: Key, reason: Arc<str>) {
        let held = self.ended.entry(key).or_insert_with(|| reason.clone());
        // If a session was ended twice, keep the lowest reason, so that all replicas report the same one.
        *held = held.clone().min(reason);
    }

    fn add_entry(&mut self, entry: Entry) {
        let held = self.sessions.entry(entry.key).or_insert_with(|| entry.clone());
        // Entries are ordered by login time first, so this keeps the session's latest login.
        *held = held.clone().max(entry);
    }

    fn add(&mut self, body: &Body) {
        for (logout, presence) in set(body, LOGOUTS).into_iter().flatten() {
            self.logouts.entry(logout.clone()).or_default().merge(presence.clocks().0);
        }
        self.kept.extend(kept(body).map(|(key, logout)| (key, Bytes::copy_from_slice(logout))));
        ended_by_name(body).into_iter().for_each(|(key, reason)| self.add_ended(key, reason));
        let present = set(body, SESSIONS).into_iter().flatten().filter(|(_, presence)| presence.is_present());
        present.filter_map(|(member, _)| Entry::decode(member)).for_each(|entry| self.add_entry(entry));
    }

    /// Returns the principal's revocation vector, which covers all known global logouts. A new login stores a
    /// copy of it.
    #[must_use]
    pub fn epoch(&self) -> VersionVector {
        let mut epoch = VersionVector::new();
        for logout in self.logouts.values() {
            epoch.merge(logout.clone());
        }
        epoch
    }

    /// Returns how the principal ended a session, or `None` if it has not ended the session.
    ///
    /// If `sessions_max` is above 0, only that many of the newest logins are valid.
    #[must_use]
    pub fn ended(&self, key: &Key, auth: &AuthBlock, sessions_max: usize, now_ms: u64) -> Option<Ended> {
        self.ended_since(key, &auth.epoch_seen, sessions_max, now_ms)
    }

    /// Like [`Self::end_cause`], but takes only the revocation vector that was stored with the session's
    /// login.
    pub fn ended_since(
        &self,
        key: &Key,
        epoch_seen: &VersionVector,
        sessions_max: usize,
        now_ms: u64,
    ) -> Option<Ended> {
        if let Some(reason) = self.ended.get(key) {
            return Some(Ended::ByName { reason: reason.clone() });
        }
        // A session survives a global logout only if its login had already seen that logout, or if it is
        // exempt. A concurrent login therefore loses.
        let is_survived = |(logout, dots): (&Bytes, &VersionVector)| {
            covers(epoch_seen, dots) || self.kept.contains(&(*key, logout.clone()))
        };
        if !self.logouts.iter().all(is_survived) {
            return Some(Ended::Everywhere);
        }
        let sessions_max =
            sessions_max + usize::from(crate::injected_bug!(SessionsMaxSparesOne) && sessions_max > 0);
        // An unlisted session cannot be ranked against the other logins, so the limit does not end it.
        let is_beyond = sessions_max > 0
            && self.sessions.contains_key(key)
            && self.newest_first(now_ms).take(sessions_max).all(|entry| entry.key != *key);
        is_beyond.then_some(Ended::BySessionsMax)
    }

    /// Returns the listed sessions, newest login first. Omits those that were ended individually or are past
    /// their absolute deadline.
    pub fn newest_first(&self, now_ms: u64) -> impl Iterator<Item = &Entry> {
        let live = |entry: &&Entry| entry.deadline_ms > now_ms && !self.ended.contains_key(&entry.key);
        let mut entries: Vec<&Entry> = self.sessions.values().filter(live).collect();
        entries.sort_by(|a, b| b.cmp(a));
        entries.into_iter()
    }

    /// Returns the login time to use for a new session list entry, in milliseconds since the Unix epoch.
    ///
    /// The time may be slightly ahead of `now_ms`, to keep logins in order. Entries with equal times sort by
    /// their random keys, so the session limit could otherwise evict the newer of two logins in the same
    /// millisecond.
    #[must_use]
    pub fn next_login_ms(&self, now_ms: u64) -> u64 {
        /// How far a burst of logins may push login times ahead of the clock, in milliseconds.
        const LEAD_MS_MAX: u64 = 50;

        let times = self.sessions.values().map(|entry| entry.login_ms);
        times
            .filter(|at_ms| (now_ms..now_ms + LEAD_MS_MAX).contains(at_ms))
            .max()
            .map_or(now_ms, |at_ms| at_ms + 1)
    }

    /// Returns whether [`Self::sessions_newest_first`] includes the session.
    #[must_use]
    pub fn lists(&self, key: &Key, now_ms: u64) -> bool {
        self.newest_first(now_ms).any(|entry| entry.key == *key)
    }

    /// Returns the changes that add a login to the session list and enforce the session limit.
    ///
    /// Sessions over the limit are ended permanently, so they cannot become valid again when a newer session
    /// ends. The caller passes sessions that appear to have ended already in `inactive`. These are ended
    /// first, so that fewer live sessions are evicted.
    #[must_use]
    pub fn login(&self, entry: &Entry, sessions_max: usize, over: &[Key], now_ms: u64) -> Changes {
        // Remove expired entries, and the session's own earlier entry if this login is a step-up.
        let past = self.sessions.values().filter(|held| held.key == entry.key || held.deadline_ms <= now_ms);
        let is_other = |held: &&Entry| held.key != entry.key && !over.contains(&held.key);
        let mut ended = beyond(self.newest_first(now_ms).filter(is_other), sessions_max, 1);
        ended.extend(over.iter().map(|key| member_of(key, BY_SESSIONS_MAX)));
        // The new entry must not also be removed, which would happen if an identical entry were already
        // listed.
        changed([
            (SESSIONS, vec![entry.encode()], past.filter(|held| *held != entry).map(Entry::encode).collect()),
            (ENDED, ended, Vec::new()),
        ])
    }

    /// Returns the changes that copy a session's entry into a later period's record, or `None` if the session
    /// is not listed.
    pub fn list_again(&self, key: &Key) -> Option<Changes> {
        Some(changed([(SESSIONS, vec![self.sessions.get(key)?.encode()], Vec::new())]))
    }

    /// Returns the changes that remove an ended session from the list, or `None` if the session is not
    /// listed.
    ///
    /// The changes also permanently end any sessions over the limit, so that the freed slot does not make one
    /// of them valid again.
    #[must_use]
    pub fn forget(&self, key: &Key, sessions_max: usize, now_ms: u64) -> Option<Changes> {
        let entry = self.sessions.get(key)?;
        Some(changed([
            (SESSIONS, Vec::new(), vec![entry.encode()]),
            (ENDED, beyond(self.newest_first(now_ms), sessions_max, 0), Vec::new()),
        ]))
    }

    /// Returns the changes that end one session.
    ///
    /// The changes also permanently end any sessions over the limit, so that the freed slot does not make one
    /// of them valid again.
    #[must_use]
    pub fn end(&self, key: &Key, reason: &str, sessions_max: usize, now_ms: u64) -> Changes {
        let mut ended = beyond(self.newest_first(now_ms), sessions_max, 0);
        // If the session is itself over the limit, record only the caller's reason for it.
        ended.retain(|member| !member.starts_with(&key.0));
        ended.push(member_of(key, reason.as_bytes()));
        changed([(ENDED, ended, Vec::new())])
    }

    /// Returns the changes that permanently end all sessions over the limit.
    ///
    /// Apply them when a client learns that such a session has ended. Otherwise, the session would become
    /// valid again if the limit were raised or a newer session ended.
    #[must_use]
    pub fn settle(&self, sessions_max: usize, now_ms: u64) -> Changes {
        changed([(ENDED, beyond(self.newest_first(now_ms), sessions_max, 0), Vec::new())])
    }

    /// Returns the changes for a global logout, which ends all sessions except `kept`, including sessions
    /// that this node has not received yet.
    ///
    /// `logout` is a random ID that must never be reused. The changes also remove the ended sessions from the
    /// list, so that they no longer count toward the session limit.
    #[must_use]
    pub fn log_out_everywhere(&self, logout: [u8; 16], kept: Option<&Key>) -> Changes {
        let logout = Bytes::copy_from_slice(&logout);
        let ended = self.sessions.values().filter(|entry| Some(&entry.key) != kept);
        let ended = ended.map(Entry::encode).collect();
        // The exemption includes the logout ID, so it does not protect the session from any other logout.
        let mut kept: Vec<Bytes> = kept.map(|key| member_of(key, &logout)).into_iter().collect();
        if crate::injected_bug!(LogoutEverywhereEndsOne) {
            kept.extend(self.sessions.keys().skip(1).map(|key| member_of(key, &logout)));
        }
        changed([
            (LOGOUTS, vec![logout], Vec::new()),
            (KEPT, kept, Vec::new()),
            (SESSIONS, Vec::new(), ended),
        ])
    }

    /// Adds the principal's name to `changes` if they end any session, so that the change feed can report the
    /// name.
    #[must_use]
    pub fn named(mut changes: Changes, principal: &str) -> Changes {
        let is_end = |change: &SetChange| [LOGOUTS, ENDED].contains(&&*change.name);
        if changes.change_sets.iter().any(is_end) {
            let bytes = Bytes::copy_from_slice(principal.as_bytes());
            changes.set_attributes = vec![(NAME.into(), Value { kind: ValueKind::Text, bytes })];
        }
        changes
    }
}

/// Returns the IDs of the global logouts in a principal's record.
pub(super) fn logouts(body: &Body) -> impl Iterator<Item = &Bytes> {
    set(body, LOGOUTS).into_iter().flatten().map(|(logout, _)| logout)
}

/// Returns the global logout exemptions in a principal's record, as pairs of session key and logout ID.
fn kept(body: &Body) -> impl Iterator<Item = (Key, &[u8])> {
    set(body, KEPT).into_iter().flatten().filter_map(|(member, _)| key_of(member))
}

/// Returns the session that is exempt from the given global logout, if any.
pub(super) fn kept_by(body: &Body, logout: &Bytes) -> Option<Key> {
    kept(body).find(|(_, of)| of == logout).map(|(key, _)| key)
}

/// Returns the sessions that were ended individually, each with the reason.
pub(super) fn ended_by_name(body: &Body) -> Vec<(Key, Arc<str>)> {
    let ended = set(body, ENDED).into_iter().flatten().filter_map(|(member, _)| key_of(member));
    ended.map(|(key, reason)| (key, String::from_utf8_lossy(reason).into())).collect()
}

/// Returns the principal name that the write `dot` stored, and the time of that write in milliseconds since
/// the Unix epoch.
pub(super) fn name_in(body: &Body, dot: Dot) -> Option<(Arc<str>, u64)> {
    let write = body.attributes.get(NAME)?.writes().iter().find(|write| write.dot == dot)?;
    let name = write.value.as_ref().map(|value| String::from_utf8_lossy(&value.bytes).into());
    Some((name?, write.hlc >> 16))
}

fn set<'a>(body: &'a Body, name: &str) -> Option<&'a Members> {
    body.sets.get(name)
}

fn member_of(key: &Key, rest: &[u8]) -> Bytes {
    [&key.0[..], rest].concat().into()
}

fn key_of(member: &[u8]) -> Option<(Key, &[u8])> {
    let (key, reason) = member.split_first_chunk::<16>()?;
    Some((Key(*key), reason))
}

/// Returns the `ENDED_SET` members that end all sessions over the limit. `reserved_slots` is the number of
/// slots to keep free for new logins.
fn beyond<'a>(
    newest_first: impl Iterator<Item = &'a Entry>,
    sessions_max: usize,
    taken: usize,
) -> Vec<Bytes> {
    let victims = newest_first.skip(sessions_max.saturating_sub(taken)).filter(|_| sessions_max > 0);
    victims.map(|victim| member_of(&victim.key, BY_SESSIONS_MAX)).collect()
}

/// Builds `Changes` from tuples of set name, members to add and members to remove. Omits sets that do not
/// change.
fn changed<const N: usize>(changes: [(&str, Vec<Bytes>, Vec<Bytes>); N]) -> Changes {
    let some = changes.into_iter().filter(|(_, add, remove)| !add.is_empty() || !remove.is_empty());
    let change_sets = some.map(|(name, add, remove)| SetChange { name: name.into(), add, remove });
    Changes { change_sets: change_sets.collect(), ..Changes::default() }
}

#[cfg(test)]
mod tests;
