//! The commands that change a session, and their replies. This module is pure: it uses no clock, randomness
//! or I/O.

use std::sync::Arc;

use bytes::Bytes;

use crate::session::codec::excerpt::FieldsToDecode;
use crate::session::{
    AuthState, Dot, LiveSessionBody, RedisKeyGeneration, Register, Session, SessionFieldName,
    SessionIdSecretHash, Value,
};

#[doc(hidden)]
pub use crate::compat::command::*;

/// A write operation on one session.
#[derive(Debug, Clone)]
pub enum Command {
    /// Creates a session. The command is rejected if a session with this ID exists or has ended.
    Create(Create),
    /// Changes a live session.
    Update(Update),
    /// Extends the idle deadline of a live session.
    Touch,
    /// Replaces a live session's ID and updates its content atomically.
    Rotate(RotateSessionId),
    /// Records a replay attempt: a request that used a session ID after a rotation had invalidated that ID.
    /// Attempts in quick succession are recorded only once.
    MarkReplay,
    /// Revokes a session permanently. This command is idempotent.
    Revoke {
        /// The reason for the revocation, for auditing.
        reason: Arc<str>,
    },
    /// Drops the content of a session whose idle timeout has passed, unless it was used after `last_seen_ms`.
    /// Only nodes issue this command, never clients.
    Lapse {
        /// The latest time at which the session was used on any replica, in milliseconds since the Unix
        /// epoch.
        last_seen_ms: u64,
    },
    /// Imports an exported session by merging it into the local state. An import never resurrects a session
    /// that has ended.
    Merge(Box<Session>),
    /// Writes a Redis key.
    WriteRedisKey(RedisKeyWrite),
}

impl Command {
    /// Builds the command that extends a live session's idle deadline. If `idle_timeout_ms` is set, the
    /// command also changes the idle timeout.
    #[must_use]
    pub fn touch(idle_timeout_ms: Option<u64>, exact_deadline: bool) -> Self {
        if idle_timeout_ms.is_none() && !exact_deadline {
            return Self::Touch;
        }
        Self::Update(Update { touch: true, idle_timeout_ms, exact_deadline, ..Update::default() })
    }

    /// Returns the changes to the content, if the command makes any.
    #[doc(hidden)]
    #[must_use]
    pub fn changes(&self) -> Option<&Changes> {
        match self {
            Self::Create(create) => Some(&create.changes),
            Self::Update(update) => Some(&update.changes),
            Self::Rotate(rotate) => Some(&rotate.update.changes),
            Self::WriteRedisKey(write) => Some(&write.changes),
            _ => None,
        }
    }

    /// Returns the attributes, counters and sets that this command reads or writes, or `None` if it needs the
    /// whole session.
    pub fn accessed_session_fields(&self) -> Option<FieldsToDecode<'_>> {
        match self {
            Self::Touch => Some(FieldsToDecode::default()),
            Self::Update(update) => update.changes.accessed_session_fields(&update.expected),
            Self::WriteRedisKey(RedisKeyWrite { action: RedisKeyAction::Update, changes, .. }) => {
                changes.accessed_session_fields(&[])
            }
            _ => None,
        }
    }
}

impl Changes {
    /// Returns the attributes, counters and sets that these changes and the preconditions in `expected`
    /// access. Returns `None` if the changes replace the login, which requires the whole session.
    fn accessed_session_fields<'c>(
        &'c self,
        expected: &'c [AttributePrecondition],
    ) -> Option<FieldsToDecode<'c>> {
        let Changes { set_attributes, remove_attributes, add_counters, change_sets, set_auth } = self;
        let attributes = (set_attributes.iter().map(|(name, _)| name))
            .chain(remove_attributes)
            .chain(expected.iter().map(|expected| &expected.name));
        // Individual members are listed only when the write changes exactly one set.
        let set_members = <&[SetMemberChanges; 1]>::try_from(&change_sets[..]).ok().map(|[only]| {
            let mut set_members: Vec<&[u8]> =
                only.add.iter().chain(&only.remove).map(|member| &**member).collect();
            set_members.sort_unstable();
            set_members.dedup();
            set_members
        });
        set_auth.is_none().then(|| FieldsToDecode {
            set_members,
            attributes: sorted_unique_names(attributes),
            counters: sorted_unique_names(add_counters.iter().map(|(name, _)| name)),
            sets: sorted_unique_names(change_sets.iter().map(|change| &change.name)),
        })
    }
}

fn sorted_unique_names<'c>(names: impl Iterator<Item = &'c SessionFieldName>) -> Vec<&'c str> {
    let mut names: Vec<_> = names.map(|name| &**name).filter(|name| !name.is_empty()).collect();
    names.sort_unstable();
    names.dedup();
    names
}

/// A write to one Redis key.
#[derive(Debug, Clone)]
pub struct RedisKeyWrite {
    /// Whether the write changes, creates or deletes the key.
    pub action: RedisKeyAction,
    /// The key's generation when the writer read the key. The generation is a version that increases when the
    /// key is deleted or recreated.
    pub observed_generation: RedisKeyGeneration,
    /// The current time as the Redis command saw it when it read the key, in milliseconds since the Unix
    /// epoch. TTLs in this write count from this time.
    pub now_ms: u64,
    /// The changes to apply, or the initial content if the write creates or replaces the key.
    pub changes: Changes,
    /// The change to the key's TTL.
    pub ttl_change: TtlChange,
}

/// Whether a [`RedisKeyWrite`] updates, creates or deletes its Redis key.
#[derive(Debug, Clone)]
pub enum RedisKeyAction {
    /// Updates the key's content, provided that the key was not deleted or replaced since the writer read it.
    Update,
    /// Creates the key or replaces all of its content, which starts a new generation (version) of the key.
    CreateOrReplace(NewRedisKeyProperties),
    /// Deletes the key. This writes a tombstone even if this replica has no record of the key.
    Delete {
        /// The key's namespace.
        namespace: Arc<str>,
        /// Whether to give the tombstone a version number (generation) if the deleted Redis key had none. The
        /// key can be created again only if its tombstone has one.
        ///
        /// This is `false` for the numbered records of data format 5, which are never reused.
        allows_recreating_key: bool,
    },
}

/// The properties with which a Redis key is created or replaced, such as its namespace and maximum lifetime.
/// They apply until the key is replaced again or deleted.
#[derive(Debug, Clone)]
pub struct NewRedisKeyProperties {
    /// The key's namespace.
    pub namespace: Arc<str>,
    /// Why the Redis key is being created or replaced, for example a write to an absent key. The key's next
    /// version number (generation) is computed differently for each cause.
    pub creation_cause: RedisKeyCreationCause,
    /// The Redis key's initial TTL in milliseconds, which is stored as a session's idle timeout.
    /// [`RedisKeyWrite::ttl_change`] can override it.
    pub idle_timeout_ms: u64,
    /// The maximum lifetime of the created or replaced Redis key, in milliseconds.
    pub absolute_timeout_ms: u64,
    /// The key's `after_delete` setting, encoded in two bits. The setting decides whether a deleted Redis key
    /// may be written again. It is stored as [`crate::session::CreationMetadata::redis_after_delete_rule_code`].
    pub redis_after_delete_rule_code: u8,
}

/// Why a write creates a Redis key or replaces all of its content. The cause determines the key's next
/// generation, a version number that keeps old content from merging into the new key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RedisKeyCreationCause {
    /// The key is created without a generation (version), as in data format 5.
    UnversionedCreation,
    /// The write creates a key that does not currently exist.
    WriteToAbsentKey,
    /// The key is rewritten with the same content, to drop the tombstones of removed fields.
    Compaction,
    /// The key is deleted and written again in one step.
    DeleteAndRecreate,
}

/// The effect of a [`RedisKeyWrite`] on the key's TTL.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TtlChange {
    /// Leaves the TTL unchanged.
    Keep,
    /// Sets the TTL, in milliseconds. The special value `UNLIMITED_TIMEOUT_MS` (100 years) means that the key
    /// has no TTL.
    Set(u64),
    /// Removes the TTL, so that the key never expires. This wins over a concurrent write that resets the TTL
    /// to its value at creation ([`Self::ResetToCreationTtl`]).
    Persist,
    /// Restores the TTL that the key was created with. It is used when a Redis hash or set without a TTL
    /// becomes empty, so that the empty record can expire.
    ResetToCreationTtl,
}

/// The parameters for creating a session.
#[derive(Debug, Clone)]
pub struct Create {
    /// The session's namespace, which the caller has already validated.
    pub namespace: Arc<str>,
    /// How long the new session stays valid without activity, in milliseconds.
    pub idle_timeout_ms: u64,
    /// The absolute timeout (the maximum lifetime), in milliseconds.
    pub absolute_timeout_ms: u64,
    /// The session's initial content.
    pub changes: Changes,
}

/// An atomic update of a live session.
#[derive(Debug, Clone, Default)]
pub struct Update {
    /// The changes to the session's content.
    pub changes: Changes,
    /// Whether the update also marks the session as in use, which extends its idle deadline.
    pub touch: bool,
    /// A new idle timeout in milliseconds, which is clamped to the session's limits. Setting it also moves
    /// the idle deadline.
    pub idle_timeout_ms: Option<u64>,
    /// Whether the stored idle deadline must be within 500 ms of the requested one. If `false`, the deadline
    /// is extended only after 5% of the idle timeout has passed, which saves writes.
    pub exact_deadline: bool,
    /// Preconditions for the update. If any of them is not met on this replica, nothing is changed.
    pub expected: Vec<AttributePrecondition>,
}

/// A compare-and-set precondition on one attribute.
#[derive(Debug, Clone)]
pub struct AttributePrecondition {
    /// The attribute's name.
    pub name: SessionFieldName,
    /// The value that the attribute must have, or `None` if the attribute must be absent.
    pub value: Option<Value>,
}

impl AttributePrecondition {
    /// Unstable. The condition that a rotation's login equals the stored one. No attribute has an empty name.
    #[doc(hidden)]
    #[must_use]
    pub fn same_login() -> Self {
        Self { name: "".into(), value: None }
    }

    /// Unstable. Returns whether a session with this content meets the condition.
    #[doc(hidden)]
    #[must_use]
    pub fn is_met_by(&self, body: &LiveSessionBody) -> bool {
        body.attributes.get(&self.name).and_then(Register::value) == self.value.as_ref()
    }
}

/// The parameters for rotating the ID of a live session.
#[derive(Debug, Clone)]
pub struct RotateSessionId {
    /// The hash of the secret part of the new session ID.
    pub secret: SessionIdSecretHash,
    /// How long the old session ID is still accepted after the rotation, in milliseconds. The maximum is
    /// [`crate::session::rotation::OLD_ID_GRACE_PERIOD_MS_MAX`]. A login uses 0, which immediately invalidates all earlier
    /// IDs.
    pub grace_ms: u64,
    /// The update to apply to the session in the same atomic write that changes its ID.
    pub update: Update,
}

/// Changes to a session's content, which are applied atomically.
///
/// If an attribute is set more than once, the last value wins. If a counter is incremented more than once,
/// the increments are summed.
#[derive(Debug, Clone, Default)]
pub struct Changes {
    /// Attributes to write.
    pub set_attributes: Vec<(SessionFieldName, Value)>,
    /// Attributes to remove. Attributes that do not exist are ignored.
    pub remove_attributes: Vec<SessionFieldName>,
    /// Amounts to add to counters.
    pub add_counters: Vec<(SessionFieldName, i64)>,
    /// The changes to the session's sets: for each named set, the members to add and remove.
    pub change_sets: Vec<SetMemberChanges>,
    /// A new login, which replaces the entire current login.
    pub set_auth: Option<AuthState>,
}

impl Changes {
    /// Returns whether there are no changes.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.set_attributes.is_empty()
            && self.remove_attributes.is_empty()
            && self.add_counters.is_empty()
            && self.change_sets.is_empty()
            && self.set_auth.is_none()
    }
}

/// The members to add to and remove from one set.
#[derive(Clone)]
pub struct SetMemberChanges {
    /// The set's name.
    pub name: SessionFieldName,
    /// The members to add to the set.
    pub add: Vec<Bytes>,
    /// Members to remove. Members that are not in the set are ignored.
    pub remove: Vec<Bytes>,
}

impl std::fmt::Debug for SetMemberChanges {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        // Members are user data, so only their count may appear in logs.
        write!(f, "SetChange(+{}, -{})", self.add.len(), self.remove.len())
    }
}

/// The result of a successful command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Reply {
    /// The session was created.
    Created,
    /// The session was updated.
    Updated,
    /// An imported session was merged into the local state.
    Merged,
    /// An attempt to expire an idle session has finished. The session may be unchanged, for example because
    /// it was used again.
    LapseJudged,
    /// The session's ID was rotated.
    Rotated {
        /// The hash of the secret part of the session's current ID.
        secret: SessionIdSecretHash,
    },
    /// A request with an invalidated session ID was reported. The session may be unchanged, because it
    /// records such requests only at a limited rate.
    ReplayMarked,
    /// The session was marked as in use. Its idle deadline was extended, unless the extension was too small
    /// to be worth a write.
    Touched {
        /// The time at which the session expires unless it is used again, in milliseconds since the Unix
        /// epoch.
        expires_at_ms: u64,
    },
    /// The session is revoked, either by this command or by an earlier one.
    Revoked {
        /// The time of the revocation, in milliseconds since the Unix epoch. If the session was revoked more
        /// than once, this is the earliest revocation.
        revoked_at_ms: u64,
        /// The reason given for the earliest revocation.
        reason: Arc<str>,
        /// The ID of the write that revoked the session.
        dot: Dot,
    },
}
