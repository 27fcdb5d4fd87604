//! The operations that simulated clients perform.

use serde::{Deserialize, Serialize};

use super::SessionId;

/// The consistency level of a request: how many replicas take part before the response. This is a
/// serializable copy of the product's levels.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Consistency {
    /// One replica in the local region.
    LocalOne,
    /// A majority of the replicas in the local region.
    LocalQuorum,
    /// A majority of the replicas in each region. This level applies only to writes.
    EachQuorum,
    /// Every replica in every region.
    All,
}

/// Whether a write is synced to disk before or after the response.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Durability {
    /// The write is synced after the response, within `sync_interval_ms`.
    Buffered,
    /// The write is synced before the response.
    Synced,
}

/// Selects the causal token that a request presents.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TokenChoice {
    /// The request presents no token.
    None,
    /// The newest token that the sending client has received for the session.
    Own,
    /// The newest token that any client has received for the session.
    Newest,
    /// A forged token, which refers to writes that no node has accepted.
    Forged,
}

/// Selects the session ID that a request presents, among the IDs that clients have received for the session.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum IdChoice {
    /// The newest ID that has not yet been rejected as rotated.
    #[default]
    Newest,
    /// The ID before the newest one, or the newest ID if the session has had only one.
    Before,
    /// The ID that the session was created with.
    First,
}

/// The action that an operation performs on a session.
///
/// Every written value contains the operation's index, so a value identifies the write that produced it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Action {
    /// Creates the session.
    Create,
    /// Writes attribute `a{field}`.
    Set {
        /// The number in the attribute's name.
        field: u8,
    },
    /// Removes attribute `a{field}`.
    Remove {
        /// The number in the attribute's name.
        field: u8,
    },
    /// Adds to counter `n`.
    Add {
        /// The amount to add, which may be negative.
        amount: i32,
    },
    /// Adds member `m{member}` to set `s`.
    AddMember {
        /// The number in the member's name.
        member: u8,
    },
    /// Removes member `m{member}` from set `s`.
    RemoveMember {
        /// The number in the member's name.
        member: u8,
    },
    /// Logs principal `p{principal}` in to the session.
    Login {
        /// The number in the principal's name.
        principal: u8,
    },
    /// Performs a global logout of principal `p{principal}`. The operation's session is ignored.
    LogOutEverywhere {
        /// The number in the principal's name.
        principal: u8,
    },
    /// Performs a namespace logout, which ends all sessions. The operation's session is ignored.
    EndNamespace,
    /// Extends the session's idle deadline.
    Touch,
    /// Replaces the session's ID with a new one.
    Rotate {
        /// The grace period during which the old ID is still accepted, in milliseconds. With 0, it is
        /// rejected immediately.
        grace_ms: u32,
    },
    /// Revokes the session.
    Revoke,
    /// Reads the session.
    Read,
}

/// A request that the plan schedules for one client.
///
/// A client has at most one request in flight. Its next request waits for the previous one to complete, as in
/// a user's browser.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PlannedOperation {
    /// The scheduled start time, in milliseconds from the start of the chaos phase.
    pub at_ms: u64,
    /// The index of the client that sends the request.
    pub client: u16,
    /// The target session. The operation is skipped unless the session is known to have been created.
    pub session: SessionId,
    /// The action to perform.
    pub action: Action,
    /// The request's consistency level. For a read, `EachQuorum` is treated as `All`.
    pub consistency: Consistency,
    /// The durability of a write. Reads ignore it.
    pub durability: Durability,
    /// The causal token to present, which determines the writes that the request must see.
    pub token: TokenChoice,
    /// The session ID to present. It is ignored for creates, global logouts and namespace logouts.
    #[serde(default)]
    pub shows: IdChoice,
    /// Whether the client sends the request a second time with the same idempotency key, regardless of the
    /// first result.
    pub repeated: bool,
    /// How long the client waits for the response, in milliseconds.
    pub timeout_ms: u64,
}

impl Action {
    /// Returns whether the action is a write, which is true of every action except `Read`.
    #[must_use]
    pub fn is_write(self) -> bool {
        self != Self::Read
    }

    /// Returns whether the action applies to the operation's session. Global and namespace logouts do not.
    #[must_use]
    pub fn targets_session(self) -> bool {
        !matches!(self, Self::LogOutEverywhere { .. } | Self::EndNamespace)
    }

    /// Returns whether the action looks up an existing session by presenting one of its IDs.
    #[must_use]
    pub fn presents_id(self) -> bool {
        self != Self::Create && self.targets_session()
    }
}

/// The name of the attribute that every session is created with. No later operation changes it.
pub const INITIAL_ATTRIBUTE: &str = "born";

/// Returns the unique value that the operation with this plan index writes.
#[must_use]
pub fn value_written_by(operation: usize) -> String {
    format!("v{operation}")
}

/// Returns the plan index of the operation that wrote `value`, or `None` if the value has another format.
#[must_use]
pub fn operation_that_wrote(value: &[u8]) -> Option<usize> {
    std::str::from_utf8(value).ok()?.strip_prefix('v')?.parse().ok()
}
