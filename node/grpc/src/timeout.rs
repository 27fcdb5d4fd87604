//! Parses the `grpc-timeout` request header.

use std::time::Duration;

use sojourn_base::status::Failure;
use tonic::Status;
use tonic::metadata::MetadataMap;

/// Returns the timeout that the client sent, if any. Fails if the header is malformed.
pub(super) fn request_timeout(metadata: &MetadataMap) -> Result<Option<Duration>, Status> {
    let Some(header) = metadata.get("grpc-timeout") else { return Ok(None) };
    let parsed = header.to_str().ok().and_then(parse_grpc_timeout);
    let malformed =
        || Failure::invalid_field("grpc-timeout", "at most 8 digits followed by a unit (H, M, S, m, u or n)");
    parsed.map(Some).ok_or_else(|| malformed().into_status())
}

/// Returns the timeout of a request that is not decoded yet. Its handler reports a malformed one.
#[must_use]
pub fn timeout_from_headers(headers: &http::HeaderMap) -> Option<Duration> {
    parse_grpc_timeout(headers.get("grpc-timeout")?.to_str().ok()?)
}

/// Parses a `grpc-timeout` value: at most 8 digits followed by a unit, as the gRPC over HTTP/2 specification
/// defines it.
fn parse_grpc_timeout(header: &str) -> Option<Duration> {
    let (digits, unit) = header.split_at_checked(header.len().checked_sub(1)?)?;
    if digits.is_empty() || digits.len() > 8 || !digits.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    let amount: u64 = digits.parse().ok()?;
    match unit {
        "H" => Some(Duration::from_secs(amount * 3_600)),
        "M" => Some(Duration::from_secs(amount * 60)),
        "S" => Some(Duration::from_secs(amount)),
        "m" => Some(Duration::from_millis(amount)),
        "u" => Some(Duration::from_micros(amount)),
        "n" => Some(Duration::from_nanos(amount)),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn grpc_timeouts_are_parsed() {
        assert_eq!(parse_grpc_timeout("1H"), Some(Duration::from_secs(3_600)));
        assert_eq!(parse_grpc_timeout("250m"), Some(Duration::from_millis(250)));
        assert_eq!(parse_grpc_timeout("99999999n"), Some(Duration::from_nanos(99_999_999)));
        for bad in ["", "m", "1", "1x", "-1m", "123456789m", "1é"] {
            assert_eq!(parse_grpc_timeout(bad), None, "{bad}");
        }
    }
}
