//! Classifies the client library's errors by what they prove about a request's effect, for the invariant
//! checks.
//!
//! A rejection proves that a write changed nothing only if the client does not retry. With retries, an
//! earlier attempt may have been applied before a later attempt was rejected, so the write's outcome is
//! unknown.

use sojourn_client::Error;
use sojourn_node::status::REVOKE_REASON_METADATA_KEY;

use crate::internal::plan::Action;
use crate::internal::record::RequestRejectionReason;

/// What a request's error implies about the request: it was rejected, was applied, or may have been applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FailedRequestOutcome {
    /// The replica with this ID applied the write, but too few replicas confirmed it.
    PartialSuccess(u32),
    Rejected(RequestRejectionReason),
    PossiblyApplied,
}

/// Classifies the client error from a failed read. A read changes nothing, so every error counts as a
/// definite rejection. Errors without a more specific reason become `Rejection::Unavailable`.
pub(super) fn classify_read_error(error: &Error) -> FailedRequestOutcome {
    FailedRequestOutcome::Rejected(match error {
        Error::NotFound => RequestRejectionReason::NotFound,
        Error::Revoked(_) => RequestRejectionReason::Revoked,
        Error::Rotated(_) => RequestRejectionReason::IdRotated,
        Error::AlreadyRotated(_) => RequestRejectionReason::SessionIdAlreadyRotatedOnce,
        Error::AlreadyExists => RequestRejectionReason::AlreadyExists,
        Error::NotYet(_) => RequestRejectionReason::ReplicaBehindCausalToken,
        Error::InvalidArgument(_)
        | Error::LimitExceeded(_)
        | Error::LoginNeeded(_)
        | Error::PermissionDenied(_) => RequestRejectionReason::InvalidRequest,
        _ => RequestRejectionReason::Unavailable,
    })
}

/// Classifies a failed write by whether it took effect. `retries` is true if the client library may have made
/// several attempts.
pub(super) fn classify_write_error(error: &Error, retries: bool) -> FailedRequestOutcome {
    if let Error::Partial(partial) = error {
        let replica = partial.details.metadata.get("replica_id").and_then(|id| id.parse().ok());
        return replica.map_or(FailedRequestOutcome::PossiblyApplied, FailedRequestOutcome::PartialSuccess);
    }
    if retries {
        return FailedRequestOutcome::PossiblyApplied;
    }
    match error {
        Error::NotFound
        | Error::Revoked(_)
        | Error::Rotated(_)
        | Error::AlreadyRotated(_)
        | Error::AlreadyExists
        | Error::NotYet(_)
        | Error::InvalidArgument(_)
        | Error::LimitExceeded(_)
        | Error::LoginNeeded(_)
        | Error::PermissionDenied(_) => classify_read_error(error),
        // A reason shows that the node itself rejected the write. Without one, the connection broke at an
        // unknown point.
        Error::Unavailable(details) | Error::Overloaded(details) => {
            let unapplied = !details.metadata.contains_key("applied") && !details.reason.is_empty();
            if unapplied {
                FailedRequestOutcome::Rejected(RequestRejectionReason::Unavailable)
            } else {
                FailedRequestOutcome::PossiblyApplied
            }
        }
        _ => FailedRequestOutcome::PossiblyApplied,
    }
}

/// Returns why the session has ended, if the error reports that it has.
pub(super) fn reported_ending(error: &Error, action: Action) -> Option<String> {
    match error {
        Error::Revoked(details) => details.metadata.get(REVOKE_REASON_METADATA_KEY).cloned(),
        Error::Rotated(_) if action == Action::Refresh => Some("replaced_id".into()),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use sojourn_client::{Details, Partial};

    use super::*;

    fn error_details(reason: &str, metadata: &[(&str, &str)]) -> Box<Details> {
        let metadata = metadata.iter().map(|(key, value)| ((*key).into(), (*value).into())).collect();
        Box::new(Details { reason: reason.into(), metadata, ..Details::default() })
    }

    #[test]
    fn write_is_rejected_only_by_explicit_error_without_retries() {
        let not_ready = Error::Unavailable(error_details("NOT_READY", &[]));
        assert_eq!(
            classify_write_error(&not_ready, false),
            FailedRequestOutcome::Rejected(RequestRejectionReason::Unavailable)
        );
        assert_eq!(classify_write_error(&not_ready, true), FailedRequestOutcome::PossiblyApplied);
        assert_eq!(
            classify_write_error(&Error::Unavailable(error_details("", &[])), false),
            FailedRequestOutcome::PossiblyApplied
        );
        let maybe_applied = Error::Unavailable(error_details("NO_REPLICA", &[("applied", "unknown")]));
        assert_eq!(classify_write_error(&maybe_applied, false), FailedRequestOutcome::PossiblyApplied);
        assert_eq!(
            classify_write_error(&Error::NotFound, false),
            FailedRequestOutcome::Rejected(RequestRejectionReason::NotFound)
        );
        assert_eq!(classify_write_error(&Error::NotFound, true), FailedRequestOutcome::PossiblyApplied);
        assert_eq!(
            classify_write_error(&Error::DeadlineExceeded, false),
            FailedRequestOutcome::PossiblyApplied
        );
    }

    #[test]
    fn partial_success_identifies_accepting_replica() {
        let details = *error_details("CONSISTENCY_NOT_REACHED", &[("replica_id", "3")]);
        let partial = Error::Partial(Box::new(Partial { details, ..Partial::default() }));
        assert_eq!(classify_write_error(&partial, true), FailedRequestOutcome::PartialSuccess(3));
    }

    #[test]
    fn timed_out_read_counts_as_rejected() {
        assert_eq!(
            classify_read_error(&Error::DeadlineExceeded),
            FailedRequestOutcome::Rejected(RequestRejectionReason::Unavailable)
        );
    }
}
