use std::collections::BTreeSet;

use super::*;

#[test]
fn every_reason_converts_to_grpc_status_and_stream_error() {
    for reason in Reason::ALL {
        let failure = Failure::new(*reason, "what went wrong").with_metadata("field", "namespace");
        let error = failure.clone().into_error();
        assert_eq!(error.code, i32::from(reason.code()));
        assert_eq!(error.reason, reason.as_str());
        let status = failure.into_status();
        assert_eq!(status.code(), reason.code());
        assert_eq!(status.message(), "what went wrong");
        let details = status.get_error_details();
        let info = details.error_info().expect("ErrorInfo");
        assert_eq!((info.reason.as_str(), info.domain.as_str()), (reason.as_str(), "sojourn"));
        assert_eq!(info.metadata.get("field").map(String::as_str), Some("namespace"));
        let retry_ms =
            details.retry_info().and_then(|retry| retry.retry_delay).map(|delay| delay.as_millis());
        assert_eq!(retry_ms.unwrap_or(0), u128::from(error.retry_after_ms));
    }
}

#[test]
fn reasons_have_distinct_names() {
    let names: BTreeSet<_> = Reason::ALL.iter().map(|reason| reason.as_str()).collect();
    assert_eq!(names.len(), Reason::ALL.len());
}

#[test]
fn only_transient_reasons_have_retry_delay() {
    for reason in Reason::ALL {
        let is_transient = matches!(reason.code(), Code::Unavailable | Code::ResourceExhausted);
        assert_eq!(reason.retry_after_ms() > 0, is_transient, "{}", reason.as_str());
    }
}

/// The error table in `docs/reference/grpc.md` must list every reason with its status code.
#[test]
fn grpc_reference_lists_every_reason() {
    let table = include_str!("../../../../docs/reference/grpc.md");
    for reason in Reason::ALL {
        let code = format!("{:?}", reason.code());
        let upper_snake_case = code.chars().fold(String::new(), |mut name, letter| {
            if letter.is_uppercase() && !name.is_empty() {
                name.push('_');
            }
            name.push(letter.to_ascii_uppercase());
            name
        });
        let row = table.lines().find(|line| line.starts_with(&format!("| `{}` |", reason.as_str())));
        assert!(
            row.is_some_and(|row| row.contains(&format!("| `{upper_snake_case}` |"))),
            "{}",
            reason.as_str()
        );
    }
}
