//! The session CRDT. Full states and fragments use the same type and the same merge function.

use std::cmp::Ordering;

use super::birth::CreationMetadata;
use super::body::LiveSessionBody;
use super::generation::RedisKeyGeneration;
use super::revocation::Revocation;
use super::stamp::Stamp;

#[doc(hidden)]
pub use crate::compat::session_state::*;

/// A session's full state, or a fragment that contains only what one write changed.
///
/// `merge` is commutative, associative and idempotent, so fragments can be reordered, duplicated, or lost and
/// sent again.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Session {
    /// The metadata that was fixed when the session was created.
    pub birth: CreationMetadata,
    /// Whether this value is the session's full state, rather than only some changes to it. Always true for a
    /// revoked session, and for one that was emptied after its idle timeout.
    pub complete: bool,
    /// The session's content, or its tombstone if it was revoked.
    pub root: SessionState,
}

/// Either the content of a session, or its permanent tombstone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SessionState {
    /// The session has not been revoked, although it may have expired.
    Live(LiveSessionBody),
    /// The session was revoked, and its content is gone.
    Revoked(Revocation),
}

/// Whether a session may be served at a given time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SessionValidity {
    /// The session is valid and may be served.
    Live,
    /// This replica has received changes to the session but not its full state, which it must fetch first.
    Partial,
    /// The session has reached its idle or absolute deadline.
    Expired,
    /// The session was revoked.
    Revoked,
}

impl Session {
    /// Creates the full state of an empty session, whose last use is its creation time.
    #[must_use]
    pub fn new(birth: CreationMetadata) -> Self {
        let body = LiveSessionBody { last_seen_ms: birth.created.wall_ms(), ..LiveSessionBody::default() };
        Self { birth, complete: true, root: SessionState::Live(body) }
    }

    /// Returns a fragment: a partial state of this session that contains only the changes in `body`, for
    /// replication.
    #[must_use]
    pub fn fragment_with_changes(&self, body: LiveSessionBody) -> Self {
        Self { birth: self.birth.clone(), complete: false, root: SessionState::Live(body) }
    }

    /// Returns the tombstone that replaces this session when it is revoked. The tombstone is also the change
    /// to replicate.
    #[must_use]
    pub fn to_tombstone(&self, revocation: Revocation) -> Self {
        let mut birth = self.birth.clone();
        // A Redis key can be recreated, so its tombstone needs a higher generation to win over concurrent
        // recreations.
        if birth.redis_key_generation != RedisKeyGeneration::NONE {
            birth.redis_key_generation =
                birth.redis_key_generation.next_after_key_delete(revocation.stamp.hlc);
        }
        Self { birth, complete: true, root: SessionState::Revoked(revocation) }
    }

    /// Returns the tombstone for an ending that was decided elsewhere, such as in a global logout.
    ///
    /// Several replicas may write it, at any time. For a Redis key they all choose the same generation, so a late
    /// tombstone cannot delete a key that was created after the ending.
    #[doc(hidden)]
    #[must_use]
    pub fn to_derived_tombstone(&self, revocation: Revocation) -> Self {
        let mut tombstone = self.to_tombstone(revocation);
        if self.birth.redis_key_generation != RedisKeyGeneration::NONE {
            tombstone.birth.redis_key_generation = self.birth.redis_key_generation.next_after_key_delete(0);
        }
        tombstone
    }

    /// Returns an emptied copy of this session, marked as expired because it has been idle since
    /// `last_seen_ms`. The caller both stores this copy and sends it to the other replicas.
    ///
    /// The session stays expired even if another replica later reports a newer use. Its expiry time does not
    /// change.
    #[must_use]
    pub fn to_idle_expired(&self, last_seen_ms: u64, stamp: Stamp) -> Self {
        let mut birth = self.birth.clone();
        // The lapse drops any changed idle timeout, but the expiry time must survive merges. A shorter
        // timeout replaces the initial one, which merges by minimum. The excess of a longer timeout is added
        // to the last touch, which merges by maximum.
        let idle_timeout_ms = self.idle_timeout_ms();
        let longer_ms = idle_timeout_ms.saturating_sub(birth.idle_timeout_ms);
        birth.idle_timeout_ms = birth.idle_timeout_ms.min(idle_timeout_ms);
        let root = SessionState::Live(LiveSessionBody::emptied_by_idle_timeout(
            last_seen_ms.saturating_add(longer_ms),
            stamp,
        ));
        Self { birth, complete: true, root }
    }

    /// Returns whether the session's content is permanently gone, because the session was revoked or was
    /// dropped after its idle timeout.
    #[must_use]
    pub fn has_ended(&self) -> bool {
        self.body().is_none_or(|body| body.lapsed.is_some())
    }

    /// Returns whether this session, which has expired or was revoked, is still worth exporting or importing.
    /// It is if another cluster could have an older copy that is still valid, and that a merge would end.
    ///
    /// Such a copy can exist only if the session was revoked, its content was dropped, its idle timeout was
    /// changed, or it is a Redis key. Otherwise, both copies have the same timeouts, so the older copy has
    /// already expired.
    #[must_use]
    pub fn may_end_stale_copy_when_merged(&self) -> bool {
        self.birth.redis_key_generation != RedisKeyGeneration::NONE
            || self.body().is_none_or(|body| body.lapsed.is_some() || !body.idle_timeout_ms.is_empty())
    }

    /// Returns the session's content, or `None` if the session was revoked.
    #[must_use]
    pub fn body(&self) -> Option<&LiveSessionBody> {
        match &self.root {
            SessionState::Live(body) => Some(body),
            SessionState::Revoked(_) => None,
        }
    }

    /// Merges `other` into this session. `other` can be a full copy of the same session, or only some changes
    /// to it.
    ///
    /// A Redis key gets a higher version (generation) when it is deleted or recreated. If the versions
    /// differ, nothing is merged: the higher version replaces the lower one.
    pub fn merge(&mut self, other: Self) {
        match other.birth.redis_key_generation.cmp(&self.birth.redis_key_generation) {
            Ordering::Less if crate::injected_bug!(MergeIgnoresGenerations) => {}
            Ordering::Less => return,
            Ordering::Greater => return *self = other,
            Ordering::Equal => {}
        }
        self.complete = self.is_complete_after_merge(&other);
        self.birth.merge(other.birth);
        // A revocation wins regardless of timestamps, so a delayed write cannot resurrect the session.
        match (&mut self.root, other.root) {
            (SessionState::Live(local), SessionState::Live(remote)) => local.merge(remote),
            (SessionState::Revoked(local), SessionState::Revoked(remote)) => local.merge(remote),
            (SessionState::Live(_), revoked @ SessionState::Revoked(_)) => self.root = revoked,
            (SessionState::Revoked(local), SessionState::Live(remote))
                if crate::injected_bug!(LaterUseBeatsRevocation)
                    && remote.last_seen_ms > local.stamp.wall_ms() =>
            {
                self.root = SessionState::Live(remote);
            }
            (SessionState::Revoked(_), SessionState::Live(_)) => {}
        }
        self.drop_repeated_logins();
    }

    /// A state is complete only for its own owner. If a user's write overtakes that user's login, the record is
    /// therefore not served until the login arrives.
    fn is_complete_after_merge(&self, other: &Self) -> bool {
        let owner = |state: &Self| state.body().map(LiveSessionBody::owner).unwrap_or_default();
        let merged = owner(self).join(owner(other));
        merged.is_conflict()
            || [self, other]
                .into_iter()
                .any(|state| state.complete && (state.has_ended() || owner(state) == merged))
    }

    /// Returns the session's status (live, incomplete, expired or revoked) at `now_ms`, in milliseconds since
    /// the Unix epoch.
    #[must_use]
    pub fn liveness(&self, now_ms: u64) -> SessionValidity {
        SessionValidityFields {
            is_revoked: matches!(self.root, SessionState::Revoked(_)),
            was_emptied_by_idle_timeout: self.body().is_some_and(|body| body.lapsed.is_some()),
            has_full_session_state: self.complete,
            absolute_deadline_ms: self.birth.absolute_deadline_ms,
            expires_at_ms: self.expires_at_ms(),
        }
        .liveness_at(now_ms)
    }

    /// Returns the idle timeout that is in effect, in milliseconds.
    #[must_use]
    pub fn idle_timeout_ms(&self) -> u64 {
        let changed = self.body().and_then(|body| body.idle_timeout_ms.value());
        changed.copied().unwrap_or(self.birth.idle_timeout_ms)
    }

    /// Returns when the session expires unless it is used again, in milliseconds since the Unix epoch.
    ///
    /// For a revoked session, returns the absolute deadline.
    #[must_use]
    pub fn expires_at_ms(&self) -> u64 {
        match &self.root {
            SessionState::Live(body) => {
                expires_at_ms(self.birth.absolute_deadline_ms, self.idle_timeout_ms(), body.last_seen_ms)
            }
            SessionState::Revoked(_) => self.birth.absolute_deadline_ms,
        }
    }
}

pub(crate) fn expires_at_ms(absolute_deadline_ms: u64, idle_timeout_ms: u64, last_seen_ms: u64) -> u64 {
    absolute_deadline_ms.min(last_seen_ms.saturating_add(idle_timeout_ms))
}

/// The fields that determine whether a session may be served. `Session` and `SessionView` share them, so that
/// both apply the same rules.
pub(crate) struct SessionValidityFields {
    pub(crate) is_revoked: bool,
    pub(crate) was_emptied_by_idle_timeout: bool,
    pub(crate) has_full_session_state: bool,
    pub(crate) absolute_deadline_ms: u64,
    pub(crate) expires_at_ms: u64,
}

impl SessionValidityFields {
    pub(crate) fn liveness_at(&self, now_ms: u64) -> SessionValidity {
        if self.is_revoked {
            SessionValidity::Revoked
        } else if self.was_emptied_by_idle_timeout || now_ms >= self.absolute_deadline_ms {
            SessionValidity::Expired
        } else if !self.has_full_session_state && !crate::injected_bug!(PartialIsServed) {
            // Another replica may have a later touch, so only the absolute deadline can be checked here.
            SessionValidity::Partial
        } else if now_ms >= self.expires_at_ms && !crate::injected_bug!(IdleIsNotJudged) {
            SessionValidity::Expired
        } else {
            SessionValidity::Live
        }
    }
}
