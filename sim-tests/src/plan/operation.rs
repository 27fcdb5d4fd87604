//! The operations that simulated clients perform.

use serde::{Deserialize, Serialize};

use super::{LoginRpc, OidcClaim, PlannedPolicy, Privileges, SessionId};

/// The consistency level of a request: how many replicas take part before the response. It mirrors Sojourn's
/// consistency levels, but can be serialized in a simulation plan.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Consistency {
    /// One replica in the local region.
    LocalOne,
    /// A majority of the replicas in the local region.
    LocalQuorum,
    /// A majority of the replicas in each region. This level applies only to writes.
    EachQuorum,
    /// The request waits for every replica in every region.
    All,
}

/// Whether a write is synced to disk before or after the response.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Durability {
    /// The write is synced to disk after the response, within `sync_interval_ms`.
    Buffered,
    /// The write is synced to disk before the response.
    Synced,
}

/// Selects which causal token a request sends. A causal token comes from an earlier response, and makes the
/// node wait until its data is at least as new as that response.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum CausalTokenChoice {
    /// The request sends no causal token.
    None,
    /// The request sends the newest causal token that its own client has received for the session.
    #[serde(rename = "own")]
    NewestFromThisClient,
    /// The newest causal token that any client has received for the session.
    #[serde(rename = "newest")]
    NewestFromAnyClient,
    /// A forged token, which refers to writes that no node has accepted.
    Forged,
}

/// Selects which of a session's IDs a request sends. A session has several IDs once a rotation has replaced
/// its original ID.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SessionIdChoice {
    /// The session's newest ID, skipping any ID that a node has already rejected as outdated.
    #[default]
    Newest,
    /// The session ID from before the latest rotation, or the original ID if the session was never rotated.
    #[serde(rename = "before")]
    Previous,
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
    /// Writes one of the session attributes `a0`, `a1` and so on.
    #[serde(rename = "set")]
    SetAttribute {
        /// Selects the attribute to write. For example, 0 selects `a0`.
        #[serde(rename = "field")]
        attribute_index: u8,
    },
    /// Removes one of the session attributes `a0`, `a1` and so on.
    #[serde(rename = "remove")]
    RemoveAttribute {
        /// Selects the attribute to remove. For example, 0 selects `a0`.
        #[serde(rename = "field")]
        attribute_index: u8,
    },
    /// Adds `amount` to the session's only counter, which is named `n`.
    #[serde(rename = "add")]
    AddToCounter {
        /// The amount to add, which may be negative.
        amount: i32,
    },
    /// Adds a member to a set that is stored in the session. Simulated sessions have only one set, named `s`.
    #[serde(rename = "add_member")]
    AddSetMember {
        /// Selects the set member to add. For example, 0 selects `m0`.
        member: u8,
    },
    /// Removes the member `m{member}` from the session's only set, which is named `s`.
    #[serde(rename = "remove_member")]
    RemoveSetMember {
        /// Selects the set member to remove. For example, 0 selects `m0`.
        member: u8,
    },
    /// Logs the user (principal) named `p{principal}` in to the session.
    Login {
        /// The number of the user who logs in. User 0 is named `p0`, user 1 is named `p1`, and so on.
        principal: u8,
    },
    /// Ends all sessions of the user (principal) named `p{principal}`. The operation's `session` field is
    /// ignored. In a random full-stack plan, a synced one is sent as an erasure.
    LogOutEverywhere {
        /// Selects the user to log out. For example, 0 selects `p0`.
        principal: u8,
    },
    /// Ends all sessions of the namespace. The operation's `session` field is ignored.
    #[serde(rename = "end_namespace")]
    LogOutNamespace,
    /// Marks the session as in use, which restarts its idle timeout.
    Touch,
    /// Replaces the session's ID with a new one.
    #[serde(rename = "rotate")]
    RotateId {
        /// How long the old ID is still accepted, in milliseconds. If this is 0, the old ID is rejected
        /// immediately.
        grace_ms: u32,
    },
    /// Revokes the session.
    Revoke,
    /// Reads the session.
    Read,
    /// Writes a login, which may be a step-up, a change of user or an empty login.
    Authenticate {
        /// The RPC that carries the login.
        rpc: LoginRpc,
        /// The user, level and roles.
        privileges: Privileges,
        /// The OIDC claim that the same request stores, if any.
        claim: Option<OidcClaim>,
    },
    /// Stores an OIDC claim without a login.
    SetClaim(OidcClaim),
    /// Removes the attribute in which this kind of OIDC claim is stored.
    RemoveClaim(OidcClaim),
    /// Writes the attribute and the set member with this number, and dozens of others.
    SetMany(u8),
    /// Removes what `SetMany` wrote. A few such removals leave enough tombstones for pruning.
    RemoveMany(u8),
    /// Ends all sessions of a user, except the operation's session.
    LogOutOthers {
        /// The number of the user.
        principal: u8,
    },
    /// Ends the session through its user's session list, without its ID.
    EndSession {
        /// The number of the user.
        principal: u8,
    },
    /// Delivers an OIDC logout token. It is skipped at the full level, whose nodes have no HTTP port.
    OidcLogout(OidcClaim),
    /// Replaces the namespace's policy.
    SetPolicy(PlannedPolicy),
    /// Lists a user's sessions, which also enforces the session limit.
    ListSessions {
        /// The number of the user.
        principal: u8,
    },
    /// Reads the session with `BatchGet`. At the core level, it is the same as `Read`.
    BatchRead,
    /// Requests an access token. Full level only.
    Mint,
    /// Exchanges the session's ID for an access token and a new ID. Full level only.
    Refresh,
    /// Asks one node whether the session's newest access token is active. Full level only.
    Introspect,
    /// Sends a request that neither changes nor returns a session. Full level only.
    Query(Query),
}

/// An RPC that neither changes nor returns a session.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Query {
    /// Asks for the receipt of the latest `Revoke`.
    SessionReceipt,
    /// Asks for the receipt of the latest global logout.
    LogoutReceipt,
    /// Asks for the receipt of the latest erasure.
    ErasureReceipt,
    /// Reads the namespace's policy.
    GetPolicy,
    /// Lists all policies.
    ListPolicies,
    /// Reads the keys that verify access tokens.
    GetKeys,
}

/// A request that the plan schedules for one client.
///
/// A client has at most one request in flight. Its next request waits for the previous one to complete, as in
/// a user's browser.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PlannedOperation {
    /// The scheduled start time, in milliseconds after the workload and fault injection begin.
    pub at_ms: u64,
    /// The index of the client that sends the request.
    #[serde(rename = "client")]
    pub client_index: u16,
    /// The session that the operation targets. An operation other than a create is skipped if the session is
    /// not known to have been created.
    pub session: SessionId,
    /// What the client's request does, such as reading the session or writing an attribute.
    pub action: Action,
    /// The request's consistency level. For a read, `EachQuorum` is treated as `All`.
    pub consistency: Consistency,
    /// The durability of a write. Reads ignore it.
    pub durability: Durability,
    /// Selects the causal token to send, which determines the earlier writes that the request must see.
    #[serde(rename = "token")]
    pub causal_token: CausalTokenChoice,
    /// Selects which of the session's IDs the request sends. It is ignored for creates, global logouts and
    /// namespace logouts.
    #[serde(default)]
    #[serde(rename = "shows")]
    pub session_id_choice: SessionIdChoice,
    /// Whether the client sends the request a second time with the same idempotency key, regardless of the
    /// first result.
    #[serde(rename = "repeated")]
    pub is_sent_twice: bool,
    /// How long the client waits for the response, in milliseconds.
    pub timeout_ms: u64,
}

impl Action {
    /// Returns whether the action asks for a change.
    #[must_use]
    pub fn is_write(self) -> bool {
        !matches!(
            self,
            Self::Read
                | Self::BatchRead
                | Self::ListSessions { .. }
                | Self::Mint
                | Self::Introspect
                | Self::Query(_)
        )
    }

    /// Returns whether the action creates a session or uses one through its ID.
    #[must_use]
    pub fn targets_session(self) -> bool {
        !matches!(
            self,
            Self::LogOutEverywhere { .. }
                | Self::LogOutNamespace
                | Self::LogOutOthers { .. }
                | Self::EndSession { .. }
                | Self::OidcLogout(_)
                | Self::SetPolicy(_)
                | Self::ListSessions { .. }
                | Self::Introspect
                | Self::Query(_)
        )
    }

    /// Returns whether the action sends the ID of an existing session.
    #[must_use]
    pub fn sends_existing_session_id(self) -> bool {
        !self.is_create() && self.targets_session()
    }

    pub(crate) fn is_create(self) -> bool {
        matches!(self, Self::Create | Self::Authenticate { rpc: LoginRpc::Create, .. })
    }

    /// Returns whether the action sends and receives the session's causal tokens.
    pub(crate) fn uses_causal_tokens(self) -> bool {
        self.targets_session() && !matches!(self, Self::Mint | Self::Refresh)
    }

    /// Returns the login that the action writes, if any.
    pub(crate) fn login(self) -> Option<Privileges> {
        match self {
            Self::Login { principal } => Some(Privileges::basic(principal)),
            Self::Authenticate { privileges, .. } => Some(privileges),
            _ => None,
        }
    }

    /// Returns the OIDC claim that the action stores, if any.
    pub(crate) fn stored_claim(self) -> Option<OidcClaim> {
        match self {
            Self::Authenticate { claim, .. } => claim,
            Self::SetClaim(claim) => Some(claim),
            _ => None,
        }
    }

    /// Returns the old ID's grace period in milliseconds, or `None` if the action does not rotate the ID.
    pub(crate) fn rotation_grace_ms(self) -> Option<u32> {
        match self {
            Self::RotateId { grace_ms } => Some(grace_ms),
            Self::Authenticate { rpc: LoginRpc::Rotate, .. } | Self::Refresh => Some(0),
            _ => None,
        }
    }
}

/// The name of the attribute that every session is created with. No later operation changes it.
pub const INITIAL_ATTRIBUTE: &str = "born";

/// Returns the unique value that an operation writes, given its index in the plan's operations.
#[must_use]
pub fn value_written_by_operation(operation: usize) -> String {
    format!("v{operation}")
}

/// Returns the index of the planned operation that wrote `value`, or `None` if no planned operation writes
/// values in this format.
#[must_use]
pub fn operation_index_from_value(value: &[u8]) -> Option<usize> {
    std::str::from_utf8(value).ok()?.strip_prefix('v')?.parse().ok()
}
