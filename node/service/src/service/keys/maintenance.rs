//! Background maintenance for keys that outlive the records of logouts and flushes.
//!
//! A global logout or a flush does not modify the keys that it revokes, and a logout is remembered for only
//! 100 to 200 days. A key without a TTL would come back after that, or would never be garbage-collected. Once
//! a day, owners therefore turn such keys into tombstones or expired records, and renew the session list
//! entries of live keys. The same scan expires the shards of collections that no longer exist.

use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use sojourn_base::status::Failure;
use sojourn_model::command::{Changes, RedisKeyAction, RedisKeyWrite, TtlChange};
use sojourn_model::session::retention::RETENTION_AFTER_LAST_USE_MS;
use sojourn_model::session::{Key, Partition, SessionValidity, SessionView};
use sojourn_replication::PartitionOwner;

use super::moved_logins::MovedLogins;
use super::owner_messages::{CommitRequest, PartitionOwnerOperation, PartitionOwnerRequest};
use super::record::record_version;
use super::shards::CheckedLinks;
use super::{RedisKeyService, RedisKeyStatus};

const MAINTENANCE_LOOP_INTERVAL: Duration = Duration::from_secs(60);
/// The delay from startup to the first daily scan that deletes long-lived Redis keys after a logout or flush.
/// It is short, so that the scan also runs on nodes that restart every day.
const REVOKED_KEY_SCAN_DELAY_MINUTES: u64 = 10;
const REVOKED_KEY_SCAN_INTERVAL_MINUTES: u64 = 24 * 60;
const REVOKED_KEY_SCAN_RETRY_MINUTES: u64 = 10;
const RECORDS_PER_SCAN_PAGE: usize = 128;
/// The transaction ID for this node's own background writes, such as the daily cleanup of revoked Redis keys.
/// Clients use random 64-bit IDs, so a collision is negligibly unlikely.
const MAINTENANCE_TRANSACTION_ID: u64 = u64::MAX;

impl RedisKeyService {
    pub(super) fn spawn_maintenance(self: &Arc<Self>) {
        let service = Arc::downgrade(self);
        self.coordinator.env.spawn.spawn_worker_until(
            "keys.upkeep",
            &self.coordinator.shutdown_token,
            run_maintenance_loop(service),
        );
    }

    /// Deletes or expires the long-lived Redis keys that a logout or a flush has invalidated. A key is
    /// long-lived if its TTL exceeds `RETENTION_AFTER_LAST_USE_MS`, so that it could outlast the record of the
    /// logout. Scans only the partitions whose Redis writes this node commits. A failure skips only the rest of its partition.
    async fn recheck_validity_of_long_lived_keys(&self) -> Result<(), Failure> {
        let mut checked_links = CheckedLinks::new();
        let mut outcome = Ok(());
        for partition in (0..Partition::global(self.coordinator.partition_count).0).map(Partition) {
            outcome = outcome.and(self.recheck_partition(partition, &mut checked_links).await);
        }
        outcome
    }

    async fn recheck_partition(
        &self,
        partition: Partition,
        checked_links: &mut CheckedLinks,
    ) -> Result<(), Failure> {
        let mut after = None;
        while self.partition_owner(partition, 0) == PartitionOwner::ThisNode {
            let page = self.coordinator.engine.scan(partition, after, RECORDS_PER_SCAN_PAGE).await?;
            for (key, record) in page.iter().filter(|(key, _)| key.is_session()) {
                self.apply_logouts_to_long_ttl_key(*key, record, checked_links).await?;
            }
            let Some((last, _)) = page.last() else { break };
            after = Some(*last);
            tokio::task::yield_now().await;
        }
        Ok(())
    }

    /// Rechecks a Redis key that can outlive the records of logouts and flushes. Does nothing for a key with
    /// a shorter TTL.
    ///
    /// If a logout or a flush has invalidated the key, deletes or expires the key, so that it cannot become
    /// valid again when that record expires. If the key is still valid, renews its entry in its user's
    /// session list.
    async fn apply_logouts_to_long_ttl_key(
        &self,
        key: Key,
        record: &Bytes,
        checked_links: &mut CheckedLinks,
    ) -> Result<(), Failure> {
        let coordinator = &self.coordinator;
        let now_ms = coordinator.engine.trusted_wall_ms()?;
        let view = SessionView::open(record, &coordinator.decode_limits)?;
        let is_long_lived =
            view.expires_at_ms().saturating_sub(view.last_seen_ms()) > RETENTION_AFTER_LAST_USE_MS;
        if !is_long_lived || view.liveness(now_ms) != SessionValidity::Live {
            return Ok(());
        }
        let namespace: Arc<str> = view.namespace().into();
        let policy = coordinator.load_namespace_policy_for_redis(&namespace).await?;
        let (action, ttl_change) = match coordinator.load_key_status(key, record, &policy, now_ms).await? {
            RedisKeyStatus::InvalidatedByLogoutOrRotation => (
                RedisKeyAction::Delete { namespace: namespace.clone(), allows_recreating_key: false },
                TtlChange::Keep,
            ),
            RedisKeyStatus::Expired => (RedisKeyAction::Update, TtlChange::Set(0)),
            _ if self.is_orphaned_shard(&view, now_ms, checked_links).await? => {
                (RedisKeyAction::Update, TtlChange::Set(0))
            }
            _ => {
                let principal =
                    view.clone().into_auth_state()?.map(|auth| auth.principal).unwrap_or_default();
                return coordinator
                    .keep_redis_key_in_user_session_list(key, &view, &principal, self.default_deadline())
                    .await;
            }
        };
        let write = RedisKeyWrite {
            action,
            observed_generation: view.redis_key_generation(),
            now_ms,
            changes: Changes::default(),
            ttl_change,
        };
        let commit = CommitRequest {
            transaction_id: MAINTENANCE_TRANSACTION_ID,
            expected_versions: vec![record_version(record)],
            writes: vec![(0, write)],
            moved_logins: MovedLogins::new(),
            is_part_of_multi_request_commit: false,
        };
        let request = PartitionOwnerRequest {
            namespace,
            record_keys: vec![key],
            operation: PartitionOwnerOperation::Commit(commit),
        };
        // A conflict is ignored: the key has new content, which the next pass checks.
        coordinator
            .run_with_in_flight_slot(None, |deadline| self.serve_as_partition_owner(request, deadline))
            .await
            .map(drop)
    }
}

async fn run_maintenance_loop(service: Weak<RedisKeyService>) {
    let mut scan_minute = REVOKED_KEY_SCAN_DELAY_MINUTES;
    for minute in 0.. {
        let Some(keys) = service.upgrade() else { return };
        keys.key_locks.remove_expired();
        keys.remove_expired_commit_copies();
        keys.finish_abandoned_commits().await;
        if minute >= scan_minute {
            scan_minute = minute + REVOKED_KEY_SCAN_INTERVAL_MINUTES;
            if let Err(failure) = keys.recheck_validity_of_long_lived_keys().await {
                scan_minute = minute + REVOKED_KEY_SCAN_RETRY_MINUTES;
                sojourn_base::warn!(
                    reason = failure.reason().as_str(),
                    "the daily check of keys that have no TTL failed"
                );
            }
        }
        // Do not keep the service alive during the sleep.
        drop(keys);
        tokio::time::sleep(MAINTENANCE_LOOP_INTERVAL).await;
    }
}
