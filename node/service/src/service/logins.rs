//! Holds back the response to a login until the region's other nodes would list it.
//!
//! The user's next request may go to any of them, and may list the user's sessions or be another login.

use std::time::Duration;

use sojourn_model::session::Partition;

use super::{SessionRequestService, SessionResponse};
use crate::coordinator::Deadline;

/// A list may lag behind a login instead of delaying it until a failed replica is evicted.
const LISTING_WAIT_MAX: Duration = Duration::from_millis(50);
/// Exceeds the time until a failed node is evicted.
const SESSION_LIMIT_WAIT_MAX: Duration = Duration::from_secs(1);

impl SessionRequestService {
    pub(super) async fn wait_until_login_is_listed(
        &self,
        namespace: &str,
        response: &SessionResponse,
        deadline: Deadline,
    ) {
        let coordinator = &self.coordinator;
        // The node that has served a forwarded request has already waited.
        if response.replica_id != self.replica_id() {
            return;
        }
        let engine = &coordinator.engine;
        let mut partitions = vec![engine.partition_for_key(&response.session_key)];
        let mut wait = LISTING_WAIT_MAX;
        if coordinator.policies().policy(namespace).await.is_ok_and(|policy| policy.sessions_max() > 0) {
            partitions.push(Partition::global(coordinator.partition_count));
            wait = SESSION_LIMIT_WAIT_MAX;
        }
        let last_write =
            |partition| (partition, engine.gap_free_version_vector(partition).0.get(&engine.origin()));
        let wait = wait.min(deadline.remaining_wait_time(&*coordinator.env.clock) / 2);
        self.replication.wait_for_all_copies(partitions.into_iter().map(last_write).collect(), wait).await;
    }
}
