//! The console's error responses.

use axum::Json;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use serde::Serialize;
use sojourn_base::status::Failure;
use tonic::{Code, Status};

/// An HTTP error response, with a message that the console displays.
#[derive(Debug, Serialize)]
pub(super) struct ConsoleError {
    #[serde(skip)]
    pub(super) status: StatusCode,
    /// The message to show to the operator.
    pub(super) error: String,
}

impl ConsoleError {
    pub(super) fn new(status: StatusCode, error: impl Into<String>) -> Self {
        Self { status, error: error.into() }
    }
}

impl IntoResponse for ConsoleError {
    fn into_response(self) -> Response {
        (self.status, Json(self)).into_response()
    }
}

impl From<Failure> for ConsoleError {
    fn from(failure: Failure) -> Self {
        to_console_error(failure.into_status())
    }
}

pub(super) fn to_console_error(status: Status) -> ConsoleError {
    let code = match status.code() {
        Code::InvalidArgument => StatusCode::BAD_REQUEST,
        Code::PermissionDenied => StatusCode::FORBIDDEN,
        Code::NotFound => StatusCode::NOT_FOUND,
        Code::FailedPrecondition | Code::AlreadyExists | Code::Aborted => StatusCode::CONFLICT,
        Code::Internal => StatusCode::INTERNAL_SERVER_ERROR,
        _ => StatusCode::SERVICE_UNAVAILABLE,
    };
    ConsoleError::new(code, status.message())
}

pub(super) fn login_required_error() -> ConsoleError {
    ConsoleError::new(StatusCode::UNAUTHORIZED, "log in first")
}

pub(super) fn node_starting_error() -> ConsoleError {
    ConsoleError::new(StatusCode::SERVICE_UNAVAILABLE, "the node is starting")
}
