//! Decides which simulated clients retry failed requests at the full level.

/// Returns whether the client library retries the requests of `client`. A retried request can reach more than
/// one node, which the oracle takes into account.
///
/// Even-numbered clients make only one attempt, so that their results are unambiguous.
pub(crate) fn may_retry_on_other_node(client: u16) -> bool {
    !client.is_multiple_of(2)
}
