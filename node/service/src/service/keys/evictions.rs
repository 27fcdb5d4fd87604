//! Cleans up after the nodes that leave the in-sync set.

use std::sync::Arc;

use sojourn_model::session::ReplicaId;

use super::RedisKeyService;

impl RedisKeyService {
    pub(super) fn spawn_eviction_watch(self: &Arc<Self>) {
        let service = Arc::downgrade(self);
        let mut status = self.replication.watch_in_sync_status();
        let watch = async move {
            let mut previous = status.borrow().clone();
            while status.changed().await.is_ok()
                && let Some(service) = service.upgrade()
            {
                let current = status.borrow_and_update().clone();
                let is_evicted = |node: ReplicaId| !current.member_replica_ids.contains(&node.0.into());
                service.take_over_unfinalized_commits(&previous, &current);
                service.key_locks.release_evicted(is_evicted);
                if is_evicted(service.coordinator.router.local_replica()) {
                    // This node may miss a `SCRIPT FLUSH`, and must not bring the scripts back.
                    service.flush_local_scripts();
                }
                previous = current;
            }
        };
        self.coordinator.env.spawn.spawn_worker_until(
            "keys.evictions",
            &self.coordinator.shutdown_token,
            watch,
        );
    }
}
