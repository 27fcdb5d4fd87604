//! Runs key operations on a partition's owner, both for this node's clients and for other nodes.
//!
//! The rare waits are boxed, to keep the future of a plain commit small.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use futures::future::try_join_all;
use parking_lot::RwLockReadGuard;
use sojourn_base::status::{Failure, Reason};
use sojourn_base::telemetry::WriteDiscardReason;
use sojourn_model::command::{Command, RedisKeyAction, RedisKeyCreationCause, RedisKeyWrite};
use sojourn_model::session::{AuthState, Key, Partition, ReplicaId, SessionView};
use sojourn_replication::{GRPC_MESSAGE_TARGET_BYTES, PartitionOwner, PartitionOwnershipView};

use super::ended_logins::EndedLogin;
use super::locks::{KeyLockGuard, LockHolder, LockOutcome, LockPhase};
use super::moved_logins::MovedLogin;
use super::owner_messages::{
    CommitRequest, PartitionOwnerOperation, PartitionOwnerRequest, PartitionOwnerResponse,
};
use super::record::record_version;
use super::transaction::CommitCopy;
use super::write::KeyWriteOutcome;
use super::{RedisKeyService, UnacknowledgedWrites};
use crate::coordinator::{Deadline, DisplacedSessions, RedisKeyPolicy, RequestPriority};

impl RedisKeyService {
    pub(super) async fn serve_as_partition_owner(
        &self,
        request: PartitionOwnerRequest,
        deadline: Deadline,
    ) -> Result<PartitionOwnerResponse, Failure> {
        let PartitionOwnerRequest { namespace, record_keys, operation } = request;
        match operation {
            PartitionOwnerOperation::Read {
                transaction_id,
                coordinator,
                needs_cross_region_lookup,
                priority,
            } => {
                if needs_cross_region_lookup {
                    Box::pin(self.look_up_keys(&namespace, &record_keys, deadline)).await?;
                }
                Box::pin(self.serve_read(&record_keys, transaction_id, coordinator, priority, deadline)).await
            }
            PartitionOwnerOperation::Commit(commit) => {
                self.commit_transaction_as_owner(&namespace, &record_keys, commit, deadline).await
            }
            PartitionOwnerOperation::StandBy { coordinator, commit } => {
                self.commit_copies.lock().insert(
                    commit.transaction_id,
                    CommitCopy { coordinator, namespace, record_keys, commit, deadline },
                );
                Ok(PartitionOwnerResponse::Done)
            }
            PartitionOwnerOperation::Abort { transaction_id } => {
                self.commit_copies.lock().remove(&transaction_id);
                self.key_locks.abort(&record_keys, transaction_id);
                Ok(PartitionOwnerResponse::Done)
            }
            PartitionOwnerOperation::FetchScripts(hashes) => {
                Ok(PartitionOwnerResponse::Records(self.find_local_scripts(&hashes)))
            }
            PartitionOwnerOperation::PauseRefreshes => {
                Box::pin(self.pause_local_refreshes(&record_keys)).await?;
                Ok(PartitionOwnerResponse::Done)
            }
            PartitionOwnerOperation::FlushScripts => {
                self.flush_local_scripts();
                Ok(PartitionOwnerResponse::Done)
            }
            PartitionOwnerOperation::Scan { partition, records_max, include_key_names } => {
                if self.wait_for_leases(&[partition], false).await.is_none() {
                    return Ok(PartitionOwnerResponse::NotOwner);
                }
                let after = record_keys.first().copied();
                let scan =
                    self.scan_local_partition(&namespace, partition, after, records_max, include_key_names);
                Ok(PartitionOwnerResponse::ScanPage(Box::pin(scan).await?))
            }
        }
    }

    fn partitions_for_keys(&self, keys: &[Key]) -> Vec<Partition> {
        let mut partitions: Vec<_> =
            keys.iter().map(|key| self.coordinator.engine.partition_for_key(key)).collect();
        partitions.dedup();
        partitions
    }

    pub(super) fn ownership_term(&self) -> u64 {
        self.replication.partition_owners_and_leases(self.monotonic_now()).ownership_term()
    }

    /// Waits until this node has a lease (time-limited permission) to read each partition locally, or to
    /// write it if `for_write` is set.
    ///
    /// Only a partition's owner waits. If this node lacks the lease for a partition that it does not own,
    /// returns `None` immediately. Otherwise, returns the view in which it has the leases.
    async fn wait_for_leases(
        &self,
        partitions: &[Partition],
        for_write: bool,
    ) -> Option<RwLockReadGuard<'_, PartitionOwnershipView>> {
        loop {
            // Subscribe before checking, so that a change between the check and the wait is not missed.
            let changed = self.replication.wait_for_owner_or_lease_change();
            {
                let now = self.monotonic_now();
                let region = self.replication.partition_owners_and_leases(now);
                let is_allowed = |partition: &Partition| match for_write {
                    true => region.may_write_locally(*partition, now),
                    false => region.may_read_locally(*partition, now),
                };
                if partitions.iter().all(is_allowed) {
                    return Some(region);
                }
                if partitions.iter().any(|partition| {
                    !is_allowed(partition) && region.owner(*partition) != PartitionOwner::ThisNode
                }) {
                    return None;
                }
            }
            // Check again within a second, because leases are renewed frequently only while they are being asked for.
            let _ = tokio::time::timeout(Duration::from_secs(1), changed).await;
        }
    }

    async fn look_up_keys(&self, namespace: &str, keys: &[Key], deadline: Deadline) -> Result<(), Failure> {
        let policy = self.coordinator.load_namespace_policy_for_redis(namespace).await?;
        let look_up_if_unknown =
            self.replication.partition_owners_and_leases(self.monotonic_now()).has_other_regions();
        let look_up =
            |key: &Key| self.coordinator.fetch_key_from_replicas(*key, &policy, look_up_if_unknown, deadline);
        try_join_all(keys.iter().map(look_up)).await.map(drop)
    }

    async fn serve_read(
        &self,
        keys: &[Key],
        transaction_id: u64,
        coordinator: Option<ReplicaId>,
        priority: RequestPriority,
        deadline: Deadline,
    ) -> Result<PartitionOwnerResponse, Failure> {
        let partitions = self.partitions_for_keys(keys);
        let takes_locks = transaction_id != 0;
        let lock_guard = KeyLockGuard {
            lock_table: &self.key_locks,
            keys: if takes_locks { keys } else { &[] },
            transaction_id,
        };
        let ownership_term = self.ownership_term();
        let holder = LockHolder { transaction_id, ownership_term, phase: LockPhase::Reading { coordinator } };
        for key in lock_guard.keys {
            if !self.key_locks.acquire(*key, holder).await {
                return Ok(PartitionOwnerResponse::NotOwner);
            }
        }
        let may_read = self.wait_for_leases(&partitions, takes_locks).await.is_some_and(|region| {
            !takes_locks
                || region.ownership_term() == ownership_term
                    && coordinator.is_none_or(|node| region.is_in_sync(node))
        });
        if !may_read {
            return Ok(PartitionOwnerResponse::NotOwner);
        }
        let mut records = Vec::new();
        let mut bytes = 0;
        for key in keys {
            // Keep the response within the message size limit. The sender requests the remaining keys
            // separately.
            if bytes >= GRPC_MESSAGE_TARGET_BYTES {
                break;
            }
            let record = match self.coordinator.load_key_record(*key, deadline).await {
                // A logout deletes a corrupt record like one that has not been replicated here.
                Err(failure)
                    if failure.reason() == Reason::SessionIncomplete
                        && priority == RequestPriority::Logout =>
                {
                    Bytes::new()
                }
                record => record?,
            };
            bytes += record.len();
            records.push(record);
        }
        // Keep the locks. The transaction's commit or abort releases them.
        std::mem::forget(lock_guard);
        Ok(PartitionOwnerResponse::Records(records))
    }

    async fn commit_transaction_as_owner(
        &self,
        namespace: &str,
        keys: &[Key],
        commit: CommitRequest,
        deadline: Deadline,
    ) -> Result<PartitionOwnerResponse, Failure> {
        let CommitRequest {
            transaction_id,
            expected_versions,
            writes,
            moved_logins,
            is_part_of_multi_request_commit,
        } = commit;
        let lock_guard = KeyLockGuard { lock_table: &self.key_locks, keys, transaction_id };
        let policy = self.coordinator.load_namespace_policy_for_redis(namespace).await?;
        // Wait for the cutoff time of a recent flush, because a key that is created before it would be
        // flushed too.
        let flush_wait_ms =
            policy.namespace_policy().ended_before_ms.saturating_sub(self.coordinator.env.clock.wall_ms());
        if flush_wait_ms > 0 && !writes.is_empty() {
            tokio::time::sleep(Duration::from_millis(flush_wait_ms)).await;
        }
        let mut unacknowledged = UnacknowledgedWrites::default();
        let Some(ownership_term) =
            self.wait_for_leases(&self.partitions_for_keys(keys), true).await.map(|region| {
                unacknowledged.begin_write(&region);
                region.ownership_term()
            })
        else {
            return Ok(PartitionOwnerResponse::NotOwner);
        };
        let mut records = Vec::with_capacity(keys.len());
        let is_deleted = |index| {
            writes
                .iter()
                .any(|(at, write)| *at == index && matches!(write.action, RedisKeyAction::Delete { .. }))
        };
        for (key, expected) in keys.iter().zip(expected_versions) {
            let lock = self.key_locks.try_acquire(
                *key,
                LockHolder { transaction_id, ownership_term, phase: LockPhase::Committing },
            );
            if lock == LockOutcome::Taken {
                return Ok(PartitionOwnerResponse::Conflict);
            }
            let engine = &self.coordinator.engine;
            let record = match engine.try_read_record_from_cache(*key) {
                Some(cached) => cached,
                None => match Box::pin(engine.read(*key)).await.map_err(Failure::from) {
                    Err(failure)
                        if failure.reason() == Reason::SessionIncomplete && is_deleted(records.len()) =>
                    {
                        None
                    }
                    record => record?.map(|record| record.state),
                },
            };
            let record = record.unwrap_or_default();
            // One request of a multi-request commit skips the version check if it still holds its lock. Only
            // a replicated entry can have changed the record, and that counts as a concurrent write.
            if !(is_part_of_multi_request_commit && lock == LockOutcome::Renewed)
                && record_version(&record) != expected
                && !sojourn_model::injected_bug!(CommitSkipsVersionCheck)
            {
                return Ok(PartitionOwnerResponse::Conflict);
            }
            records.push(record);
        }
        let mut commands = Vec::with_capacity(writes.len());
        let mut ended_logins = Vec::new();
        let mut displaced = Vec::new();
        let renamed_keys: BTreeSet<Key> = moved_logins.values().map(|moved| moved.previous_key).collect();
        for (index, mut write) in writes {
            let (key, record) =
                keys.get(index).zip(records.get(index)).ok_or_else(super::wire::malformed_message_error)?;
            let (ended_login, displaced_by_login) = self
                .update_session_list_before_write(
                    namespace,
                    *key,
                    record,
                    &mut write,
                    moved_logins.get(key),
                    deadline,
                )
                .await?;
            displaced.extend(displaced_by_login);
            let is_logout = deletes_key(&write) && !renamed_keys.contains(key);
            let logged_out_record = is_logout.then(|| record.clone());
            ended_logins.extend(ended_login.map(|auth| EndedLogin { key: *key, auth, logged_out_record }));
            commands.push((*key, Command::WriteRedisKey(write)));
        }
        drop(records);
        if let Some(rejected) = self
            .apply_commands(
                &commands,
                &policy,
                is_part_of_multi_request_commit,
                ownership_term,
                &mut unacknowledged,
            )
            .await?
        {
            return Ok(rejected);
        }
        // The reply may also depend on keys that were only read, so wait for their earlier writes too.
        if commands.len() < keys.len() {
            keys.iter().for_each(|key| self.make_reply_wait_for_last_write(*key, &mut unacknowledged));
        }
        if !ended_logins.is_empty() {
            self.record_ended_logins(namespace, ended_logins, deadline).await;
        }
        for sessions in displaced {
            Box::pin(self.coordinator.evict_displaced_sessions(sessions, deadline)).await;
        }
        // The writes are applied, so other transactions need not wait for the acknowledgments. A part of a larger commit
        // may be resent, however, and the resend of a transaction that had read it could then not recognize the record.
        let lock_guard =
            (is_part_of_multi_request_commit && !unacknowledged.needs_disk_sync()).then_some(lock_guard);
        self.wait_until_acknowledged(unacknowledged).await?;
        drop(lock_guard);
        if commands.len() < keys.len() && self.fails_without_quorum(&policy) {
            Box::pin(self.confirm_unwritten_keys(keys, &commands, &policy, deadline)).await?;
        }
        Ok(PartitionOwnerResponse::Done)
    }

    /// If a Redis key stores a logged-in user's session, adds the key to that user's session list, or renews
    /// its entry. Call this before applying `write`, so that a crash cannot leave a valid session unlisted.
    ///
    /// If `write` ends the previous login, returns that login. The caller removes its list entry after the
    /// write, and evicts the displaced sessions.
    async fn update_session_list_before_write(
        &self,
        namespace: &str,
        key: Key,
        record: &Bytes,
        write: &mut RedisKeyWrite,
        moved: Option<&MovedLogin>,
        deadline: Deadline,
    ) -> Result<(Option<AuthState>, Option<DisplacedSessions>), Failure> {
        let coordinator = &self.coordinator;
        let view = (!record.is_empty())
            .then(|| SessionView::open(record, &coordinator.decode_limits))
            .transpose()?;
        let previous_login = view.clone().map(SessionView::into_auth_state).transpose()?.flatten();
        // This login stays unlisted, and has seen no logouts, so they end it.
        if self.is_logged_out_late_login(write, view.as_ref()).await? {
            return Ok((previous_login, None));
        }
        let deadline_ms = match (&write.action, &view) {
            (RedisKeyAction::CreateOrReplace(birth), _) => {
                write.now_ms.saturating_add(birth.absolute_timeout_ms)
            }
            (_, view) => view.as_ref().map_or(0, SessionView::absolute_deadline_ms),
        };
        match (&mut write.changes.set_auth, &write.action, &view, previous_login) {
            (Some(auth), _, _, previous_login) => {
                let same_login = previous_login
                    .as_ref()
                    .filter(|previous_login| previous_login.principal == auth.principal);
                let mut displaced = None;
                match (same_login, &write.action) {
                    // Compaction continues the same login. Keep it unchanged, so that global logouts that it
                    // has not seen still revoke it.
                    (Some(same_login), RedisKeyAction::CreateOrReplace(birth))
                        if birth.creation_cause == RedisKeyCreationCause::Compaction =>
                    {
                        auth.clone_from(same_login);
                    }
                    _ => {
                        if let Some(moved) = moved {
                            // Free the previous key's place first, so that the session limit evicts no other session.
                            let remove = coordinator.remove_key_from_session_list(
                                namespace,
                                moved.previous_key,
                                auth,
                                deadline,
                            );
                            Box::pin(remove).await;
                        }
                        let add = coordinator.add_redis_key_to_user_sessions(
                            namespace,
                            key,
                            deadline_ms,
                            auth,
                            deadline,
                        );
                        displaced = Box::pin(add).await?;
                        if let Some(moved) = moved {
                            auth.epoch_seen.clone_from(&moved.seen_logouts);
                        }
                    }
                }
                Ok((
                    previous_login.filter(|previous_login| previous_login.principal != auth.principal),
                    displaced,
                ))
            }
            (None, RedisKeyAction::Update, Some(view), Some(previous_login)) => {
                let principal = &previous_login.principal;
                Box::pin(coordinator.keep_redis_key_in_user_session_list(key, view, principal, deadline))
                    .await?;
                Ok((None, None))
            }
            (None, _, _, previous_login) => Ok((previous_login, None)),
        }
    }

    /// Applies a transaction's writes in order, and returns `None` on success. If nothing was applied and the
    /// transaction should be retried, returns the `NotOwner` or `Conflict` response to send.
    async fn apply_commands(
        &self,
        commands: &[(Key, Command)],
        policy: &RedisKeyPolicy,
        is_multi_request_commit: bool,
        ownership_term: u64,
        unacknowledged: &mut UnacknowledgedWrites,
    ) -> Result<Option<PartitionOwnerResponse>, Failure> {
        let engine = &self.coordinator.engine;
        let mut applied_count = 0;
        let mut would_block = false;
        while let Some((next_key, command)) = commands.get(applied_count) {
            if std::mem::take(&mut would_block) {
                Box::pin(engine.prepare_redis_write(*next_key, command)).await?;
            }
            let region = self.wait_for_leases(&[engine.partition_for_key(next_key)], true).await;
            // The version check is valid only for the term in which it was made.
            let Some(region) = region.filter(|region| region.ownership_term() == ownership_term) else {
                return if applied_count == 0 {
                    Ok(Some(PartitionOwnerResponse::NotOwner))
                } else {
                    Err(owner_changed_mid_write_error())
                };
            };
            let now = self.monotonic_now();
            // Apply as many commands as possible without awaiting. The outer loop waits for a record, log
            // space or a lease when needed.
            while let Some((key, command)) = commands
                .get(applied_count)
                .filter(|(key, _)| region.may_write_locally(engine.partition_for_key(key), now))
            {
                match self.apply_write(*key, command, policy, &region, unacknowledged)? {
                    KeyWriteOutcome::Written => {}
                    KeyWriteOutcome::WouldBlock => {
                        would_block = true;
                        break;
                    }
                    KeyWriteOutcome::KeyDeletedOrRecreated
                        if applied_count == 0 && !is_multi_request_commit =>
                    {
                        return Ok(Some(PartitionOwnerResponse::Conflict));
                    }
                    KeyWriteOutcome::KeyDeletedOrRecreated => self
                        .coordinator
                        .counters
                        .redis()
                        .record_discarded_write(WriteDiscardReason::DeletedDuringCommit),
                }
                applied_count += 1;
            }
        }
        Ok(None)
    }
}

fn deletes_key(write: &RedisKeyWrite) -> bool {
    match &write.action {
        RedisKeyAction::Delete { .. } => true,
        RedisKeyAction::CreateOrReplace(birth) => {
            birth.creation_cause == RedisKeyCreationCause::DeleteAndRecreate
        }
        RedisKeyAction::Update => false,
    }
}

pub(super) fn owner_changed_mid_write_error() -> Failure {
    Failure::new(
        Reason::TimedOut,
        "a key's owner changed during the write; the write may have been partially applied",
    )
}
