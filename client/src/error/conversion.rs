//! Maps gRPC status codes and error reasons to [`enum@Error`], following the table in docs/reference/grpc.md.

use sojourn_proto::session::v1;
use tonic::{Code, Status};

use super::{Details, Error, Partial, details};

/// Converts a protobuf error message into an `Error`. Nodes send such a message when one request in a stream
/// or batch fails.
pub(crate) fn from_wire(error: v1::Error) -> Error {
    let details = Details {
        message: error.message,
        reason: error.reason,
        metadata: error.metadata,
        retry_after_ms: error.retry_after_ms,
    };
    error_from_reason_code(Code::from_i32(error.code), details)
}

/// Converts a gRPC status that a node returned into an `Error`.
fn from_status(status: &Status) -> Error {
    error_from_reason_code(status.code(), details::error_details_from_status(status))
}

/// Converts the failure of a connection or a whole stream into an `Error`. The result is retryable, unless
/// the node denied this client access.
pub(crate) fn from_stream_failure(status: &Status) -> Error {
    match (from_status(status), root_cause_message(status)) {
        (error @ Error::PermissionDenied(_), _) => error,
        (_, Some(cause)) => Error::unavailable(cause),
        (error, None) if error.is_retryable() => error,
        (error, None) => Error::unavailable(format!("the stream failed: {error}")),
    }
}

/// Converts the failure of a unary request into an `Error`. `status` is either a node's response or a
/// transport error.
pub(crate) fn from_unary_failure(status: &Status) -> Error {
    if std::error::Error::source(status).is_some() {
        from_stream_failure(status)
    } else {
        from_status(status)
    }
}

/// Returns the message of the innermost source error, which is more specific than "transport error".
fn root_cause_message(status: &Status) -> Option<String> {
    let mut cause = std::error::Error::source(status)?;
    while let Some(next) = cause.source() {
        cause = next;
    }
    Some(cause.to_string())
}

/// Chooses the `Error` variant from the node's reason code in `details`. Falls back to the gRPC status code
/// if the reason has no variant of its own.
fn error_from_reason_code(code: Code, details: Details) -> Error {
    let details = Box::new(details);
    match details.reason.as_str() {
        "SESSION_NOT_FOUND" => Error::NotFound,
        "SESSION_REVOKED" => Error::Revoked(details),
        "SESSION_ROTATED" => Error::Rotated(details),
        "SESSION_ALREADY_ROTATED" => Error::AlreadyRotated(details),
        "SESSION_EXISTS" => Error::AlreadyExists,
        "NOT_AS_EXPECTED" => Error::NotAsExpected(details),
        "NOT_YET" => Error::NotYet(details),
        "CONSISTENCY_NOT_REACHED" => Error::Partial(Box::new(Partial::new(*details))),
        "READ_CONSISTENCY_NOT_REACHED" => Error::ConsistencyNotReached(details),
        "REVOCATIONS_TOO_STALE" => Error::RevocationsTooStale(details),
        "LOGIN_NEEDED" => Error::LoginNeeded(details),
        "LIMIT_EXCEEDED" => Error::LimitExceeded(details),
        "ADOPTED_ID_REFUSED" => Error::InvalidArgument(details),
        "OVERLOADED" => Error::Overloaded(details),
        _ => error_from_grpc_code(code, details),
    }
}

fn error_from_grpc_code(code: Code, details: Box<Details>) -> Error {
    match code {
        Code::InvalidArgument => Error::InvalidArgument(details),
        Code::OutOfRange => Error::LimitExceeded(details),
        Code::NotFound => Error::NotFound,
        Code::AlreadyExists => Error::AlreadyExists,
        Code::PermissionDenied | Code::Unauthenticated => Error::PermissionDenied(details),
        Code::ResourceExhausted => Error::Overloaded(details),
        Code::Unavailable => Error::Unavailable(details),
        Code::DeadlineExceeded => Error::DeadlineExceeded,
        _ => Error::Server(details),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    fn error_from_wire(code: Code, reason: &str, retry_after_ms: u32) -> Error {
        let metadata = BTreeMap::from([("limit".to_owned(), "4096".to_owned())]);
        from_wire(v1::Error {
            code: code as i32,
            message: "m".into(),
            reason: reason.into(),
            metadata,
            retry_after_ms,
        })
    }

    #[test]
    fn reason_selects_error_variant() {
        assert!(matches!(error_from_wire(Code::NotFound, "SESSION_NOT_FOUND", 0), Error::NotFound));
        assert!(matches!(error_from_wire(Code::FailedPrecondition, "SESSION_REVOKED", 0), Error::Revoked(_)));
        let rotated = error_from_wire(Code::FailedPrecondition, "SESSION_ROTATED", 0);
        assert!(matches!(rotated, Error::Rotated(_)) && rotated.is_gone());
        let raced = error_from_wire(Code::FailedPrecondition, "SESSION_ALREADY_ROTATED", 0);
        assert!(matches!(raced, Error::AlreadyRotated(_)) && !raced.is_gone());
        assert!(matches!(error_from_wire(Code::AlreadyExists, "SESSION_EXISTS", 0), Error::AlreadyExists));
        assert!(matches!(error_from_wire(Code::Unavailable, "NOT_YET", 5), Error::NotYet(_)));
        let shortfall = error_from_wire(Code::DeadlineExceeded, "CONSISTENCY_NOT_REACHED", 0);
        assert!(matches!(shortfall, Error::Partial(_)));
        assert!(!shortfall.is_retryable(), "a partially applied write must not be retryable");
    }

    #[test]
    fn overload_is_retryable_but_exceeded_limit_is_not() {
        let limit = error_from_wire(Code::InvalidArgument, "LIMIT_EXCEEDED", 0);
        assert!(!limit.is_retryable());
        assert_eq!(limit.details().and_then(|details| details.metadata.get("limit")).unwrap(), "4096");
        let overload = error_from_wire(Code::ResourceExhausted, "OVERLOADED", 20);
        assert!(overload.is_retryable());
        assert_eq!(overload.retry_after_ms(), 20);
    }

    #[test]
    fn an_unknown_reason_falls_back_on_its_code() {
        assert!(matches!(
            error_from_wire(Code::InvalidArgument, "SOMETHING_NEW", 0),
            Error::InvalidArgument(_)
        ));
        assert!(matches!(error_from_wire(Code::FailedPrecondition, "SOMETHING_NEW", 0), Error::Server(_)));
        assert!(
            matches!(error_from_wire(Code::Ok, "", 0), Error::Server(_)),
            "an error with code OK must not be treated as success"
        );
    }
}
