//! Web session errors, and the HTTP responses that they map to.

use axum_core::response::{IntoResponse, Response};
use http::StatusCode;
use thiserror::Error;

use crate::error::Error;

/// An error from using a web session. It never contains session IDs or values.
///
/// As an axum response, it has one of these statuses:
///
/// - 401 or 409 if the session ended or its ID was replaced;
/// - 413 if the data exceeds the namespace's limits;
/// - 500 for other application errors;
/// - 503 if a retry may help.
#[derive(Clone, Debug, Error)]
#[non_exhaustive]
pub enum WebError {
    /// A node rejected the request or was unreachable.
    #[error("session request failed: {0}")]
    Client(#[from] Error),
    /// The session was revoked or expired during this request. Nothing was written.
    #[error("the session was revoked or expired during the request; nothing was written")]
    Ended,
    /// This request used a session ID that a login has just replaced. Nothing was written.
    #[error("the request used a session ID that a login has just replaced; nothing was written")]
    Superseded,
    /// The handler has already returned its response, so further changes cannot be saved.
    #[error("the session cannot be changed after the handler has returned its response")]
    Closed,
    /// A value cannot be serialized as JSON.
    #[error("cannot serialize {name:?} as JSON")]
    Encode {
        /// The name of the attribute or Rust type that could not be serialized.
        name: String,
    },
    /// The session's data cannot be deserialized as the requested type.
    #[error("cannot deserialize {name:?} from the session")]
    Decode {
        /// The name of the attribute or Rust type that could not be deserialized.
        name: String,
    },
}

impl WebError {
    pub(super) fn serialization_error(name: &str) -> Self {
        Self::Encode { name: name.to_owned() }
    }

    pub(super) fn deserialization_error(name: &str) -> Self {
        Self::Decode { name: name.to_owned() }
    }

    /// Returns the HTTP status code for this error.
    #[must_use]
    pub fn status(&self) -> StatusCode {
        match self {
            Self::Ended => StatusCode::UNAUTHORIZED,
            Self::Superseded => StatusCode::CONFLICT,
            Self::Client(Error::LimitExceeded(_)) => StatusCode::PAYLOAD_TOO_LARGE,
            Self::Client(Error::InvalidArgument(_) | Error::PermissionDenied(_))
            | Self::Closed
            | Self::Encode { .. }
            | Self::Decode { .. } => StatusCode::INTERNAL_SERVER_ERROR,
            Self::Client(_) => StatusCode::SERVICE_UNAVAILABLE,
        }
    }
}

impl IntoResponse for WebError {
    fn into_response(self) -> Response {
        let body = match self {
            Self::Client(Error::LimitExceeded(_)) => "the data is too large to store in the session\n",
            _ => "the session is not available\n",
        };
        (self.status(), body).into_response()
    }
}

/// A response extension that indicates that the request's session changes were not saved. The extensions also
/// contain a [`WebError`] with the cause.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NotSaved {
    /// The session was revoked or expired during the request.
    Ended,
    /// The request's session ID was no longer valid, because a login in another request had just replaced it.
    Superseded,
    /// Saving the session failed. The write may still have been applied, unless the accompanying [`WebError`]
    /// shows that a node rejected it.
    Unwritten,
    /// The logout failed, or too few replicas confirmed it. The session may stay valid until it expires.
    NotLoggedOut,
}
