//! Decides which simulated clients retry failed requests, in simulations that run the real client library.

use crate::internal::plan::Action;

/// Returns whether the simulated client with this number retries failed requests. The invariant checks need
/// to know this, because a retried request can reach more than one node.
///
/// Even-numbered clients never retry, so that their results are unambiguous.
pub(crate) fn may_retry_on_other_node(client: u16) -> bool {
    !client.is_multiple_of(2)
}

/// Returns whether one request may reach several nodes. The client library fails over directory and token
/// requests even if retries are disabled.
pub(crate) fn may_reach_several_nodes(client: u16, action: Action) -> bool {
    may_retry_on_other_node(client)
        || !action.targets_session()
        || matches!(action, Action::Mint | Action::Refresh)
}
