//! Completes the logouts that have timed out, for example because a disk did not return the key's record.
//!
//! Applications rarely repeat a failed `DEL`, and a connection cannot wait for it, because its later replies would too.
//! Only sessions are deleted late. A late delete of another key could release the lock of its next holder.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use parking_lot::Mutex;
use sojourn_base::status::{Failure, Reason};
use sojourn_config::WriteAfterDeleteRule;
use sojourn_model::session::RedisKeyGeneration;
use sojourn_model::session::hlc::timestamp_from_wall_ms;
use sojourn_service::service::RequestPermit;
use sojourn_service::service::keys::RedisKeyAccessMode;
use tokio::sync::Notify;

use crate::client::{ClientContext, SharedServerState, WatchedKeyVersions};
use crate::error::is_temporary;
use crate::keyspace::{KeyContent, Transaction};

/// Enough for about 60,000 session keys.
const QUEUED_BYTES_MAX: usize = 16 << 20;
const KEY_OVERHEAD_BYTES: usize = 200;
/// Some libraries keep a session's ID, so a much later delete could end a new login.
const RETRY_DURATION_MS_MAX: u64 = 10 * 60 * 1_000;
const RETRY_DELAY: Duration = Duration::from_millis(100);
const CONCURRENT_DELETES_MAX: usize = 32;

#[derive(Default)]
pub(super) struct UnfinishedLogouts {
    queue: Mutex<Queue>,
    added: Notify,
}

#[derive(Default)]
struct Queue {
    logouts: VecDeque<Logout>,
    /// Includes the logouts that are running.
    bytes: usize,
    abandoned_count: u64,
}

struct Logout {
    permit: Arc<RequestPermit<'static>>,
    database: u32,
    name: Bytes,
    received_at_ms: u64,
}

impl Queue {
    fn report_abandoned_logout(&mut self) {
        self.abandoned_count += 1;
        if self.abandoned_count.is_power_of_two() {
            let total = self.abandoned_count;
            sojourn_base::warn!(total, "gave up on a Redis logout that had timed out; repeat it");
        }
    }
}

impl UnfinishedLogouts {
    /// Takes over a logout that has ended with `failure`. Returns the failure for the client.
    pub(super) fn adopt(
        &self,
        client: &ClientContext,
        permit: &RequestPermit<'_>,
        names: &BTreeSet<Bytes>,
        received_at_ms: u64,
        failure: Failure,
    ) -> Failure {
        let rules = client.server_state.key_rules.load();
        let names: Vec<_> = names.iter().filter(|name| rules.prefixes.may_have_logout_rule(name)).collect();
        if names.is_empty() || !matches!(failure.reason(), Reason::TimedOut | Reason::NoReplica) {
            return failure;
        }
        let bytes: usize = names.iter().map(|name| queued_bytes(name)).sum();
        let mut queue = self.queue.lock();
        if queue.bytes + bytes > QUEUED_BYTES_MAX {
            queue.report_abandoned_logout();
            return failure;
        }
        queue.bytes += bytes;
        let permit = Arc::new(permit.for_continuation());
        queue.logouts.extend(names.into_iter().map(|name| Logout {
            permit: permit.clone(),
            database: client.selected_database,
            name: Bytes::copy_from_slice(name),
            received_at_ms,
        }));
        self.added.notify_one();
        Failure::new(
            Reason::TimedOut,
            "the deadline was exceeded; this node continues to delete the sessions",
        )
    }

    /// Returns the oldest logouts, and waits if there are none.
    async fn take_some(&self) -> Vec<Logout> {
        loop {
            {
                let logouts = &mut self.queue.lock().logouts;
                if !logouts.is_empty() {
                    return logouts.drain(..logouts.len().min(CONCURRENT_DELETES_MAX)).collect();
                }
            }
            self.added.notified().await;
        }
    }

    /// Records the outcome of an attempt. Returns whether the logout will be repeated.
    fn finish_attempt(&self, logout: Logout, outcome: Result<(), Failure>, now_ms: u64) -> bool {
        let mut queue = self.queue.lock();
        if let Err(failure) = outcome {
            let may_succeed = failure.reason() == Reason::NotReady || is_temporary(failure.reason());
            if may_succeed && now_ms < logout.received_at_ms + RETRY_DURATION_MS_MAX {
                queue.logouts.push_back(logout);
                return true;
            }
            queue.report_abandoned_logout();
        }
        queue.bytes -= queued_bytes(&logout.name);
        false
    }
}

pub(super) async fn complete_logouts(shared: Arc<SharedServerState>) {
    let unfinished = &shared.unfinished_logouts;
    loop {
        let attempts = unfinished.take_some().await.into_iter().map(|logout| async {
            let outcome = logout.delete_session(&shared).await;
            unfinished.finish_attempt(logout, outcome, shared.env.clock.wall_ms())
        });
        if join_all(attempts).await.contains(&true) {
            tokio::time::sleep(RETRY_DELAY).await;
        } else {
            tokio::task::yield_now().await;
        }
    }
}

impl Logout {
    async fn delete_session(&self, shared: &Arc<SharedServerState>) -> Result<(), Failure> {
        let client =
            ClientContext::new(shared.clone(), self.permit.caller().clone()).with_database(self.database);
        let received = RedisKeyGeneration {
            major_version_hlc: timestamp_from_wall_ms(self.received_at_ms),
            minor_version: 0,
        };
        let delete = |keys: &mut Transaction<'_>| {
            let key = keys.key_mut(&self.name);
            let rules = shared.key_rules.load();
            let is_session = match key.content() {
                Some(KeyContent::String(value)) => {
                    rules.prefixes.write_after_delete_rule_for_value(&self.name, value)
                        != WriteAfterDeleteRule::Always
                }
                Some(KeyContent::Hash(_)) => {
                    rules.prefixes.write_after_delete_rule(&self.name) != WriteAfterDeleteRule::Always
                }
                Some(KeyContent::Set(_) | KeyContent::SortedSet(_)) => false,
                // The tombstone keeps the session from arriving later.
                None => true,
            };
            // Whatever follows a later delete belongs to a new login.
            if is_session && !key.stored_generation().was_deleted_since(received) {
                key.delete();
            }
            Ok(())
        };
        let access =
            RedisKeyAccessMode { may_write: true, needs_cross_region_lookup: false, needs_locks: false };
        let watched = WatchedKeyVersions::new();
        client
            .try_transaction(&self.permit, vec![self.name.clone()], (access, None), &watched, delete)
            .await
            .map(drop)
    }
}

fn queued_bytes(name: &[u8]) -> usize {
    name.len() + KEY_OVERHEAD_BYTES
}
