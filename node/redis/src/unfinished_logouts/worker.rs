//! The background task that deletes the sessions of the queued logouts.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use sojourn_base::status::Failure;
use sojourn_service::service::keys::RedisKeyAccessMode;

use super::queue::Logout;
use super::{Client, StoredKey, UnfinishedLogouts};
use crate::client::{ClientContext, SharedServerState, WatchedKeyVersions};
use crate::keyspace::Transaction;

const RETRY_DELAY: Duration = Duration::from_millis(100);
const CONCURRENT_DELETES_MAX: usize = 32;

pub(crate) async fn complete_logouts(shared: Arc<SharedServerState>) {
    let UnfinishedLogouts { queue, added } = &shared.unfinished_logouts;
    loop {
        let logouts = queue.lock().take_oldest(CONCURRENT_DELETES_MAX);
        if logouts.is_empty() {
            added.notified().await;
            continue;
        }
        let attempts = logouts.into_iter().map(|logout| async {
            let outcome = logout.delete_session(&shared).await.map_err(|failure| failure.reason());
            queue.lock().finish_attempt(logout, outcome, shared.env.clock.wall_ms())
        });
        if join_all(attempts).await.contains(&true) {
            tokio::time::sleep(RETRY_DELAY).await;
        } else {
            tokio::task::yield_now().await;
        }
    }
}

impl Logout<Arc<Client>> {
    async fn delete_session(&self, shared: &Arc<SharedServerState>) -> Result<(), Failure> {
        let Client { permit, database } = &*self.client;
        let context = ClientContext::new(shared.clone(), permit.caller().clone()).with_database(*database);
        let delete = |keys: &mut Transaction<'_>| {
            let key = keys.key_mut(&self.name);
            let stored = StoredKey {
                content: key.content(),
                generation: key.stored_generation(),
                created_at_ms: key.created_at_ms(),
            };
            if self.applies_to(&stored, &shared.key_rules.load().prefixes) {
                key.delete();
            }
            Ok(())
        };
        let access =
            RedisKeyAccessMode { may_write: true, needs_cross_region_lookup: false, needs_locks: false };
        let watched = WatchedKeyVersions::new();
        context
            .try_transaction(permit, vec![self.name.clone()], (access, None), &watched, delete)
            .await
            .map(drop)
    }
}
