//! Reads the `ErrorInfo` and `RetryInfo` details of a gRPC status.

use tonic::Status;
use tonic_types::StatusExt;

use super::Details;

/// Returns the message and details of `status`. Details that cannot be decoded are omitted.
pub(super) fn error_details_from_status(status: &Status) -> Details {
    let mut details = Details { message: status.message().to_owned(), ..Details::default() };
    if let Some(info) = status.get_details_error_info() {
        details.reason = info.reason;
        details.metadata = info.metadata.into_iter().collect();
    }
    if let Some(delay) = status.get_details_retry_info().and_then(|info| info.retry_delay) {
        details.retry_after_ms = u32::try_from(delay.as_millis()).unwrap_or(u32::MAX);
    }
    details
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tonic::Code;
    use tonic_types::ErrorDetails;

    use super::*;

    #[test]
    fn reads_reason_metadata_and_retry_delay() {
        let metadata = [("field".to_owned(), "value".to_owned())];
        let mut sent = ErrorDetails::with_error_info("LIMIT_EXCEEDED", "sojourn", metadata);
        sent.set_retry_info(Some(Duration::from_millis(1_005)));
        let details = error_details_from_status(&Status::with_error_details(
            Code::ResourceExhausted,
            "too large",
            sent,
        ));
        assert_eq!((details.reason.as_str(), details.retry_after_ms), ("LIMIT_EXCEEDED", 1_005));
        assert_eq!(details.metadata["field"], "value");
    }

    #[test]
    fn omits_undecodable_details() {
        let details =
            error_details_from_status(&Status::with_details(Code::Internal, "m", vec![0xff; 9].into()));
        assert_eq!(details, Details { message: "m".into(), ..Details::default() });
    }
}
