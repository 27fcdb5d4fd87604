//! Tests for which failures are retried, when retries stop, and which error is returned.

use std::collections::BTreeMap;
use std::future::ready;
use std::time::Duration;

use super::*;
use crate::config::{ClientConfig, TlsConfig};
use crate::error::Details;
use crate::runtime::{self, Environment};

fn details(reason: &str) -> Box<Details> {
    Box::new(Details { reason: reason.to_owned(), ..Details::default() })
}

fn not_ready() -> Error {
    Error::Unavailable(details("NOT_READY"))
}

fn broken() -> Error {
    Error::unavailable("the connection broke")
}

fn limits(attempts_max: u32, deadline: Option<Instant>) -> Limits<'static> {
    Limits { attempts_max, deadline, pauses: None }
}

/// Simulates one node per error, each failing in turn. Returns the resulting error and the number of nodes
/// tried.
async fn fail(problems: Vec<Problem>) -> (Error, usize) {
    let mut asked = 0;
    let error = ask_each(problems, None, |problem| {
        asked += 1;
        ready(Err::<(), _>(problem))
    });
    (error.await.unwrap_err(), asked)
}

#[test]
fn a_failure_of_the_node_goes_to_the_next_one_and_one_of_the_request_does_not() {
    let applied = BTreeMap::from([("applied".to_owned(), "unknown".to_owned())]);
    let of_nodes = [
        broken(),
        not_ready(),
        Error::Overloaded(details("OVERLOADED")),
        Error::RevocationsTooStale(details("REVOCATIONS_TOO_STALE")),
        Error::DeadlineExceeded,
        Error::Server(details("STORE_FAILED")),
        Error::Unavailable(Box::new(Details { metadata: applied, ..*details("NO_REPLICA") })),
    ];
    for error in of_nodes {
        assert!(matches!(Problem::of(error.clone()), Problem::NotDone(_)), "{error:?}");
        assert!(!matches!(Problem::of_write(error.clone(), None), Problem::Final(_)), "{error:?}");
        assert!(matches!(Problem::of_endpoint(error.clone()), Problem::NotDone(_)), "{error:?}");
    }
    let of_requests = [
        Error::NotFound,
        Error::AlreadyExists,
        Error::Revoked(details("SESSION_REVOKED")),
        Error::NotYet(details("NOT_YET")),
        Error::ConsistencyNotReached(details("READ_CONSISTENCY_NOT_REACHED")),
        Error::InvalidArgument(details("INVALID_FIELD")),
        Error::LimitExceeded(details("LIMIT_EXCEEDED")),
        Error::PermissionDenied(details("BAD_CERTIFICATE")),
        Error::Server(details("INTERNAL")),
    ];
    for error in of_requests {
        assert!(matches!(Problem::of(error.clone()), Problem::Final(_)), "{error:?}");
        assert!(matches!(Problem::of_write(error.clone(), None), Problem::Final(_)), "{error:?}");
        assert!(matches!(Problem::in_doubt(error.clone(), None), Problem::Final(_)), "{error:?}");
    }
}

#[test]
fn a_write_may_have_been_made_unless_the_node_gives_another_reason() {
    let of_write = |error| Problem::of_write(error, Some(7));
    assert!(matches!(of_write(Error::DeadlineExceeded), Problem::Unknown(_, Some(7))));
    assert!(matches!(of_write(Error::Server(details("STORE_FAILED"))), Problem::Unknown(..)));
    assert!(matches!(of_write(broken()), Problem::Unknown(..)));
    assert!(matches!(of_write(not_ready()), Problem::NotDone(_)));
}

#[test]
fn at_an_endpoint_only_a_refusal_ends_the_search() {
    let foreign = Error::Server(Details::message("unknown service"));
    assert!(matches!(Problem::of_endpoint(foreign), Problem::NotDone(_)));
    let refused = Error::PermissionDenied(details("BAD_CERTIFICATE"));
    assert!(matches!(Problem::of_endpoint(refused), Problem::Final(_)));
}

#[tokio::test]
async fn nodes_are_asked_in_order_until_one_answers() {
    let mut asked = Vec::new();
    let answer = ask_each(vec![1, 2, 3, 4], None, |node| {
        asked.push(node);
        ready(if node == 3 { Ok(node) } else { Err(Problem::of(not_ready())) })
    });
    assert_eq!(answer.await.unwrap(), 3);
    assert_eq!(asked, [1, 2, 3]);
}

#[tokio::test]
async fn each_node_is_asked_once_and_none_after_a_final_answer() {
    let (told, asked) = fail(vec![Problem::of(not_ready()), Problem::of(not_ready())]).await;
    assert_eq!((told.reason(), asked), ("NOT_READY", 2));
    let (told, asked) = fail(vec![Problem::of(Error::NotFound), Problem::of(not_ready())]).await;
    assert!(matches!(told, Error::NotFound) && asked == 1);
    let (told, asked) = fail(Vec::new()).await;
    assert!(matches!(told, Error::Unavailable(_)) && asked == 0);
}

#[tokio::test]
async fn the_error_that_says_most_is_told() {
    let silent = || Problem::of(Error::DeadlineExceeded);
    let overloaded = || Problem::of(Error::Overloaded(details("OVERLOADED")));
    let (told, _) = fail(vec![silent(), Problem::of(broken()), silent()]).await;
    assert!(matches!(told, Error::Unavailable(_)), "{told:?}");
    let (told, _) = fail(vec![silent(), Problem::of(not_ready()), Problem::of(broken())]).await;
    assert_eq!(told.reason(), "NOT_READY");
    let (told, _) = fail(vec![Problem::of(not_ready()), overloaded()]).await;
    assert_eq!(told.reason(), "OVERLOADED", "the last one of those that say equally much");
    let made = Problem::of_write(Error::DeadlineExceeded, None);
    let (told, _) = fail(vec![made, Problem::of(not_ready())]).await;
    assert!(matches!(told, Error::DeadlineExceeded), "it may have been made all the same: {told:?}");
}

#[tokio::test(start_paused = true)]
async fn it_ends_with_the_attempts_or_before_a_pause_that_would_pass_the_deadline() {
    let config = ClientConfig::new(["node:1"], "test", TlsConfig::default());
    let environment = Environment::real();
    let pauses = Some(Pauses::new(&config, config.backoff_max_ms, &environment));
    let began = runtime::now();
    let asked = async |limits| {
        let mut asked = 0;
        let mut ask = |attempt| {
            asked = attempt;
            ready(Err::<(), _>(Problem::of(not_ready())))
        };
        assert_eq!(ask_in_turn(limits, &mut ask).await.unwrap_err().reason(), "NOT_READY");
        asked
    };
    assert_eq!(asked(Limits { pauses, ..limits(5, None) }).await, 5);
    let deadline = runtime::now() + Duration::from_millis(200);
    assert!(asked(Limits { pauses, ..limits(u32::MAX, Some(deadline)) }).await > 2);
    // Timers round up to a millisecond, so a backoff that ends just before the deadline wakes up exactly at
    // the deadline.
    assert!(
        began < runtime::now() && runtime::now() <= deadline,
        "it waits between attempts, and not in vain"
    );
    assert_eq!(asked(limits(5, Some(runtime::now()))).await, 1, "no time is left for a second one");
}
