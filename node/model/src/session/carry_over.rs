//! Keeps a Redis key's content when another region starts a new generation without having seen it.
//!
//! A region starts a generation when it writes a key that it considers expired or does not know. In a merge, that
//! replaces a copy that is still live elsewhere. The replicas of that copy then *carry it over*: they write it to the
//! new generation with its original dots and timestamps, where it merges like any concurrent write. The merge function
//! is not involved, and repeating a carry-over changes nothing.
//!
//! An outdated copy can look live too, so each generation records what it has deliberately replaced.

use bytes::Bytes;

use super::pruning::FLOOR_MEMBER;
use super::reserved::RESERVED_SET;
use super::varint::{read_varint, write_varint};
use super::{
    LiveSessionBody, RedisKeyGeneration, Register, Session, SessionState, SessionValidity, SessionView,
    SetMemberPresence,
};
use crate::command::{RedisKeyAction, RedisKeyCreationCause, RedisKeyWrite};

/// The first byte of the reserved set's member that stores [`Replaced`].
const REPLACED_PREFIX: u8 = 2;

/// The copies of a key that a generation has deliberately replaced.
#[derive(Clone, Copy)]
struct Replaced {
    /// Copies that were created earlier have been deleted, flushed or compacted.
    created_before_ms: u64,
    /// Copies without a later write to their TTL have expired.
    touched_until_ms: u64,
}

impl Replaced {
    /// Returns `None` unless the generation was started by a node that records this.
    fn read(state: &Session) -> Option<Self> {
        let epoch_ms = state.birth.redis_key_generation.major_version_hlc >> 16;
        let decode = |member: &Bytes| match member.strip_prefix(&[REPLACED_PREFIX])? {
            // The creator had no record, but may have collected a tombstone from before the epoch.
            [] => Some(Self { created_before_ms: epoch_ms, touched_until_ms: 0 }),
            mut times => Some(Self {
                created_before_ms: read_varint(&mut times).ok()?,
                touched_until_ms: read_varint(&mut times).ok()?,
            }),
        };
        // Concurrent creators each add a member.
        state.body()?.reserved_set()?.keys().filter_map(decode).reduce(|a, b| Self {
            created_before_ms: a.created_before_ms.max(b.created_before_ms),
            touched_until_ms: a.touched_until_ms.max(b.touched_until_ms),
        })
    }

    fn succeeding(predecessor: &Session, cause: RedisKeyCreationCause, now_ms: u64) -> Self {
        let has_only_expired = cause != RedisKeyCreationCause::Compaction
            && predecessor.liveness(now_ms) == SessionValidity::Expired;
        let created_ms = predecessor.birth.created.wall_ms();
        let created_before_ms = match &predecessor.root {
            SessionState::Revoked(revocation) => revocation.stamp.wall_ms().max(created_ms) + 1,
            SessionState::Live(_) if has_only_expired => {
                Self::read(predecessor).map_or(created_ms, |earlier| earlier.created_before_ms)
            }
            SessionState::Live(_) => now_ms.max(created_ms + 1),
        };
        Self { created_before_ms, touched_until_ms: predecessor.body().map_or(0, |body| body.last_seen_ms) }
    }
}

impl LiveSessionBody {
    /// Records in a new generation which record its creator had.
    pub(crate) fn record_predecessor(
        &mut self,
        predecessor: Option<&Session>,
        cause: RedisKeyCreationCause,
        now_ms: u64,
    ) {
        let mut member = vec![REPLACED_PREFIX];
        if let Some(replaced) = predecessor.map(|it| Replaced::succeeding(it, cause, now_ms)) {
            write_varint(&mut member, replaced.created_before_ms);
            write_varint(&mut member, replaced.touched_until_ms);
        }
        self.reserved_set_mut().insert(member.into(), SetMemberPresence::default());
    }

    fn principal(&self) -> &str {
        self.auth.winning_login().and_then(|login| login.value.as_ref()).map_or("", |auth| &auth.principal)
    }
}

/// Turns the recreation of a flushed key into a rewrite with the same generation. If the key has also expired, its
/// copies in other regions would otherwise be carried past the flush. Returns `None` for any other write.
#[must_use]
pub fn recreate_as_rewrite(write: &RedisKeyWrite) -> Option<RedisKeyWrite> {
    let RedisKeyAction::CreateOrReplace(birth) = &write.action else { return None };
    (birth.creation_cause == RedisKeyCreationCause::WriteToAbsentKey).then(|| {
        let mut birth = birth.clone();
        birth.creation_cause = RedisKeyCreationCause::Compaction;
        let mut observed_generation = write.observed_generation.next_for_key_creation(write.now_ms);
        observed_generation.minor_version -= 1;
        RedisKeyWrite { action: RedisKeyAction::CreateOrReplace(birth), observed_generation, ..write.clone() }
    })
}

/// Returns whether a rewrite or a flush has replaced the copy of `successor` that was created at `created_ms`.
#[must_use]
pub fn has_replaced_copy(successor: &Session, created_ms: u64) -> bool {
    Replaced::read(successor).is_some_and(|replaced| created_ms < replaced.created_before_ms)
}

/// What happens to a copy that a new generation has displaced.
#[derive(Debug)]
pub enum CarryOver {
    /// The copy is outdated or has ended.
    Nothing,
    /// The copy is discarded, because it belongs to another user than the new generation.
    OtherUser,
    /// This fragment adds the copy to the new generation.
    Write(Box<Session>),
}

/// Returns whether `copy` was live when `successor` started a higher generation without deleting the key.
#[must_use]
pub fn is_displaced_while_live(copy: &SessionView<'_>, successor: &SessionView<'_>) -> bool {
    let generation = copy.redis_key_generation();
    generation != RedisKeyGeneration::NONE
        && successor.redis_key_generation() > generation
        && !successor.redis_key_generation().was_deleted_since(generation)
        && !successor.has_ended()
        && copy.liveness(successor.created().wall_ms()) == SessionValidity::Live
}

/// Decides about a copy for which [`is_displaced_while_live`] is true. `successor` must be complete.
#[must_use]
pub fn carry_over(copy: Session, successor: &Session) -> CarryOver {
    let has_login_conflict = copy.has_login_conflict();
    let (SessionState::Live(mut body), Some(current), Some(replaced)) =
        (copy.root, successor.body(), Replaced::read(successor))
    else {
        return CarryOver::Nothing;
    };
    let was_replaced = copy.birth.created.wall_ms() < replaced.created_before_ms
        || body.last_seen_ms <= replaced.touched_until_ms;
    // After a rotation, the key's name must no longer give access to the content.
    if was_replaced || has_login_conflict || !body.ids.is_empty() {
        return CarryOver::Nothing;
    }
    let owner = if body.principal() == current.principal() {
        body.auth = Register::default();
        current.owner()
    } else if body.auth.writes().iter().all(|login| login.timestamp() > successor.birth.created) {
        body.owner()
    } else {
        // Logouts select sessions by their creation time, so an older login could escape one.
        return CarryOver::OtherUser;
    };
    let is_shortened = body.is_marked_as_shortened() || !copy.birth.redis_key_generation.is_dated();
    let floor = body.sets.remove(RESERVED_SET).and_then(|mut members| members.remove_entry(FLOOR_MEMBER));
    if let Some((member, floor)) = floor {
        body.reserved_set_mut().insert(member, floor);
    }
    if is_shortened && successor.birth.redis_key_generation.is_dated() {
        body.mark_as_shortened();
    }
    body.set_owner(owner);
    // Only a complete state may change the owner, or contain other nodes' counter shares.
    let must_be_complete = owner.join(current.owner()) != current.owner() || !body.counters.is_empty();
    let mut fragment = successor.fragment_with_changes(body);
    if must_be_complete {
        fragment.complete = true;
        fragment.merge(successor.clone());
    }
    CarryOver::Write(Box::new(fragment))
}
