//! Decides whether to retry a failed request at another node, and which error to return.
//!
//! The same rule applies to every request. The client makes another attempt as long as:
//!
//! 1. the node caused the failure, and not the request (see [`Problem`]);
//! 2. the maximum number of attempts has not been reached; and
//! 3. the next attempt would start before the deadline (see [`Limits`] for both limits).
//!
//! Otherwise the request fails with the most informative error from all of its attempts.

mod limits;
mod problem;
#[cfg(test)]
mod tests;

use tokio::time::Instant;

pub(crate) use limits::{Limits, Pauses};
pub(crate) use problem::{Problem, is_refusal};

use crate::error::Error;

/// A request that can be attempted at one node after another. A closure that takes the attempt number also
/// implements this trait.
pub(crate) trait Attempts {
    /// The result of a successful attempt.
    type Answer;

    /// Chooses a node and sends the request to it. Attempts are numbered from 1.
    fn attempt(&mut self, number: u32) -> impl Future<Output = Result<Self::Answer, Problem>> + Send;
}

impl<Ask, Asked, Answer> Attempts for Ask
where
    Ask: FnMut(u32) -> Asked,
    Asked: Future<Output = Result<Answer, Problem>> + Send,
{
    type Answer = Answer;

    fn attempt(&mut self, number: u32) -> impl Future<Output = Result<Answer, Problem>> + Send {
        self(number)
    }
}

/// Makes attempts until one succeeds, an error is final, or a limit is reached.
///
/// # Errors
/// Returns a [`Problem::Final`] error immediately. Otherwise returns the most informative error, in this
/// order: a write with an unknown outcome, a reason from a node, a connection failure, a timeout. On a tie,
/// the latest error wins.
pub(crate) async fn ask_in_turn<A: Attempts>(
    limits: Limits<'_>,
    attempts: &mut A,
) -> Result<A::Answer, Error> {
    let (mut number, mut told) = (1, None::<Problem>);
    loop {
        let problem = match attempts.attempt(number).await {
            Ok(answer) => return Ok(answer),
            Err(Problem::Final(error)) => return Err(error),
            Err(problem) => problem,
        };
        let most = match told.take() {
            Some(before) if before.says() > problem.says() => before,
            _ => problem,
        };
        if !limits.wait_after(number).await {
            return Err(most.into_error());
        }
        told = Some(most);
        number += 1;
    }
}

/// Tries each of `nodes` once, in order and without backoff, until one succeeds or an error is final.
///
/// # Errors
/// Fails like [`ask_in_turn`]. Also fails if `nodes` is empty.
pub(crate) async fn ask_each<Node, Asked, Answer>(
    nodes: Vec<Node>,
    deadline: Option<Instant>,
    mut ask: impl FnMut(Node) -> Asked,
) -> Result<Answer, Error>
where
    Asked: Future<Output = Result<Answer, Problem>> + Send,
{
    let attempts_max = u32::try_from(nodes.len()).unwrap_or(u32::MAX);
    let limits = Limits { attempts_max, deadline, pauses: None };
    let mut nodes = nodes.into_iter();
    let mut next = |_| {
        let asked = nodes.next().map(&mut ask);
        async {
            match asked {
                Some(asked) => asked.await,
                None => Err(Problem::no_node()),
            }
        }
    };
    ask_in_turn(limits, &mut next).await
}
