//! Decides which simulated clients retry failed requests, in simulations that run the real client library.

/// Returns whether the client library retries the requests of `client`. The invariant checks need to know,
/// because a retried request can reach more than one node.
///
/// Even-numbered clients make only one attempt, so that their results are unambiguous.
pub(crate) fn may_retry_on_other_node(client: u16) -> bool {
    !client.is_multiple_of(2)
}
