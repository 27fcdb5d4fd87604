//! Checks a transaction's writes at their owner, and applies those that need no staging.

use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::time::Duration;

use bytes::Bytes;
use sojourn_base::status::{Failure, Reason};
use sojourn_base::telemetry::WriteDiscardReason;
use sojourn_model::command::Command;
use sojourn_model::session::Key;

use super::logins::LoginFollowUps;
use crate::coordinator::{Deadline, RedisKeyPolicy};
use crate::service::keys::ended_logins::EndedLogin;
use crate::service::keys::locks::{KeyLockGuard, LockHolder, LockOutcome, LockPhase};
use crate::service::keys::owner_messages::{CommitRequest, PartitionOwnerResponse, deletes_key, is_delete};
use crate::service::keys::record::record_version;
use crate::service::keys::transaction::owner_changed_mid_write_error;
use crate::service::keys::write::KeyWriteOutcome;
use crate::service::keys::{RedisKeyService, UnacknowledgedWrites};

/// Writes whose keys are locked, and still have the versions that the transaction has read.
pub(super) struct CheckedCommit {
    pub(super) policy: RedisKeyPolicy,
    pub(super) commands: Vec<(Key, Command)>,
    pub(super) logins: LoginFollowUps,
    /// The check is valid only in this term and under this set.
    ownership_term: u64,
    pub(super) serving_hash: u64,
    unacknowledged: UnacknowledgedWrites,
}

impl RedisKeyService {
    pub(super) async fn commit_as_owner(
        &self,
        namespace: &str,
        keys: &[Key],
        commit: CommitRequest,
        deadline: Deadline,
    ) -> Result<PartitionOwnerResponse, Failure> {
        let lock_guard =
            KeyLockGuard { lock_table: &self.key_locks, keys, transaction_id: commit.transaction_id };
        let is_part = commit.is_part_of_multi_request_commit;
        let mut checked =
            match self.check_commit(namespace, keys, commit, LockPhase::Committing, deadline).await? {
                ControlFlow::Continue(checked) => checked,
                ControlFlow::Break(rejection) => return Ok(rejection),
            };
        if let Some(rejection) = self.apply_commands(&mut checked, is_part).await? {
            return Ok(rejection);
        }
        let CheckedCommit { policy, commands, logins, mut unacknowledged, .. } = checked;
        // The reply may also depend on keys that were only read, so wait for their earlier writes too.
        if commands.len() < keys.len() {
            keys.iter().for_each(|key| self.make_reply_wait_for_last_write(*key, &mut unacknowledged));
        }
        let markers = self.follow_up_logins(namespace, logins, deadline).await;
        // The keys are still locked, so a repeated logout, which finds no login, waits for the markers too.
        self.wait_for_markers(markers).await?;
        // The writes are applied, so other transactions need not wait for the acknowledgments. A part of a larger commit
        // may be resent, however, and the resend of a transaction that had read it could then not recognize the record.
        let lock_guard = (is_part && !unacknowledged.needs_disk_sync()).then_some(lock_guard);
        self.wait_until_acknowledged(unacknowledged).await?;
        drop(lock_guard);
        if commands.len() < keys.len() && self.fails_without_quorum(&policy) {
            let (level, _) = policy.default_consistency_and_durability();
            Box::pin(self.poll_for_quorum(&unwritten_keys(keys, &commands), level, deadline)).await?;
        }
        Ok(PartitionOwnerResponse::Done)
    }

    /// Locks the keys in `phase`, compares their versions, and lists the new logins. The caller releases the locks.
    pub(super) async fn check_commit(
        &self,
        namespace: &str,
        keys: &[Key],
        commit: CommitRequest,
        phase: LockPhase,
        deadline: Deadline,
    ) -> Result<ControlFlow<PartitionOwnerResponse, CheckedCommit>, Failure> {
        let policy = self.coordinator.load_namespace_policy_for_redis(namespace).await?;
        // Wait for the cutoff time of a recent flush, because a key that is created before it would be
        // flushed too.
        let flush_wait_ms =
            policy.namespace_policy().ended_before_ms.saturating_sub(self.coordinator.env.clock.wall_ms());
        if flush_wait_ms > 0 && !commit.writes.is_empty() {
            tokio::time::sleep(Duration::from_millis(flush_wait_ms)).await;
        }
        let mut unacknowledged = UnacknowledgedWrites::default();
        let region = self.wait_for_leases(&self.partitions_for_keys(keys), true).await;
        let view = region
            .filter(|region| phase != LockPhase::Prepared || region.are_owners_pinned())
            .and_then(|region| {
                unacknowledged.begin_write(&region);
                Some((region.ownership_term(), region.serving_hash(self.monotonic_now())?))
            });
        let Some((ownership_term, serving_hash)) = view else {
            return Ok(ControlFlow::Break(PartitionOwnerResponse::NotOwner));
        };
        let holder = LockHolder { transaction_id: commit.transaction_id, ownership_term, phase };
        let Some(records) = self.lock_unchanged_records(keys, &commit, holder).await? else {
            return Ok(ControlFlow::Break(PartitionOwnerResponse::Conflict));
        };
        let has_login = commit.writes.iter().any(|(_, write)| write.changes.set_auth.is_some());
        let mut commands = Vec::with_capacity(commit.writes.len());
        let mut logins = LoginFollowUps::default();
        let renamed_keys: BTreeSet<Key> =
            commit.moved_logins.values().map(|moved| moved.previous_key).collect();
        for (index, mut write) in commit.writes {
            let (key, record) = keys
                .get(index)
                .zip(records.get(index))
                .ok_or_else(crate::service::keys::wire::malformed_message_error)?;
            let moved = commit.moved_logins.get(key);
            let (ended_login, displaced) = self
                .update_session_list_before_write(namespace, *key, record, &mut write, moved, deadline)
                .await?;
            logins.displaced.extend(displaced);
            let is_logout = deletes_key(&write) && !renamed_keys.contains(key);
            let logged_out_record = is_logout.then(|| record.clone());
            logins.ended.extend(ended_login.map(|auth| EndedLogin { key: *key, auth, logged_out_record }));
            commands.push((*key, self.to_command(write)));
        }
        if has_login && policy.rejects_excess_logins() {
            // The user's next login may be checked at any member.
            let global_keys = [self.coordinator.key_in_global_partition()];
            if !Box::pin(self.wait_for_earlier_writes(&global_keys, deadline)).await {
                return Ok(ControlFlow::Break(PartitionOwnerResponse::NotOwner));
            }
        }
        Ok(ControlFlow::Continue(CheckedCommit {
            policy,
            commands,
            logins,
            ownership_term,
            serving_hash,
            unacknowledged,
        }))
    }

    /// Returns the keys' records, or `None` after a conflict.
    async fn lock_unchanged_records(
        &self,
        keys: &[Key],
        commit: &CommitRequest,
        holder: LockHolder,
    ) -> Result<Option<Vec<Bytes>>, Failure> {
        let engine = &self.coordinator.engine;
        let is_deleted = |index| commit.writes.iter().any(|(at, write)| *at == index && is_delete(write));
        let mut records = Vec::with_capacity(keys.len());
        for (key, expected) in keys.iter().zip(&commit.expected_versions) {
            let lock = self.key_locks.try_acquire(*key, holder);
            if lock == LockOutcome::Taken || self.replication.staged_keys().contains(key) {
                return Ok(None);
            }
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
            if !(commit.is_part_of_multi_request_commit && lock == LockOutcome::Renewed)
                && record_version(&record) != *expected
                && !sojourn_model::injected_bug!(CommitSkipsVersionCheck)
            {
                return Ok(None);
            }
            records.push(record);
        }
        Ok(Some(records))
    }

    /// Applies a transaction's writes in order, and returns `None` on success. If nothing was applied and the
    /// transaction should be retried, returns the `NotOwner` or `Conflict` response to send.
    async fn apply_commands(
        &self,
        CheckedCommit { policy, commands, ownership_term, serving_hash, unacknowledged, .. }: &mut CheckedCommit,
        is_part: bool,
    ) -> Result<Option<PartitionOwnerResponse>, Failure> {
        let engine = &self.coordinator.engine;
        let mut applied_count = 0;
        let mut would_block = false;
        while let Some((next_key, command)) = commands.get(applied_count) {
            if std::mem::take(&mut would_block) {
                Box::pin(engine.prepare_redis_write(*next_key, command)).await?;
            }
            let region = self.wait_for_leases(&[engine.partition_for_key(next_key)], true).await;
            let now = self.monotonic_now();
            let may_restart = applied_count == 0 && !is_part;
            // A new set may have finished a staged commit on the key.
            let Some(region) = region.filter(|region| {
                region.ownership_term() == *ownership_term
                    && (!may_restart || region.serving_hash(now) == Some(*serving_hash))
            }) else {
                return if applied_count == 0 {
                    Ok(Some(PartitionOwnerResponse::NotOwner))
                } else {
                    Err(owner_changed_mid_write_error())
                };
            };
            // Apply as many commands as possible without awaiting. The outer loop waits for a record, log
            // space or a lease when needed.
            while let Some((key, command)) = commands
                .get(applied_count)
                .filter(|(key, _)| region.may_write_locally(engine.partition_for_key(key), now))
            {
                match self.apply_write(*key, command, policy, &region, unacknowledged)? {
                    KeyWriteOutcome::Written(()) => {}
                    KeyWriteOutcome::WouldBlock => {
                        would_block = true;
                        break;
                    }
                    KeyWriteOutcome::KeyDeletedOrRecreated if applied_count == 0 && !is_part => {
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

/// A commit that leaves a key unchanged may be the retry of a write that missed its quorum.
pub(super) fn unwritten_keys(keys: &[Key], commands: &[(Key, Command)]) -> Vec<Key> {
    let written: BTreeSet<&Key> = commands.iter().map(|(key, _)| key).collect();
    keys.iter().copied().filter(|key| !written.contains(key)).collect()
}
