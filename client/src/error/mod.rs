//! The client's error types.

mod conversion;
mod details;
mod partial;

use std::collections::BTreeMap;
use std::fmt;

use thiserror::Error;

use crate::config::ConfigError;

pub use partial::Partial;

pub(crate) use conversion::{from_stream_failure, from_unary_failure, from_wire};

/// An error from a request. The client fails closed: if it cannot determine a session's state, it returns an
/// error instead of reporting the session as live.
#[derive(Clone, Debug, Error)]
#[non_exhaustive]
pub enum Error {
    /// The namespace has no live session with this ID: the ID is unknown, or the session has expired. The
    /// responding node checked with the other regions before it reported this.
    #[error("session not found: the ID is unknown or the session has expired")]
    NotFound,
    /// The session was permanently revoked. The metadata keys `revoke_reason` and `revoked_at_ms` say why and
    /// when.
    #[error("session revoked: {0}")]
    Revoked(Box<Details>),
    /// The session's ID was rotated, and this old ID is no longer valid. The metadata key `rotated_at_ms`
    /// gives the time of the rotation. The node records the use of the old ID for auditing.
    #[error("session ID was rotated: {0}")]
    Rotated(Box<Details>),
    /// The session ID cannot be rotated, because another request has already rotated it. The old ID remains
    /// valid for other requests until its grace period ends. Nothing was changed.
    #[error("session ID was already rotated: {0}")]
    AlreadyRotated(Box<Details>),
    /// The request tried to create a session with an application-supplied ID, but a session with that ID
    /// exists or has existed.
    #[error("a session with this ID already exists")]
    AlreadyExists,
    /// The request is invalid, so retrying it will not help. The metadata says what is allowed.
    #[error("invalid argument: {0}")]
    InvalidArgument(Box<Details>),
    /// A size or count exceeds its limit. Nothing was changed. The metadata has the keys `field`, `limit` and
    /// `actual`.
    #[error("limit exceeded: {0}")]
    LimitExceeded(Box<Details>),
    /// A compare-and-set condition failed at the replica that handled the update. Nothing was changed.
    #[error("compare-and-set failed: {0}")]
    NotAsExpected(Box<Details>),
    /// The replica cannot determine the session's state yet. The session may still be valid, so keep its
    /// cookie and retry.
    ///
    /// There are two causes:
    ///
    /// - The request carried a causal token, and the earlier writes that it identifies did not replicate in
    ///   time.
    /// - The replica does not have the session, and cannot reach other regions that might have it. The
    ///   metadata key `unasked_regions` lists those regions.
    #[error("session state not available yet: {0}")]
    NotYet(Box<Details>),
    /// A partial success. The write was applied and will keep replicating, but too few replicas confirmed it
    /// in time for the requested consistency level.
    #[error("partial success: {0}")]
    Partial(Box<Partial>),
    /// Too few replicas responded to a read in time. Nothing was changed.
    #[error("consistency level not reached: {0}")]
    ConsistencyNotReached(Box<Details>),
    /// The replica may be missing logouts from other regions, because its replication lag may exceed the
    /// request's limit. The error's metadata has the keys `staleness_ms`, `staleness_ms_max` and `regions`.
    #[error("revocations too stale: {0}")]
    RevocationsTooStale(Box<Details>),
    /// The read required a recent login at a minimum assurance level, and the session does not have one. The
    /// metadata key `missing` names the unmet requirement: `login`, `level` or `age`.
    #[error("login required: {0}")]
    LoginNeeded(Box<Details>),
    /// The client's certificate or API key was rejected, or the client lacks the role that this request requires.
    #[error("permission denied: {0}")]
    PermissionDenied(Box<Details>),
    /// The node is overloaded or is rate limiting this client, or the client's send queue to it is full.
    #[error("overloaded: {0}")]
    Overloaded(Box<Details>),
    /// No node that can serve the request is reachable.
    #[error("unavailable: {0}")]
    Unavailable(Box<Details>),
    /// The request timed out. A write may still have been applied.
    #[error("request timed out; a write may still have been applied")]
    DeadlineExceeded,
    /// The client's configuration is invalid.
    #[error("invalid configuration: {0}")]
    Config(#[from] ConfigError),
    /// The node sent a response that this version of the client does not understand.
    #[error("unexpected response: {0}")]
    Protocol(Box<Details>),
    /// The node returned an error that has no more specific variant. See [`Error::reason`].
    #[error("{0}")]
    Server(Box<Details>),
}

/// What a node reported about a failed request: a message, an error code and a retry hint.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Details {
    /// A human-readable description of the error.
    pub message: String,
    /// A machine-readable error code such as `SESSION_REVOKED`, as listed in docs/reference/grpc.md. Empty if
    /// the node sent none.
    pub reason: String,
    /// Extra key-value details about the error. The keys depend on `reason`: for example, a size limit error
    /// has `field`, `limit` and `actual`.
    pub metadata: BTreeMap<String, String>,
    /// How long to wait before retrying, in milliseconds. 0 if the node gave no hint.
    pub retry_after_ms: u32,
}

impl fmt::Display for Details {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)?;
        if !self.reason.is_empty() {
            write!(f, " [{}]", self.reason)?;
        }
        Ok(())
    }
}

impl Details {
    pub(crate) fn from_message(message: impl Into<String>) -> Box<Self> {
        Box::new(Self { message: message.into(), ..Self::default() })
    }
}

impl Error {
    /// Returns true if a retry, possibly at another node, may succeed. The client has already used up its own
    /// retries when it returns such an error.
    #[must_use]
    pub fn is_retryable(&self) -> bool {
        matches!(self, Self::Unavailable(_) | Self::Overloaded(_) | Self::RevocationsTooStale(_))
    }

    /// Returns true if the request's session ID is definitely no longer valid: it is unknown or was rotated,
    /// or its session has expired or was revoked.
    #[must_use]
    pub fn is_gone(&self) -> bool {
        matches!(self, Self::NotFound | Self::Revoked(_) | Self::Rotated(_))
    }

    /// Returns the error's message, reason and metadata, if the variant has them.
    #[must_use]
    pub fn details(&self) -> Option<&Details> {
        match self {
            Self::Revoked(details)
            | Self::Rotated(details)
            | Self::AlreadyRotated(details)
            | Self::InvalidArgument(details)
            | Self::LimitExceeded(details)
            | Self::NotAsExpected(details)
            | Self::NotYet(details)
            | Self::ConsistencyNotReached(details)
            | Self::RevocationsTooStale(details)
            | Self::LoginNeeded(details)
            | Self::PermissionDenied(details)
            | Self::Overloaded(details)
            | Self::Unavailable(details)
            | Self::Protocol(details)
            | Self::Server(details) => Some(details),
            Self::Partial(partial) => Some(&partial.details),
            _ => None,
        }
    }

    /// Returns true if no reachable replica has the session, but an unreachable one may.
    #[cfg(any(feature = "tower-sessions", feature = "web"))]
    pub(crate) fn is_session_unreachable(&self) -> bool {
        matches!(self, Self::NotYet(_)) || self.reason() == "SESSION_INCOMPLETE"
    }

    pub(crate) fn unavailable(message: impl Into<String>) -> Self {
        Self::Unavailable(Details::from_message(message))
    }

    pub(crate) fn protocol_violation(message: impl Into<String>) -> Self {
        Self::Protocol(Details::from_message(message))
    }

    /// Returns a machine-readable error code such as `SESSION_REVOKED`, as listed in docs/reference/grpc.md.
    /// If the node sent no code, it is derived from the variant.
    #[must_use]
    pub fn reason(&self) -> &str {
        if let Some(details) = self.details().filter(|details| !details.reason.is_empty()) {
            return &details.reason;
        }
        match self {
            Self::NotFound => "SESSION_NOT_FOUND",
            Self::Revoked(_) => "SESSION_REVOKED",
            Self::Rotated(_) => "SESSION_ROTATED",
            Self::AlreadyRotated(_) => "SESSION_ALREADY_ROTATED",
            Self::AlreadyExists => "SESSION_EXISTS",
            Self::InvalidArgument(_) => "INVALID_FIELD",
            Self::LimitExceeded(_) => "LIMIT_EXCEEDED",
            Self::NotAsExpected(_) => "NOT_AS_EXPECTED",
            Self::NotYet(_) => "NOT_YET",
            Self::Partial(_) => "CONSISTENCY_NOT_REACHED",
            Self::ConsistencyNotReached(_) => "READ_CONSISTENCY_NOT_REACHED",
            Self::RevocationsTooStale(_) => "REVOCATIONS_TOO_STALE",
            Self::LoginNeeded(_) => "LOGIN_NEEDED",
            Self::PermissionDenied(_) => "PERMISSION_DENIED",
            Self::Overloaded(_) => "OVERLOADED",
            Self::Unavailable(_) => "UNAVAILABLE",
            Self::DeadlineExceeded => "TIMED_OUT",
            Self::Config(_) => "CONFIGURATION",
            Self::Protocol(_) => "UNEXPECTED_ANSWER",
            Self::Server(_) => "INTERNAL",
        }
    }

    pub(crate) fn retry_after_ms(&self) -> u32 {
        self.details().map_or(0, |details| details.retry_after_ms)
    }
}
