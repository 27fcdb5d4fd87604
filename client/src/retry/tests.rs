//! Tests for which failures are retried, when retries stop, and which error is returned.

use std::collections::BTreeMap;
use std::future::ready;
use std::time::Duration;

use super::*;
use crate::config::{ClientConfig, TlsConfig};
use crate::error::Details;
use crate::runtime::{self, Environment};

fn details_with_reason(reason: &str) -> Box<Details> {
    Box::new(Details { reason: reason.to_owned(), ..Details::default() })
}

fn not_ready_error() -> Error {
    Error::Unavailable(details_with_reason("NOT_READY"))
}

fn connection_error() -> Error {
    Error::unavailable("the connection broke")
}

fn limits_without_backoff(attempts_max: u32, deadline: Option<Instant>) -> RetryLimits<'static> {
    RetryLimits { attempts_max, deadline, backoff: None }
}

/// Simulates one node per error, each failing in turn. Returns the resulting error and the number of nodes
/// tried.
async fn run_failing_nodes(errors: Vec<AttemptError>) -> (Error, usize) {
    let mut tried = 0;
    let error = try_each_node(errors, None, |problem| {
        tried += 1;
        ready(Err::<(), _>(problem))
    });
    (error.await.unwrap_err(), tried)
}

#[test]
fn node_errors_are_retryable_and_request_errors_are_final() {
    let applied = BTreeMap::from([("applied".to_owned(), "unknown".to_owned())]);
    let node_errors = [
        connection_error(),
        not_ready_error(),
        Error::Overloaded(details_with_reason("OVERLOADED")),
        Error::RevocationsTooStale(details_with_reason("REVOCATIONS_TOO_STALE")),
        Error::DeadlineExceeded,
        Error::Server(details_with_reason("STORE_FAILED")),
        Error::Unavailable(Box::new(Details { metadata: applied, ..*details_with_reason("NO_REPLICA") })),
    ];
    for error in node_errors {
        assert!(
            matches!(
                AttemptError::classify_idempotent_request_error(error.clone()),
                AttemptError::Retryable(_)
            ),
            "{error:?}"
        );
        assert!(
            !matches!(AttemptError::classify_write_error(error.clone(), None), AttemptError::NonRetryable(_)),
            "{error:?}"
        );
        assert!(
            matches!(AttemptError::classify_endpoint_error(error.clone()), AttemptError::Retryable(_)),
            "{error:?}"
        );
    }
    let request_errors = [
        Error::NotFound,
        Error::AlreadyExists,
        Error::Revoked(details_with_reason("SESSION_REVOKED")),
        Error::NotYet(details_with_reason("NOT_YET")),
        Error::ConsistencyNotReached(details_with_reason("READ_CONSISTENCY_NOT_REACHED")),
        Error::InvalidArgument(details_with_reason("INVALID_FIELD")),
        Error::LimitExceeded(details_with_reason("LIMIT_EXCEEDED")),
        Error::PermissionDenied(details_with_reason("BAD_CERTIFICATE")),
        Error::Server(details_with_reason("INTERNAL")),
    ];
    for error in request_errors {
        assert!(
            matches!(
                AttemptError::classify_idempotent_request_error(error.clone()),
                AttemptError::NonRetryable(_)
            ),
            "{error:?}"
        );
        assert!(
            matches!(AttemptError::classify_write_error(error.clone(), None), AttemptError::NonRetryable(_)),
            "{error:?}"
        );
        assert!(
            matches!(
                AttemptError::classify_possibly_applied_write(error.clone(), None),
                AttemptError::NonRetryable(_)
            ),
            "{error:?}"
        );
    }
}

#[test]
fn write_outcome_is_unknown_unless_node_rejects_it() {
    let of_write = |error| AttemptError::classify_write_error(error, Some(7));
    assert!(matches!(of_write(Error::DeadlineExceeded), AttemptError::OutcomeUnknown(_, Some(7))));
    assert!(matches!(
        of_write(Error::Server(details_with_reason("STORE_FAILED"))),
        AttemptError::OutcomeUnknown(..)
    ));
    assert!(matches!(of_write(connection_error()), AttemptError::OutcomeUnknown(..)));
    assert!(matches!(of_write(not_ready_error()), AttemptError::Retryable(_)));
}

#[test]
fn endpoint_error_is_final_only_for_permanent_rejection() {
    let foreign = Error::Server(Details::from_message("unknown service"));
    assert!(matches!(AttemptError::classify_endpoint_error(foreign), AttemptError::Retryable(_)));
    let denied = Error::PermissionDenied(details_with_reason("BAD_CERTIFICATE"));
    assert!(matches!(AttemptError::classify_endpoint_error(denied), AttemptError::NonRetryable(_)));
}

#[tokio::test]
async fn tries_nodes_in_order_until_one_succeeds() {
    let mut tried = Vec::new();
    let response = try_each_node(vec![1, 2, 3, 4], None, |node| {
        tried.push(node);
        ready(if node == 3 {
            Ok(node)
        } else {
            Err(AttemptError::classify_idempotent_request_error(not_ready_error()))
        })
    });
    assert_eq!(response.await.unwrap(), 3);
    assert_eq!(tried, [1, 2, 3]);
}

#[tokio::test]
async fn tries_each_node_once_and_stops_at_final_error() {
    let (error, tried) = run_failing_nodes(vec![
        AttemptError::classify_idempotent_request_error(not_ready_error()),
        AttemptError::classify_idempotent_request_error(not_ready_error()),
    ])
    .await;
    assert_eq!((error.reason(), tried), ("NOT_READY", 2));
    let (error, tried) = run_failing_nodes(vec![
        AttemptError::classify_idempotent_request_error(Error::NotFound),
        AttemptError::classify_idempotent_request_error(not_ready_error()),
    ])
    .await;
    assert!(matches!(error, Error::NotFound) && tried == 1);
    let (error, tried) = run_failing_nodes(Vec::new()).await;
    assert!(matches!(error, Error::Unavailable(_)) && tried == 0);
}

#[tokio::test]
async fn returns_most_informative_error() {
    let timed_out = || AttemptError::classify_idempotent_request_error(Error::DeadlineExceeded);
    let overloaded = || {
        AttemptError::classify_idempotent_request_error(Error::Overloaded(details_with_reason("OVERLOADED")))
    };
    let (error, _) = run_failing_nodes(vec![
        timed_out(),
        AttemptError::classify_idempotent_request_error(connection_error()),
        timed_out(),
    ])
    .await;
    assert!(matches!(error, Error::Unavailable(_)), "{error:?}");
    let (error, _) = run_failing_nodes(vec![
        timed_out(),
        AttemptError::classify_idempotent_request_error(not_ready_error()),
        AttemptError::classify_idempotent_request_error(connection_error()),
    ])
    .await;
    assert_eq!(error.reason(), "NOT_READY");
    let (error, _) = run_failing_nodes(vec![
        AttemptError::classify_idempotent_request_error(not_ready_error()),
        overloaded(),
    ])
    .await;
    assert_eq!(error.reason(), "OVERLOADED", "the last of equally informative errors must win");
    let maybe_applied = AttemptError::classify_write_error(Error::DeadlineExceeded, None);
    let (error, _) = run_failing_nodes(vec![
        maybe_applied,
        AttemptError::classify_idempotent_request_error(not_ready_error()),
    ])
    .await;
    assert!(
        matches!(error, Error::DeadlineExceeded),
        "the write may have been applied, so expected a timeout: {error:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn stops_at_attempt_limit_or_before_backoff_passes_deadline() {
    let config = ClientConfig::new(["node:1"], "test", TlsConfig::default());
    let environment = Environment::real();
    let backoff = Some(Backoff::new(&config, config.backoff_max_ms, &environment));
    let started_at = runtime::now();
    let attempts_made = async |limits| {
        let mut attempts_made = 0;
        let mut send = |attempt| {
            attempts_made = attempt;
            ready(Err::<(), _>(AttemptError::classify_idempotent_request_error(not_ready_error())))
        };
        assert_eq!(run_with_retries(limits, &mut send).await.unwrap_err().reason(), "NOT_READY");
        attempts_made
    };
    assert_eq!(attempts_made(RetryLimits { backoff, ..limits_without_backoff(5, None) }).await, 5);
    let deadline = runtime::now() + Duration::from_millis(200);
    assert!(
        attempts_made(RetryLimits { backoff, ..limits_without_backoff(u32::MAX, Some(deadline)) }).await > 2
    );
    // Timers round up to a millisecond, so a backoff that ends just before the deadline wakes up exactly at
    // the deadline.
    assert!(
        started_at < runtime::now() && runtime::now() <= deadline,
        "retries must back off, but not past the deadline"
    );
    assert_eq!(
        attempts_made(limits_without_backoff(5, Some(runtime::now()))).await,
        1,
        "there must be no retry after the deadline"
    );
}

#[tokio::test(start_paused = true)]
async fn shed_attempts_repeat_until_the_deadline_unless_retries_are_disabled() {
    for (attempts_max, expected_count) in [(2, 20), (1, 1)] {
        let limits = limits_without_backoff(attempts_max, Some(runtime::now() + Duration::from_secs(5)));
        let mut count = 0;
        let mut shed = |number| {
            count = number;
            async {
                tokio::time::advance(Duration::from_millis(250)).await;
                Err::<(), _>(AttemptError::Shed(Error::Overloaded(details_with_reason(""))))
            }
        };
        assert!(matches!(run_with_retries(limits, &mut shed).await, Err(Error::Overloaded(_))));
        assert_eq!(count, expected_count);
    }
}
