//! Converts the model's errors to the failures that clients receive. The model is pure, so it cannot depend on gRPC.

use sojourn_model::session::DecodeError;
use sojourn_model::step::StepError;

use super::{Failure, Reason, SESSION_ROTATED_MESSAGE};

impl From<StepError> for Failure {
    fn from(error: StepError) -> Self {
        match error {
            StepError::NotFound | StepError::Expired => Self::not_found(),
            StepError::Revoked => Self::new(Reason::SessionRevoked, "the session was revoked"),
            StepError::Rotated => Self::new(Reason::SessionRotated, SESSION_ROTATED_MESSAGE),
            StepError::AlreadyRotated => {
                let message = "another request has already rotated the session ID; use the new ID";
                Self::new(Reason::SessionAlreadyRotated, message)
            }
            StepError::AlreadyExists => {
                Self::new(Reason::SessionExists, "a session with this ID already exists, or existed before")
            }
            StepError::Partial => Self::session_incomplete(),
            StepError::LimitExceeded { field, limit, actual } => {
                let message = format!(
                    "the write would exceed {field}: it needs {actual}, but at most {limit} is allowed"
                );
                let failure = Self::new(Reason::LimitExceeded, message).with_metadata("field", field);
                failure.with_metadata("limit", limit).with_metadata("actual", actual)
            }
            StepError::InvalidArgument { field, detail } => {
                let message = format!("{field} {detail}");
                let allowed = detail.strip_prefix("must be ").unwrap_or(&detail);
                Self::new(Reason::InvalidField, message)
                    .with_metadata("field", field)
                    .with_metadata("allowed", allowed)
            }
            StepError::NotAsExpected { index } => {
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
