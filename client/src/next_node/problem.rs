//! Classifies a failed attempt to decide whether the request may be retried.

use crate::error::Error;

/// The error from one attempt, classified by whether a retry is useful and safe.
#[derive(Debug)]
pub(crate) enum Problem {
    /// The request is invalid or the node's response is definitive, so a retry would not help.
    Final(Error),
    /// The node failed, and the request either had no effect or is safe to repeat.
    NotDone(Error),
    /// The node failed, and a write may have been applied. The number is the incarnation of the node that
    /// received the write, if known.
    Unknown(Error, Option<u32>),
}

/// How informative an error is for the caller, from least to most.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Says {
    /// No response arrived in time.
    Silence,
    /// The attempt failed without a reason from the node, usually because the connection broke.
    Broken,
    /// The node reported why it did not execute the request.
    Reason,
    /// A write may have been applied. A later failure must not hide this from the caller.
    Doubt,
    /// The node gave a definitive response.
    Answer,
}

impl Problem {
    /// Classifies an error from a request that is always safe to repeat, such as a read.
    pub(crate) fn of(error: Error) -> Self {
        if is_of_the_node(&error) { Self::NotDone(error) } else { Self::Final(error) }
    }

    /// Classifies an error from a write, and preserves the fact that the write may have been applied.
    /// `incarnation` belongs to the node that received the write.
    pub(crate) fn of_write(error: Error, incarnation: Option<u32>) -> Self {
        if leaves_doubt(&error) { Self::in_doubt(error, incarnation) } else { Self::of(error) }
    }

    /// Classifies an error from a write that was sent but got no response.
    pub(crate) fn in_doubt(error: Error, incarnation: Option<u32>) -> Self {
        match Self::of(error) {
            Self::NotDone(error) => Self::Unknown(error, incarnation),
            problem => problem,
        }
    }

    /// Classifies an error from a configured endpoint. Only a rejection of the request or the client is
    /// final. After any other error, the endpoint's host name may point to a server that is not a node.
    pub(crate) fn of_endpoint(error: Error) -> Self {
        if is_refusal(&error) { Self::Final(error) } else { Self::NotDone(error) }
    }

    /// Returns the final error for a layout that has no node to send the request to.
    pub(crate) fn no_node() -> Self {
        Self::Final(Error::unavailable("the layout has no active nodes"))
    }

    pub(super) fn into_error(self) -> Error {
        let (Self::Final(error) | Self::NotDone(error) | Self::Unknown(error, _)) = self;
        error
    }

    pub(super) fn says(&self) -> Says {
        match self {
            Self::Final(_) => Says::Answer,
            Self::Unknown(..) => Says::Doubt,
            Self::NotDone(Error::DeadlineExceeded) => Says::Silence,
            Self::NotDone(error) if has_reason(error) => Says::Reason,
            Self::NotDone(_) => Says::Broken,
        }
    }
}

/// Returns true if the request or the client was rejected for a reason that applies at every node.
pub(crate) fn is_refusal(error: &Error) -> bool {
    matches!(
        error,
        Error::InvalidArgument(_) | Error::LimitExceeded(_) | Error::PermissionDenied(_) | Error::Config(_)
    )
}

/// Returns true if the node or its connection caused the failure, so that another node may succeed.
fn is_of_the_node(error: &Error) -> bool {
    error.is_retryable() || is_outcome_unknown(error)
}

fn leaves_doubt(error: &Error) -> bool {
    // `Unavailable` without a reason means that the connection failed, possibly after the node received the
    // request.
    is_outcome_unknown(error) || matches!(error, Error::Unavailable(_)) && !has_reason(error)
}

/// Returns true if the request timed out, the node's disk failed, or the node itself reports the outcome as
/// unknown.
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

fn has_reason(error: &Error) -> bool {
    error.details().is_some_and(|details| !details.reason.is_empty())
}
