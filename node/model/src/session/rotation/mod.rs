//! Session ID rotation: decides which ID is current, and which replaced IDs are still accepted.
//!
//! Rotations are stored in a [`Register`]. Exactly one of several concurrent rotations wins, and every
//! replica picks the same one.

use std::fmt;

use super::register::{Register, RegisterWrite};
use super::secret::SessionIdSecretHash;
use super::{Dot, Stamp};

#[doc(hidden)]
pub use crate::compat::session_rotation::*;

/// The maximum number of replaced IDs that a session remembers. Older IDs are treated as unknown.
pub const REPLACED_IDS_MAX: usize = 8;

/// The longest grace period during which a replaced ID is still accepted, in milliseconds.
pub const OLD_ID_GRACE_PERIOD_MS_MAX: u64 = 600_000;

/// Replaces the end of a grace period that has passed. No clock accepts the ID again, but it still differs from an ID that
/// was invalidated immediately.
const GRACE_PERIOD_EXPIRED_MS: u64 = 1;

/// One rotation of a session's ID.
#[derive(Clone, PartialEq, Eq)]
pub struct Rotation {
    /// The hash of the secret part of the new session ID.
    pub secret: SessionIdSecretHash,
    /// The timestamp of the most recent ID rotation without a grace period, such as a login. Only this
    /// rotation and the rotations that causally precede it count.
    ///
    /// Concurrent rotations are compared by this field first. A rotation that follows a login therefore wins
    /// over those that did not know about the login. Each login increases the value, even if a faulty clock
    /// gave an earlier login a higher timestamp.
    pub cut: Option<Stamp>,
    /// The time until which the new ID is still accepted if this rotation loses to a concurrent one, in
    /// milliseconds since the Unix epoch. It is 0 for a rotation without a grace period.
    pub grace_ends_ms: u64,
    /// The previous IDs, newest first. There are at most [`REPLACED_IDS_MAX`].
    pub replaced: Vec<ReplacedId>,
}

/// A session ID that a rotation has replaced.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct ReplacedId {
    /// The hash of the secret part of the replaced session ID.
    pub secret: SessionIdSecretHash,
    /// The end of the ID's grace period, in milliseconds since the Unix epoch. 0 means that the ID was
    /// invalidated without one.
    pub accepted_until_ms: u64,
}

/// The result of checking a presented ID against a session's rotations.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SessionIdStatus {
    /// The ID is the session's current ID.
    Current,
    /// The ID was replaced, but is accepted until its grace period ends.
    Alias,
    /// The ID was replaced, and is no longer accepted.
    Replaced,
    /// This replica does not know the ID. It never existed, is too old to be remembered, or comes from a
    /// rotation that has not arrived yet.
    Unknown,
}

impl RegisterWrite<Rotation> {
    /// Returns the sort key that picks the winner among concurrent rotations. The highest key wins.
    fn conflict_sort_key(&self) -> (Option<Stamp>, Stamp) {
        (self.last_login_stamp().filter(|_| !crate::injected_bug!(LaterRoutineBeatsLogin)), self.timestamp())
    }

    pub(super) fn last_login_stamp(&self) -> Option<Stamp> {
        self.value.as_ref().and_then(|rotation| rotation.cut)
    }

    /// Returns whether this rotation invalidated the old session ID immediately, as a login does.
    #[must_use]
    pub fn has_no_grace_period(&self) -> bool {
        self.value.as_ref().is_some_and(|rotation| rotation.grace_ends_ms == 0)
    }

    /// Returns whether this write only binds a login to an existing ID, and is therefore not a rotation for clients.
    pub(crate) fn is_binding(&self) -> bool {
        self.value
            .as_ref()
            .is_some_and(|it| it.replaced.first().is_some_and(|previous| previous.secret == it.secret))
    }
}

impl Register<Rotation> {
    /// Returns the write that set the session's current ID, or `None` if the ID was never rotated. If several
    /// rotations were concurrent, this is the one that wins the conflict.
    #[must_use]
    pub fn winning_rotation(&self) -> Option<&RegisterWrite<Rotation>> {
        match self.writes() {
            [only] => Some(only),
            writes => {
                writes.iter().max_by_key(|write| (!self.is_rotated_away(write), write.conflict_sort_key()))
            }
        }
    }

    /// Returns whether a concurrent write has replaced the ID of `write`, which must then not become current again.
    /// A binding or a retried rotation can issue such an ID.
    pub(super) fn is_rotated_away(&self, write: &RegisterWrite<Rotation>) -> bool {
        let Some(Rotation { secret, .. }) = &write.value else { return false };
        let mut rivals =
            self.writes().iter().filter_map(|it| it.value.as_ref()).filter(|it| it.secret != *secret);
        rivals.any(|rival| {
            *secret == SessionIdSecretHash::FOR_UNROTATED_ID
                || rival.replaced.iter().any(|it| it.secret == *secret)
        })
    }

    /// Returns whether only routine rotations lead to `write` from an ID that a concurrent write has invalidated
    /// immediately. Whoever held that ID must not keep the session by rotating it.
    pub(super) fn descends_from_invalidated_id(&self, write: &RegisterWrite<Rotation>) -> bool {
        let Some(rotation) = write.value.as_ref().filter(|_| !write.has_no_grace_period()) else {
            return false;
        };
        let had_grace =
            |secret| rotation.replaced.iter().any(|it| it.secret == secret && it.accepted_until_ms > 0);
        self.writes().iter().filter_map(|it| it.value.as_ref()).any(|rival| {
            // A binding lists its own ID, without replacing it.
            let mut replaced = rival.replaced.iter().filter(|it| it.secret != rival.secret);
            replaced.any(|it| it.accepted_until_ms == 0 && had_grace(it.secret))
        })
    }

    /// Returns whether concurrent writes follow different logins or rotations without a grace period.
    pub(crate) fn has_rival_cuts(&self) -> bool {
        self.writes().windows(2).any(|pair| pair[0].last_login_stamp() != pair[1].last_login_stamp())
    }

    /// Returns when the ID was last rotated, in milliseconds since the Unix epoch, or 0 if it never was.
    #[doc(hidden)]
    #[must_use]
    pub fn rotated_at_ms(&self) -> u64 {
        let winner = self
            .winning_rotation()
            .filter(|_| self.current_secret() != SessionIdSecretHash::FOR_UNROTATED_ID);
        winner.map_or(0, |rotation| rotation.timestamp().wall_ms())
    }

    /// Returns whether the session may have had IDs that it no longer remembers.
    #[doc(hidden)]
    #[must_use]
    pub fn may_have_forgotten_ids(&self) -> bool {
        self.writes()
            .iter()
            .filter_map(|it| it.value.as_ref())
            .any(|it| it.replaced.len() == REPLACED_IDS_MAX)
    }

    /// Returns the hash of the secret part of the session's current ID.
    #[must_use]
    pub fn current_secret(&self) -> SessionIdSecretHash {
        self.winning_rotation()
            .and_then(|write| write.value.as_ref())
            .map_or(SessionIdSecretHash::FOR_UNROTATED_ID, |it| it.secret)
    }

    /// Checks whether the session ID that a client presented is accepted at `now_ms`, in milliseconds since
    /// the Unix epoch.
    #[must_use]
    pub fn check_id(&self, presented: &SessionIdSecretHash, now_ms: u64) -> SessionIdStatus {
        if *presented == self.current_secret() {
            return SessionIdStatus::Current;
        }
        match self.old_session_id_accepted_until_ms(presented) {
            None => SessionIdStatus::Unknown,
            Some(until_ms) if now_ms < until_ms => SessionIdStatus::Alias,
            Some(_) if crate::injected_bug!(ReplacedIdIsAccepted) => SessionIdStatus::Alias,
            Some(_) => SessionIdStatus::Replaced,
        }
    }

    /// Records a rotation of the session ID, which supersedes all known rotations. Returns the updated CRDT
    /// register, which is also the change to replicate.
    #[must_use]
    pub fn rotate(
        &self,
        dot: Dot,
        stamp: Stamp,
        secret: SessionIdSecretHash,
        grace_ms: u64,
        now_ms: u64,
    ) -> Self {
        self.write(
            dot,
            stamp.hlc,
            Some(self.next_rotation(self.current_secret(), secret, stamp, grace_ms, now_ms)),
        )
    }

    /// Returns the write that binds a login to the current ID `id`. Like a rotation at login, it ends the grace
    /// periods of all other IDs.
    pub(crate) fn bind(&self, id: SessionIdSecretHash, dot: Dot, stamp: Stamp) -> Self {
        self.write(dot, self.binding_hlc(stamp), Some(self.next_rotation(id, id, stamp, 0, 0)))
    }

    /// Like [`Self::bind`], but for a login through `alias`, which keeps its grace period. Returns `None` unless the
    /// current ID was rotated directly from the alias, because it could otherwise gain another ID's login.
    pub(crate) fn bind_through_alias(
        &self,
        alias: SessionIdSecretHash,
        dot: Dot,
        stamp: Stamp,
    ) -> Option<Self> {
        let current = self.winning_rotation()?.value.as_ref()?;
        let parent =
            current.replaced.iter().find(|it| it.secret != current.secret).filter(|it| it.secret == alias)?;
        let mut binding = self.next_rotation(current.secret, current.secret, stamp, 0, 0);
        binding.replaced.retain(|it| it.secret != alias);
        binding.replaced.insert(1, *parent);
        binding.replaced.truncate(REPLACED_IDS_MAX);
        Some(self.write(dot, self.binding_hlc(stamp), Some(binding)))
    }

    /// A binding keeps the time of the last rotation, which clients use to schedule the next one.
    fn binding_hlc(&self, stamp: Stamp) -> u64 {
        self.winning_rotation().map_or(stamp.hlc, |winner| winner.hlc)
    }

    /// Builds the rotation that replaces the current ID `from` with `secret`.
    pub(crate) fn next_rotation(
        &self,
        from: SessionIdSecretHash,
        secret: SessionIdSecretHash,
        stamp: Stamp,
        grace_ms: u64,
        now_ms: u64,
    ) -> Rotation {
        let grace_ends_ms = if grace_ms == 0 { 0 } else { now_ms.saturating_add(grace_ms) };
        let cut = self.winning_rotation().and_then(RegisterWrite::last_login_stamp);
        let cut = if grace_ms == 0 { Some(ensure_timestamp_is_later(cut, stamp)) } else { cut };
        let mut replaced = vec![ReplacedId { secret: from, accepted_until_ms: grace_ends_ms }];
        // The new write supersedes all concurrent rotations, so it must carry over their IDs and grace
        // periods.
        for earlier in self.known_session_id_hashes() {
            if replaced.len() < REPLACED_IDS_MAX && replaced.iter().all(|it| it.secret != earlier) {
                let until_ms = self.old_session_id_accepted_until_ms(&earlier).unwrap_or_default();
                // A rotation without a grace period also ends all earlier grace periods. Otherwise, a
                // pre-login ID would give access to the logged-in session.
                let accepted_until_ms = match grace_ms > 0 || crate::injected_bug!(GraceOutlivesLogin) {
                    true if now_ms < until_ms => until_ms,
                    true => until_ms.min(GRACE_PERIOD_EXPIRED_MS),
                    false => 0,
                };
                replaced.push(ReplacedId { secret: earlier, accepted_until_ms });
            }
        }
        Rotation { secret, cut, grace_ends_ms, replaced }
    }

    /// Returns the end of a replaced session ID's grace period, in milliseconds since the Unix epoch. The old
    /// ID is accepted until then. Returns `None` if the ID is unknown.
    ///
    /// Rotating the ID at login cancels all earlier and concurrent grace periods. Otherwise, an ID from
    /// before the login could access the logged-in session.
    fn old_session_id_accepted_until_ms(&self, presented: &SessionIdSecretHash) -> Option<u64> {
        let winner = self.winning_rotation()?;
        // The first ID always existed, so it counts as replaced even after it has dropped off the list.
        let mut until_ms = (*presented == SessionIdSecretHash::FOR_UNROTATED_ID).then_some(0);
        for (write, rotation) in self.writes().iter().filter_map(|it| Some((it, it.value.as_ref()?))) {
            let has_seen_last_login = write.last_login_stamp() == winner.last_login_stamp();
            let grace_as_loser = (rotation.secret == *presented).then_some(rotation.grace_ends_ms);
            let listed = rotation.replaced.iter().filter(|it| it.secret == *presented);
            for candidate_ms in listed.map(|it| it.accepted_until_ms).chain(grace_as_loser) {
                until_ms = until_ms.max(Some(if has_seen_last_login { candidate_ms } else { 0 }));
            }
        }
        until_ms
    }

    /// Returns the hashes of the session's current and replaced IDs. The IDs that clients are most likely to
    /// present come first.
    fn known_session_id_hashes(&self) -> Vec<SessionIdSecretHash> {
        let mut writes: Vec<_> = self.writes().iter().collect();
        writes.sort_by_key(|write| std::cmp::Reverse(write.conflict_sort_key()));
        let rotations: Vec<_> = writes.into_iter().filter_map(|write| write.value.as_ref()).collect();
        let newest = rotations.iter().map(|rotation| rotation.secret);
        newest.chain(rotations.iter().flat_map(|it| it.replaced.iter().map(|it| it.secret))).collect()
    }
}

/// Returns the timestamp `stamp`, increased if necessary so that it is later than `earlier`.
///
/// An ID rotation without a grace period, such as a login, stores the result in `Rotation::cut`. The higher
/// timestamp lets it win over concurrent rotations that still store `earlier`, even if this node's clock is
/// behind.
fn ensure_timestamp_is_later(earlier: Option<Stamp>, stamp: Stamp) -> Stamp {
    match earlier {
        Some(cut) if cut >= stamp => Stamp { hlc: cut.hlc.saturating_add(1), ..stamp },
        _ => stamp,
    }
}

impl fmt::Debug for Rotation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Rotation").field("cut", &self.cut).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests;
