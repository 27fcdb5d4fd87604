//! Decides which simulated clients retry failed requests, in simulations that run the real client library.

/// Returns whether the simulated client with this number retries failed requests. The invariant checks need
/// to know this, because a retried request can reach more than one node.
///
/// Even-numbered clients never retry, so that their results are unambiguous.
pub(crate) fn may_retry_on_other_node(client: u16) -> bool {
    !client.is_multiple_of(2)
}
