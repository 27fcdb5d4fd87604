//! Classifies the client library's errors by what they prove about a request's effect, for the invariant
//! checks.
//!
//! A rejection proves that a write changed nothing only if the client does not retry. With retries, an
//! earlier attempt may have been applied before a later attempt was rejected, so the write's outcome is
//! unknown.

use sojourn_client::Error;

use crate::record::Rejection;

/// Whether a failed request took effect, as far as its error shows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FailureKind {
    /// The replica with this ID applied the write, but too few replicas confirmed it.
    PartialSuccess(u32),
    Rejected(Rejection),
    Unknown,
}

/// Classifies a failed read. The result is always `Rejected`, because a read changes nothing.
pub(super) fn classify_read_error(error: &Error) -> FailureKind {
    FailureKind::Rejected(match error {
        Error::NotFound => Rejection::NotFound,
        Error::Revoked(_) => Rejection::Revoked,
        Error::Rotated(_) => Rejection::Rotated,
        Error::AlreadyRotated(_) => Rejection::AlreadyRotated,
        Error::AlreadyExists => Rejection::AlreadyExists,
        Error::NotYet(_) => Rejection::NotYet,
        Error::InvalidArgument(_) | Error::LimitExceeded(_) | Error::PermissionDenied(_) => {
            Rejection::Invalid
        }
        _ => Rejection::Unavailable,
    })
}

/// Classifies a failed write by whether it took effect. `retries` is true if the client library may have made
/// several attempts.
pub(super) fn classify_write_error(error: &Error, retries: bool) -> FailureKind {
    if let Error::Partial(partial) = error {
        let replica = partial.details.metadata.get("replica_id").and_then(|id| id.parse().ok());
        return replica.map_or(FailureKind::Unknown, FailureKind::PartialSuccess);
    }
    if retries {
        return FailureKind::Unknown;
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
        | Error::PermissionDenied(_) => classify_read_error(error),
        // A reason shows that the node itself rejected the write. Without one, the connection broke at an
        // unknown point.
        Error::Unavailable(details) | Error::Overloaded(details) => {
            let unapplied = !details.metadata.contains_key("applied") && !details.reason.is_empty();
            if unapplied { FailureKind::Rejected(Rejection::Unavailable) } else { FailureKind::Unknown }
        }
        _ => FailureKind::Unknown,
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
        assert_eq!(classify_write_error(&not_ready, false), FailureKind::Rejected(Rejection::Unavailable));
        assert_eq!(classify_write_error(&not_ready, true), FailureKind::Unknown);
        assert_eq!(
            classify_write_error(&Error::Unavailable(error_details("", &[])), false),
            FailureKind::Unknown
        );
        let maybe_applied = Error::Unavailable(error_details("NO_REPLICA", &[("applied", "unknown")]));
        assert_eq!(classify_write_error(&maybe_applied, false), FailureKind::Unknown);
        assert_eq!(classify_write_error(&Error::NotFound, false), FailureKind::Rejected(Rejection::NotFound));
        assert_eq!(classify_write_error(&Error::NotFound, true), FailureKind::Unknown);
        assert_eq!(classify_write_error(&Error::DeadlineExceeded, false), FailureKind::Unknown);
    }

    #[test]
    fn partial_success_identifies_accepting_replica() {
        let details = *error_details("CONSISTENCY_NOT_REACHED", &[("replica_id", "3")]);
        let partial = Error::Partial(Box::new(Partial { details, ..Partial::default() }));
        assert_eq!(classify_write_error(&partial, true), FailureKind::PartialSuccess(3));
    }

    #[test]
    fn timed_out_read_counts_as_rejected() {
        assert_eq!(
            classify_read_error(&Error::DeadlineExceeded),
            FailureKind::Rejected(Rejection::Unavailable)
        );
    }
}
