//! Converts failures to client errors: a gRPC status with `google.rpc.ErrorInfo` details, or a
//! `sojourn.session.v1.Error` on a stream. No other module does this conversion.
//!
//! `docs/reference/grpc.md` lists these errors for users.

mod model_errors;
mod reason;

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use sojourn_proto::session::v1 as pb;
use tonic::metadata::MetadataMap;
use tonic::{Code, Status};
use tonic_types::{ErrorDetails, StatusExt};

pub use reason::Reason;

#[doc(hidden)]
pub use crate::compat::status::*;

/// The value of the `domain` field in every `google.rpc.ErrorInfo` that Sojourn returns.
pub const ERROR_INFO_DOMAIN: &str = "sojourn";

/// The error metadata key that lists the regions that were unreachable when the node searched them for a
/// session.
pub const UNREACHABLE_REGIONS_METADATA_KEY: &str = "unasked_regions";

/// The error metadata key for the earliest time at which the ID of an expired or revoked session may be
/// reused. The time is in milliseconds since the Unix epoch.
pub const ID_RESERVED_UNTIL_MS_METADATA_KEY: &str = "id_taken_until_ms";

/// The error metadata key for the reason that a session was revoked.
pub const REVOKE_REASON_METADATA_KEY: &str = "revoke_reason";

/// The value of [`REVOKE_REASON_METADATA_KEY`] for a session that ended because all sessions of its namespace were
/// logged out.
pub const REVOKE_REASON_NAMESPACE_LOGOUT: &str = "namespace";

/// The error message for a request that uses a session ID that a rotation has replaced.
pub(crate) const SESSION_ROTATED_MESSAGE: &str = "the session ID was replaced by a rotation";

/// The error of a failed request: a reason, a message, metadata and a retry delay.
///
/// It never contains session values or secrets. It contains a session ID only if `with_new_session_id` added
/// one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    reason: Reason,
    message: String,
    metadata: BTreeMap<String, String>,
    retry_after_ms: u32,
}

impl Failure {
    /// Creates a failure with a human-readable message. `reason` determines the gRPC status code and the
    /// default retry delay.
    #[must_use]
    pub fn new(reason: Reason, message: impl Into<String>) -> Self {
        let retry_after_ms = reason.retry_after_ms();
        Self { reason, message: message.into(), metadata: BTreeMap::new(), retry_after_ms }
    }

    /// Adds a machine-readable metadata entry.
    #[must_use]
    pub fn with_metadata(mut self, key: &str, value: impl ToString) -> Self {
        self.metadata.insert(key.to_owned(), value.to_string());
        self
    }

    /// Sets how long the client should wait before it retries.
    #[must_use]
    pub fn retry_after(mut self, wait: Duration) -> Self {
        self.retry_after_ms = u32::try_from(wait.as_micros().div_ceil(1_000)).unwrap_or(u32::MAX);
        self
    }

    /// Creates an `INVALID_FIELD` failure that names the request field and describes its allowed values.
    #[must_use]
    pub fn invalid_field(field: &str, allowed: &str) -> Self {
        let message = format!("{field} must be {allowed}");
        Self::new(Reason::InvalidField, message)
            .with_metadata("field", field)
            .with_metadata("allowed", allowed)
    }

    /// Returns whether the failure guarantees that the request had no effect. For example, an invalid
    /// argument or a failed precondition guarantees that, but a timeout does not.
    #[must_use]
    pub fn guarantees_no_effect(&self) -> bool {
        use Code::{Aborted, AlreadyExists, FailedPrecondition, InvalidArgument, NotFound};
        matches!(
            self.reason.code(),
            Aborted | AlreadyExists | FailedPrecondition | InvalidArgument | NotFound
        )
    }

    /// Adds the ID of a newly created or rotated session to a `CONSISTENCY_NOT_REACHED` failure. Returns
    /// other failures unchanged.
    ///
    /// That failure means that the write was applied, although too few replicas confirmed it. The client
    /// therefore needs the ID to use or revoke the session.
    #[must_use]
    pub fn with_new_session_id(self, session_id: &str) -> Self {
        if self.reason == Reason::ConsistencyNotReached {
            self.with_metadata("session_id", session_id)
        } else {
            self
        }
    }

    /// Creates the failure for a session ID that is unknown or has expired.
    #[must_use]
    pub fn not_found() -> Self {
        Self::new(Reason::SessionNotFound, "no live session has this ID; it is unknown or has expired")
    }

    /// Creates the failure for a session ID that a rotation has replaced. `at_ms` is the time of the
    /// rotation, in milliseconds since the Unix epoch.
    #[must_use]
    pub fn session_rotated(at_ms: u64) -> Self {
        Self::new(Reason::SessionRotated, SESSION_ROTATED_MESSAGE).with_metadata("rotated_at_ms", at_ms)
    }

    /// Creates the failure for a session that this replica has received only partially, and is still
    /// fetching.
    #[must_use]
    pub fn session_partially_replicated() -> Self {
        let message = "this replica has only a part of the session and is fetching the rest";
        Self::new(Reason::SessionIncomplete, message)
    }

    /// Returns the machine-readable reason for the failure.
    #[must_use]
    pub fn reason(&self) -> Reason {
        self.reason
    }

    /// Returns the metadata value for the key `name`, if present.
    #[must_use]
    pub fn metadata_value(&self, name: &str) -> Option<&str> {
        self.metadata.get(name).map(String::as_str)
    }

    /// Converts the failure to a gRPC status with error details.
    #[must_use]
    pub fn into_status(self) -> Status {
        to_grpc_status(self.into_error())
    }

    /// Converts the failure to the protobuf `Error` that streams and batch responses use.
    #[must_use]
    pub fn into_error(self) -> pb::Error {
        pb::Error {
            code: self.reason.code().into(),
            message: self.message,
            reason: self.reason.as_str().to_owned(),
            metadata: self.metadata,
            retry_after_ms: self.retry_after_ms,
        }
    }
}

impl From<pb::Error> for Failure {
    /// Converts an error that another node returned. An unknown reason becomes `Reason::Internal`.
    fn from(error: pb::Error) -> Self {
        let known = Reason::ALL.iter().find(|reason| reason.as_str() == error.reason);
        Self {
            reason: known.copied().unwrap_or(Reason::Internal),
            message: error.message,
            metadata: error.metadata,
            retry_after_ms: error.retry_after_ms,
        }
    }
}

/// Converts the protobuf `Error` from a stream or batch response to the equivalent gRPC status.
#[must_use]
pub fn to_grpc_status(error: pb::Error) -> Status {
    // Repeat the reason as plain metadata, for clients that cannot decode the binary details.
    let mut trailers = MetadataMap::new();
    if let Ok(reason) = error.reason.parse() {
        trailers.insert(sojourn_proto::metadata::REASON, reason);
    }
    let metadata: HashMap<String, String> = error.metadata.into_iter().collect();
    let mut details = ErrorDetails::with_error_info(error.reason, ERROR_INFO_DOMAIN, metadata);
    if error.retry_after_ms > 0 {
        details.set_retry_info(Some(Duration::from_millis(error.retry_after_ms.into())));
    }
    Status::with_error_details_and_metadata(Code::from_i32(error.code), error.message, details, trailers)
}

#[cfg(test)]
mod tests;
