//! Classifies a failed attempt to decide whether the request may be retried.

use crate::error::Error;

/// The error from one attempt, classified by whether a retry is useful and safe.
#[derive(Debug)]
pub(crate) enum AttemptError {
    /// The request is invalid or the node's response is definitive, so a retry would not help.
    NonRetryable(Error),
    /// The node failed, and the request either had no effect or is safe to repeat.
    Retryable(Error),
    /// The request waited for a congested node, and was not sent.
    Shed(Error),
    /// The node failed, and a write may have been applied. The second field is that node's incarnation (a
    /// number that increases at each restart), if known.
    OutcomeUnknown(Error, Option<u64>),
}

/// Ranks attempt errors from least to most informative. When all attempts of a request fail, the caller gets
/// the error with the highest rank.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum ErrorReportingPriority {
    /// No response arrived in time.
    Timeout,
    /// The attempt failed without a reason from the node, usually because the connection broke.
    ConnectionFailed,
    /// The node reported why it did not execute the request.
    RejectedWithReason,
    /// A write may have been applied. This outranks other retryable errors, so that a later failed attempt
    /// cannot hide the possible write from the caller.
    OutcomeUnknown,
    /// The node's response is definitive, so the request is not retried.
    NonRetryable,
}

impl AttemptError {
    /// Classifies an error from a request that is always safe to repeat, such as a read.
    pub(crate) fn classify_idempotent_request_error(error: Error) -> Self {
        if is_node_failure(&error) { Self::Retryable(error) } else { Self::NonRetryable(error) }
    }

    /// Classifies the error from a write. Returns `OutcomeUnknown` if the node failed and the write may have
    /// been applied. `incarnation` is the restart counter of the node that received the write.
    pub(crate) fn classify_write_error(error: Error, incarnation: Option<u64>) -> Self {
        if may_have_been_applied(&error) {
            Self::classify_possibly_applied_write(error, incarnation)
        } else {
            Self::classify_idempotent_request_error(error)
        }
    }

    /// Classifies the error from a write that may have been applied, for example because no response arrived.
    /// A failure of the node or its connection becomes `OutcomeUnknown`.
    pub(crate) fn classify_possibly_applied_write(error: Error, incarnation: Option<u64>) -> Self {
        match Self::classify_idempotent_request_error(error) {
            Self::Retryable(error) => Self::OutcomeUnknown(error, incarnation),
            other => other,
        }
    }

    /// Classifies an error from contacting one of the seed addresses in the client's configuration. The error
    /// is non-retryable only if the request or the client was rejected. Any other error is retryable, because
    /// the host name may have resolved to a server that is not a node.
    pub(crate) fn classify_endpoint_error(error: Error) -> Self {
        if is_permanent_rejection(&error) { Self::NonRetryable(error) } else { Self::Retryable(error) }
    }

    /// Returns the non-retryable error for a request that cannot be sent, because the routing table has no
    /// nodes.
    pub(crate) fn no_active_nodes() -> Self {
        Self::NonRetryable(Error::unavailable("the layout has no active nodes"))
    }

    pub(super) fn into_error(self) -> Error {
        let (Self::NonRetryable(error)
        | Self::Retryable(error)
        | Self::Shed(error)
        | Self::OutcomeUnknown(error, _)) = self;
        error
    }

    pub(super) fn reporting_priority(&self) -> ErrorReportingPriority {
        match self {
            Self::NonRetryable(_) => ErrorReportingPriority::NonRetryable,
            Self::OutcomeUnknown(..) => ErrorReportingPriority::OutcomeUnknown,
            Self::Retryable(Error::DeadlineExceeded) => ErrorReportingPriority::Timeout,
            Self::Retryable(error) if has_reason_code(error) => ErrorReportingPriority::RejectedWithReason,
            Self::Retryable(_) | Self::Shed(_) => ErrorReportingPriority::ConnectionFailed,
        }
    }
}

/// Returns true if the request or the client was rejected for a reason that applies at every node.
pub(crate) fn is_permanent_rejection(error: &Error) -> bool {
    matches!(
        error,
        Error::InvalidArgument(_) | Error::LimitExceeded(_) | Error::PermissionDenied(_) | Error::Config(_)
    )
}

/// Returns true if the node or its connection caused the failure, so that another node may succeed.
fn is_node_failure(error: &Error) -> bool {
    error.is_retryable() || is_outcome_unknown(error)
}

fn may_have_been_applied(error: &Error) -> bool {
    // `Unavailable` without a reason means that the connection failed, possibly after the node received the
    // request.
    is_outcome_unknown(error) || matches!(error, Error::Unavailable(_)) && !has_reason_code(error)
}

/// Returns true if the client cannot tell whether the request was applied: it timed out, the node's disk
/// failed, or the node itself reports the outcome as unknown.
fn is_outcome_unknown(error: &Error) -> bool {
    // These errors report how many replicas responded, so their outcome is known.
    if matches!(error, Error::Partial(_) | Error::ConsistencyNotReached(_)) {
        return false;
    }
    let applied = error.details().and_then(|details| details.metadata.get("applied"));
    matches!(error, Error::DeadlineExceeded)
        || error.reason() == "STORE_FAILED"
        || applied.is_some_and(|applied| applied == "unknown")
}

fn has_reason_code(error: &Error) -> bool {
    error.details().is_some_and(|details| !details.reason.is_empty())
}
