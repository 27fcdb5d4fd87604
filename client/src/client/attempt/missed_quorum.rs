//! Gives the rest of the timeout to a write that has missed its consistency level within the time of one attempt.
//!
//! The level may come from the namespace's policy, so the client cannot know in advance that the node has to wait.

use super::{Call, ClientInner, Reply, RequestSettings};
use crate::pipeline::Pipeline;

impl ClientInner {
    /// Resends the write on the same stream, and so to the process that knows its idempotency key. Returns no error,
    /// which would hide that the write was applied.
    pub(super) async fn await_missed_quorum(
        &self,
        pipeline: &Pipeline,
        call: &Call,
        settings: RequestSettings,
    ) -> Option<Reply> {
        // Each attempt would get its own session ID, even at the same node.
        let generates_id = matches!(call, Call::Create(create) if create.adopted_session_id.is_empty());
        if generates_id || self.config.retries_max == 0 {
            return None;
        }
        let (deadline, timeout_ms) =
            self.attempt_deadline_and_timeout(RequestSettings { waits_for_replicas: true, ..settings });
        let outcome = pipeline.send_request(Some(call.clone()), None, timeout_ms, deadline).await;
        outcome.ok().filter(|reply| !matches!(reply, Reply::Error(_)))
    }
}
