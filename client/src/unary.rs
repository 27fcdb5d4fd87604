//! Timeouts and errors of unary gRPC requests, which are sent individually instead of over a multiplexed stream.

use std::time::Duration;

use tonic::{Code, Status};
use tonic_types::{ErrorDetails, StatusExt};

use crate::error::{Error, from_unary_failure};
use crate::runtime;

/// Makes the response of a node without `feature` retryable, because another node may be upgraded.
pub(crate) fn skip_older_node(status: Status, feature: &str) -> Status {
    if status.code() != Code::Unimplemented {
        return status;
    }
    let details = ErrorDetails::with_error_info("UNSUPPORTED_REQUEST", "sojourn", []);
    let message = format!("this release has no {feature}; upgrade all nodes first");
    Status::with_error_details(Code::Unavailable, message, details)
}

/// Waits up to `limit` for a gRPC response, and converts a failure into an `Error`.
pub(crate) async fn await_with_timeout<T>(
    limit: Duration,
    response: impl Future<Output = Result<T, Status>>,
) -> Result<T, Error> {
    let deadline = runtime::now() + limit;
    match tokio::time::timeout_at(deadline, response).await {
        // The channel also enforces the timeout that is sent to the node, and its timer may fire before this
        // one.
        Ok(Err(status)) if is_transport_error(&status) && runtime::now() >= deadline => {
            Err(Error::DeadlineExceeded)
        }
        Ok(result) => result.map_err(|status| from_unary_failure(&status)),
        Err(_) => Err(Error::DeadlineExceeded),
    }
}

/// Returns true if `status` comes from the local channel or connection, and not from a node's response.
pub(crate) fn is_transport_error(status: &Status) -> bool {
    std::error::Error::source(status).is_some()
}
