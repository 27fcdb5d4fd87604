//! The operations on one session, and their arguments.

use bytes::Bytes;
use sojourn_model::command::{Changes, Command};
use sojourn_model::session::SessionIdSecretHash;
use sojourn_replication::ReplicationStatusByRegion;

use super::WriteOptions;
use super::{ReadOptions, RequestedSession};

/// An operation on one session.
#[derive(Clone)]
pub enum SessionOperation {
    /// Reads the session.
    Read(ReadOptions),
    /// Creates the session, and logs in its principal if it has one.
    Create(CreateSessionRequest),
    /// Changes the session's content.
    Update(UpdateSessionRequest),
    /// Marks the session as in use, which extends its idle deadline.
    Touch(TouchSessionRequest),
    /// Replaces the session's ID.
    Rotate(RotateSessionRequest),
    /// Revokes the session permanently.
    Revoke(RevokeSessionRequest),
    /// Reports which regions have applied the session's revocation.
    GetRevocationReceipt(RevocationReceiptQuery),
}

impl SessionOperation {
    /// Returns the idempotency key of an operation that must take effect only once in a region. Any other operation can be
    /// repeated at another node.
    pub(crate) fn key_for_retry_detection(&self) -> Option<&[u8]> {
        let key = match self {
            Self::Update(update) => &update.options.idempotency_key,
            Self::Rotate(rotate) => &rotate.options.idempotency_key,
            _ => return None,
        };
        (!key.is_empty()).then_some(key)
    }
}

/// The namespace, target session and operation of a request that this node serves locally.
#[derive(Clone, Copy)]
pub struct RequestContext<'a> {
    /// The session's namespace.
    pub namespace: &'a str,
    /// The session's key and partition, and the hash of the session ID that the client presented.
    pub target_session: RequestedSession,
    /// The operation to run on the session.
    pub operation: &'a SessionOperation,
}

/// A request to create a session.
#[derive(Clone, Default)]
pub struct CreateSessionRequest {
    /// The idle timeout in milliseconds, or 0 for the policy's default.
    pub idle_timeout_ms: u64,
    /// The absolute timeout in milliseconds, or 0 for the policy's default.
    pub absolute_timeout_ms: u64,
    /// Whether to clamp out-of-range timeouts to the nearest allowed value instead of rejecting the request.
    pub clamp_timeouts: bool,
    /// Whether to create the session without an absolute timeout. Ignored if the namespace's policy sets an
    /// absolute timeout.
    pub open_ended: bool,
    /// The session's initial content.
    pub changes: SessionChanges,
    /// Whether the session ID was randomly generated for this request, so that no session can have it yet.
    pub is_new_id: bool,
    /// The write's consistency level, durability, idempotency key and causal token.
    pub options: WriteOptions,
}

/// Changes to a session's content, together with the device name for a login.
#[derive(Clone, Debug, Default)]
pub struct SessionChanges {
    /// The changes to attributes, counters, sets and the login.
    pub changes: Changes,
    /// The device name, if the changes include a login. Empty if unknown.
    pub device: String,
}

/// A request to change a session's content.
#[derive(Clone)]
pub struct UpdateSessionRequest {
    /// The requested changes, always as a `Command::Update`. Storing the engine's command type lets each
    /// attempt borrow it instead of copying it.
    pub(super) command: Command,
    /// The device name, if the changes include a login. Empty if unknown.
    pub device_name: String,
    /// Whether the response includes the session.
    pub return_session: bool,
    /// The write's consistency level, durability, idempotency key and causal token.
    pub options: WriteOptions,
}

/// A request to mark a session as in use, which extends its idle deadline.
#[derive(Clone, Default)]
pub struct TouchSessionRequest {
    /// A new idle timeout in milliseconds, or `None` to keep the current one.
    pub idle_timeout_ms: Option<u64>,
    /// Whether to always move the idle deadline, accurate to the second. If `false`, a touch that would move
    /// the deadline only slightly is skipped, which saves a write.
    pub exact_deadline: bool,
    /// The write's consistency level, durability, idempotency key and causal token.
    pub options: WriteOptions,
}

/// A request to replace a session's ID while keeping its content.
#[derive(Clone)]
pub struct RotateSessionRequest {
    /// The hash that identifies the new session ID. The new ID is the original ID plus a secret suffix, and
    /// this is the hash of that suffix.
    pub new_id: SessionIdSecretHash,
    /// How long the old ID stays valid, in milliseconds. `None` means 30 seconds, or no grace period if the
    /// changes include a login.
    pub grace_ms: Option<u64>,
    /// Changes to apply in the same write as the rotation.
    pub changes: SessionChanges,
    /// Whether the rotation extends the session's idle deadline.
    pub touch: bool,
    /// Whether the response includes the session.
    pub return_session: bool,
    /// Whether to revoke the session if the presented ID was already replaced, which suggests that the ID was
    /// stolen.
    pub revoke_if_old_id_presented: bool,
    /// The write's consistency level, durability, idempotency key and causal token.
    pub options: WriteOptions,
}

/// A request to revoke a session permanently.
#[derive(Clone, Default)]
pub struct RevokeSessionRequest {
    /// The reason for the revocation, which is stored in the tombstone and returned to later requests.
    pub reason: String,
    /// The regions that must apply the revocation before the response is sent.
    pub wait: RevocationWaitOptions,
    /// The write's consistency level, durability, idempotency key and causal token.
    pub options: WriteOptions,
}

/// Selects the regions that must have applied a revocation before the node responds to the client.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RevocationWaitOptions {
    /// Whether to wait until every region that stores the session has applied the revocation.
    pub all: bool,
    /// The names of the regions to wait for. Must be empty if `all` is set.
    pub regions: Vec<String>,
}

/// A report of which regions have applied a revocation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RevocationReceipt {
    /// The revocation's progress in each region, by region name.
    pub regions: ReplicationStatusByRegion,
    /// A token that identifies the revocation in later receipt requests.
    pub token: Bytes,
}

/// A request to report which regions have applied an earlier revocation of a session.
#[derive(Clone)]
pub struct RevocationReceiptQuery {
    /// The [`RevocationReceipt::token`] that identifies the revocation.
    pub revocation_token: Bytes,
    /// The regions that must apply the revocation before the response is sent.
    pub regions_to_await: RevocationWaitOptions,
}
