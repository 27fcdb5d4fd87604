//! Converts the model's errors to the failures that clients receive. The model is pure, so it cannot depend on gRPC.

use sojourn_model::session::DecodeError;
use sojourn_model::step::SessionCommandError;

use super::{Failure, Reason, SESSION_ROTATED_MESSAGE};

impl From<SessionCommandError> for Failure {
    fn from(error: SessionCommandError) -> Self {
        match error {
            SessionCommandError::NotFound | SessionCommandError::Expired => Self::not_found(),
            SessionCommandError::Revoked => Self::new(Reason::SessionRevoked, "the session was revoked"),
            SessionCommandError::Rotated => Self::new(Reason::SessionRotated, SESSION_ROTATED_MESSAGE),
            SessionCommandError::AlreadyRotated => {
                let message = "another request has already rotated the session ID; use the new ID";
                Self::new(Reason::SessionAlreadyRotated, message)
            }
            SessionCommandError::AlreadyExists => {
                Self::new(Reason::SessionExists, "a session with this ID already exists, or existed before")
            }
            SessionCommandError::Partial => Self::session_partially_replicated(),
            SessionCommandError::LimitExceeded { field, limit, actual } => {
                let message = format!(
                    "the write would exceed {field}: it needs {actual}, but at most {limit} is allowed"
                );
                let failure = Self::new(Reason::LimitExceeded, message).with_metadata("field", field);
                failure.with_metadata("limit", limit).with_metadata("actual", actual)
            }
            SessionCommandError::InvalidArgument { field, detail } => {
                let message = format!("{field} {detail}");
                let allowed = detail.strip_prefix("must be ").unwrap_or(&detail);
                Self::new(Reason::InvalidField, message)
                    .with_metadata("field", field)
                    .with_metadata("allowed", allowed)
            }
            SessionCommandError::NotAsExpected { index } => {
                let message = format!(
                    "the condition expected_here[{index}] is not met on this replica; nothing was changed"
                );
                Self::new(Reason::NotAsExpected, message).with_metadata("index", index)
            }
        }
    }
}

impl From<DecodeError> for Failure {
    fn from(error: DecodeError) -> Self {
        crate::error!(%error, "cannot decode a record");
        Self::new(Reason::Internal, "this replica cannot decode its record of the session")
    }
}
