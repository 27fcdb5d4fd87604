//! What a validity check is asked, and why it can deny a session.

use sojourn_base::status::{Failure, REVOKE_REASON_METADATA_KEY, REVOKE_REASON_NAMESPACE_LOGOUT, Reason};
use sojourn_model::directory::SessionEndCause;
use sojourn_model::directory::policy::history::POLICY_TIMEOUT_REASON;
use sojourn_model::session::{Register, Revocation, Rotation, SessionIdSecretHash, SessionView};

use super::end_reasons::{SESSION_LIMIT_REASON, reason_for_cause};
use super::pending::PendingEnding;

/// The kind of access for which a session's validity is checked.
#[derive(Clone, Copy)]
pub(super) enum AccessKind {
    /// The request reads the session. The hash identifies which of the session's IDs the client presented.
    Read(SessionIdSecretHash),
    /// A write, with the hash of the session ID that the client presented.
    Write(SessionIdSecretHash),
    /// An access by session key, for which there is no session ID to check.
    InspectWithoutSessionId,
    /// Like `InspectWithoutSessionId`, but for an entry of a session list, whose reader enforces the session limit.
    Listed,
}

impl AccessKind {
    pub(super) fn presented_id(self) -> Option<SessionIdSecretHash> {
        match self {
            Self::Read(id) | Self::Write(id) => Some(id),
            Self::InspectWithoutSessionId | Self::Listed => None,
        }
    }
}

/// Stands for whichever ID is current, in a read by session key. No client can find an ID with this hash.
pub(super) const ANY_ID: SessionIdSecretHash = SessionIdSecretHash([0xff; 16]);

/// The reason why a session is not valid for a request.
pub enum DenialReason {
    /// This replica has only part of the session's record.
    LocalRecordIncomplete,
    /// The session has expired, either by its own timeouts or by shorter timeouts in its namespace's policy.
    Expired,
    /// The session was revoked, and its record is a tombstone.
    Revoked(Option<Revocation>),
    /// The session exists, but this replica does not recognize the client's session ID as either its current
    /// ID or one from before a rotation.
    UnknownSessionId,
    /// A rotation has replaced the presented ID.
    ReplacedId {
        /// The time of the last rotation, in milliseconds since the Unix epoch.
        rotated_at_ms: u64,
    },
    /// All sessions in the session's namespace were revoked at once (a namespace logout).
    NamespaceRevoked,
    /// The session was revoked by an operation on its user rather than on the session itself, such as a
    /// logout of all of the user's sessions.
    RevokedViaPrincipalRecord(SessionEndCause),
    /// The session's user has more sessions than allowed. Checks evict such a session first, and then report it as
    /// revoked instead.
    OverSessionLimit(Box<PendingEnding>),
}

impl DenialReason {
    pub(super) fn for_revoked_session(view: &SessionView<'_>) -> Self {
        Self::Revoked(view.revocation().cloned())
    }

    pub(super) fn for_replaced_id(ids: &Register<Rotation>) -> Self {
        Self::ReplacedId {
            rotated_at_ms: ids.winning_rotation().map_or(0, |rotation| rotation.timestamp().wall_ms()),
        }
    }

    /// Converts the denial into the error for the client. The errors for a revoked session and a replaced ID
    /// also report the server's current time, `now_ms`.
    pub fn to_failure(&self, now_ms: u64) -> Failure {
        let revoked = |message| Failure::new(Reason::SessionRevoked, message);
        match self {
            Self::LocalRecordIncomplete => Failure::session_partially_replicated(),
            Self::Expired | Self::UnknownSessionId => Failure::not_found(),
            Self::Revoked(None) => revoked("the session was revoked"),
            // Clients see an expiry, as with the session's own timeouts.
            Self::Revoked(Some(revocation)) if *revocation.reason == *POLICY_TIMEOUT_REASON => {
                Failure::not_found()
            }
            Self::Revoked(Some(revocation)) => revoked("the session was revoked")
                .with_metadata("revoked_at_ms", revocation.stamp.wall_ms())
                .with_metadata("answered_at_ms", now_ms)
                .with_metadata(REVOKE_REASON_METADATA_KEY, &revocation.reason),
            Self::ReplacedId { rotated_at_ms } => {
                Failure::session_rotated(*rotated_at_ms).with_metadata("answered_at_ms", now_ms)
            }
            Self::NamespaceRevoked => revoked("all sessions in the namespace were revoked")
                .with_metadata(REVOKE_REASON_METADATA_KEY, REVOKE_REASON_NAMESPACE_LOGOUT),
            Self::RevokedViaPrincipalRecord(ended) => revoked("the session was revoked")
                .with_metadata(REVOKE_REASON_METADATA_KEY, reason_for_cause(ended)),
            Self::OverSessionLimit(_) => revoked("the session was revoked")
                .with_metadata(REVOKE_REASON_METADATA_KEY, SESSION_LIMIT_REASON),
        }
    }
}
