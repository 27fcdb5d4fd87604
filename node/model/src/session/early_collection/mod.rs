//! Lets replicas collect a session that has merely expired after a day, instead of keeping it like a logout.
//!
//! A record has two jobs after its expiry, and a lapse shortens its retention only if both are done by then:
//!
//! - **It ends outdated copies,** such as those in backups. A copy cannot outlive the session unless a write moved
//!   the deadline earlier, or a user left. The lapse of any other session lowers its absolute deadline.
//! - **It gives the next Redis key of that name a higher generation.** The lowest generation of a new key therefore
//!   rises daily, and a record stays until that exceeds its own.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use bytes::Bytes;

use super::durations::DAY_MS;
use super::retention::UNLIMITED_TIMEOUT_MS;
use super::{LiveSessionBody, RedisKeyGeneration, Session, SessionView, SetMemberPresence};
use crate::command::{RedisKeyAction, RedisKeyCreationCause, RedisKeyWrite};
use crate::directory::admission::{CREATOR_OF_UNKNOWN_AGE, PREVIOUS_STORE};

/// How long a record stays after its lapse. Collection needs a proof from the last hour that all replicas have
/// each other's writes, which then includes the lapse.
pub const RETENTION_AFTER_LAPSE_MS: u64 = DAY_MS;

/// The member of the reserved set that marks a Redis key whose outdated copies may expire later than the key.
const SHORTENED_MEMBER: &[u8] = &[3];

/// Clients round their TTLs, and clocks differ, so a deadline often moves back slightly. The retention covers that.
const SHORTENING_TOLERANCE_MS: u64 = 60_000;

/// Many clients create a key and then set its TTL, which must not count as shortening it.
const FIRST_TTL_DELAY_MS_MAX: u64 = 60_000;

/// The times that decide whether a write to a Redis key's TTL shortens its life.
#[derive(Clone, Copy)]
pub(crate) struct LatestDeadline {
    generation: RedisKeyGeneration,
    created_ms: u64,
    last_seen_ms: u64,
    /// The longest of the concurrent TTLs, each of which was in effect at some replica.
    longest_timeout_ms: u64,
}

impl LatestDeadline {
    pub(crate) fn of(state: &Session) -> Self {
        let body = state.body();
        let timeouts = body.into_iter().flat_map(|body| body.idle_timeout_ms.writes());
        Self {
            generation: state.birth.redis_key_generation,
            created_ms: state.birth.created.wall_ms(),
            last_seen_ms: body.map_or(0, |body| body.last_seen_ms),
            longest_timeout_ms: timeouts.filter_map(|it| it.value).fold(state.idle_timeout_ms(), u64::max),
        }
    }

    pub(crate) fn of_view(view: &SessionView<'_>) -> Self {
        Self {
            generation: view.redis_key_generation(),
            created_ms: view.created().wall_ms(),
            last_seen_ms: view.last_seen_ms(),
            longest_timeout_ms: view.longest_idle_timeout_ms(),
        }
    }

    /// Returns whether setting `timeout_ms` at `now_ms` must mark the key.
    pub(crate) fn is_shortened_by(self, timeout_ms: u64, now_ms: u64) -> bool {
        let is_first_ttl = self.longest_timeout_ms == UNLIMITED_TIMEOUT_MS
            && now_ms <= self.created_ms.saturating_add(FIRST_TTL_DELAY_MS_MAX);
        self.generation.is_dated()
            && !is_first_ttl
            && self.is_after(self.last_seen_ms.max(now_ms).saturating_add(timeout_ms))
    }

    fn is_after(self, deadline_ms: u64) -> bool {
        self.last_seen_ms.saturating_add(self.longest_timeout_ms)
            > deadline_ms.saturating_add(SHORTENING_TOLERANCE_MS)
    }
}

impl LiveSessionBody {
    pub(crate) fn is_marked_as_shortened(&self) -> bool {
        self.reserved_set().is_some_and(|members| members.contains_key(SHORTENED_MEMBER))
    }

    pub(crate) fn mark_as_shortened(&mut self) {
        if !crate::injected_bug!(ShortenedKeyIsCollected) {
            self.reserved_set_mut()
                .insert(Bytes::from_static(SHORTENED_MEMBER), SetMemberPresence::default());
        }
    }
}

impl Session {
    /// Returns whether a copy of this session may be live after `deadline_ms`.
    pub(crate) fn may_have_live_copy_after(&self, deadline_ms: u64) -> bool {
        let Some(body) = self.body() else { return true };
        if body.lapsed.is_some() {
            return self.birth.absolute_deadline_ms > deadline_ms.saturating_add(RETENTION_AFTER_LAPSE_MS);
        }
        let has_known_history = match self.birth.redis_key_generation {
            RedisKeyGeneration::NONE => body.idle_timeout_ms.is_empty(),
            generation => generation.is_dated() && !body.is_marked_as_shortened(),
        };
        // Another store may still have the session, and a user who has left it has logged out.
        let is_adopted = [PREVIOUS_STORE, CREATOR_OF_UNKNOWN_AGE].contains(&self.birth.created.origin);
        let owner = body.owner();
        !has_known_history
            || is_adopted
            || owner.generation > 0
            || owner.is_conflict()
            || LatestDeadline::of(self).is_after(deadline_ms)
    }

    /// Returns the earliest time at which a Redis key's record may be collected, if its lapse has shortened that.
    pub(super) fn early_collection_of_key_ms(&self) -> Option<u64> {
        let lapsed = self.body()?.lapsed?;
        let retained_until_ms = lapsed.wall_ms().saturating_add(RETENTION_AFTER_LAPSE_MS);
        let superseded_at_ms = self.birth.redis_key_generation.superseded_at_ms()?;
        Some(self.birth.absolute_deadline_ms.max(retained_until_ms).max(superseded_at_ms))
    }

    /// Unstable. Returns whether collecting this record needs all replicas to be present. An absent one may have a
    /// copy that is live, or that would merge with a new session of the same ID.
    #[doc(hidden)]
    #[must_use]
    pub fn needs_all_replicas_for_collection(&self) -> bool {
        let may_have_lowered_deadline = self.body().is_some_and(|body| body.lapsed.is_some())
            && self.birth.absolute_deadline_ms
                >= self.expires_at_ms().saturating_add(RETENTION_AFTER_LAPSE_MS);
        self.may_be_outlived_by_stale_copy() || may_have_lowered_deadline
    }
}

/// Makes a write that creates a Redis key start a generation above those of all collected keys. Only nodes of data
/// format 13 mark shortened keys, so call this only after the upgrade is finalized.
pub fn date_key_creation(write: &mut RedisKeyWrite) {
    let RedisKeyAction::CreateOrReplace(birth) = &write.action else { return };
    if birth.creation_cause != RedisKeyCreationCause::WriteToAbsentKey
        || crate::injected_bug!(CreationIsNotDated)
    {
        return;
    }
    let mut floor = RedisKeyGeneration::lowest_dated(write.now_ms);
    // The creation adds one. A creator that has seen a predecessor must still win over one that has not.
    floor.minor_version -= u32::from(write.observed_generation == RedisKeyGeneration::NONE);
    write.observed_generation = write.observed_generation.max(floor);
}

#[cfg(test)]
mod tests;
