//! Decides whether to retry a failed request at another node, and which error to return.
//!
//! The same rule applies to every request. The client makes another attempt as long as:
//!
//! 1. the node caused the failure, and not the request (see [`AttemptError`]);
//! 2. the maximum number of attempts has not been reached; and
//! 3. the next attempt would start before the deadline (see [`RetryLimits`] for both limits).
//!
//! Otherwise the request fails with the most informative error from all of its attempts.

mod attempt_error;
mod limits;
#[cfg(test)]
mod tests;

use tokio::time::Instant;

pub(crate) use attempt_error::{AttemptError, is_permanent_rejection};
pub(crate) use limits::{Backoff, RetryLimits};

use crate::error::Error;

/// A request that can be retried, possibly at a different node each time. A closure that takes the attempt
/// number also implements this trait.
pub(crate) trait RetryableRequest {
    /// The result of a successful attempt.
    type Reply;

    /// Chooses a node and sends the request to it. Attempts are numbered from 1.
    fn send_attempt(&mut self, number: u32)
    -> impl Future<Output = Result<Self::Reply, AttemptError>> + Send;
}

impl<SendFn, ReplyFuture, Reply> RetryableRequest for SendFn
where
    SendFn: FnMut(u32) -> ReplyFuture,
    ReplyFuture: Future<Output = Result<Reply, AttemptError>> + Send,
{
    type Reply = Reply;

    fn send_attempt(&mut self, number: u32) -> impl Future<Output = Result<Reply, AttemptError>> + Send {
        self(number)
    }
}

/// Attempts `request` until it succeeds, fails with an error that is not retryable, or reaches one of
/// `limits`.
///
/// # Errors
/// Returns an [`AttemptError::NonRetryable`] error immediately. Otherwise returns the most informative error,
/// in this order: a write that may have been applied, a rejection that a node explained, a connection
/// failure, a timeout. On a tie, the latest error wins.
pub(crate) async fn run_with_retries<A: RetryableRequest>(
    limits: RetryLimits<'_>,
    request: &mut A,
) -> Result<A::Reply, Error> {
    let mut number = 1;
    let mut counted_attempts = 0;
    let mut best_error = None::<AttemptError>;
    loop {
        let failure = match request.send_attempt(number).await {
            Ok(response) => return Ok(response),
            Err(AttemptError::NonRetryable(error)) => return Err(error),
            Err(failure) => failure,
        };
        // A shed attempt costs the node nothing and ends early. If it used up a retry, a short stall would fail
        // requests long before their deadline.
        counted_attempts += u32::from(!matches!(failure, AttemptError::Shed(_)));
        let most_informative = match best_error.take() {
            Some(earlier) if earlier.reporting_priority() > failure.reporting_priority() => earlier,
            _ => failure,
        };
        // Count at least one, so that a request without retries ends here.
        if !limits.wait_for_retry(counted_attempts.max(1)).await {
            return Err(most_informative.into_error());
        }
        best_error = Some(most_informative);
        number += 1;
    }
}

/// Tries each of `nodes` once, in order and without backoff, until one succeeds or returns an error that is
/// not retryable.
///
/// # Errors
/// Fails like [`run_with_retries`]. Also fails if `nodes` is empty.
pub(crate) async fn try_each_node<Node, ReplyFuture, Reply>(
    nodes: Vec<Node>,
    deadline: Option<Instant>,
    mut send: impl FnMut(Node) -> ReplyFuture,
) -> Result<Reply, Error>
where
    ReplyFuture: Future<Output = Result<Reply, AttemptError>> + Send,
{
    let attempts_max = u32::try_from(nodes.len()).unwrap_or(u32::MAX);
    let limits = RetryLimits { attempts_max, deadline, backoff: None };
    let mut nodes = nodes.into_iter();
    let mut next = |_| {
        let response = nodes.next().map(&mut send);
        async {
            match response {
                Some(response) => response.await,
                None => Err(AttemptError::no_active_nodes()),
            }
        }
    };
    run_with_retries(limits, &mut next).await
}
