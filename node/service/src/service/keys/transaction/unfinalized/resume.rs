//! Finishes a commit whose owner has rejected it or failed, if it is a logout or may be applied in part.
//!
//! Each write goes to its key's current owner, and only while the record shows that the write has not been applied.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use futures::future::join_all;
use sojourn_base::status::{Failure, Reason};
use sojourn_model::command::{Changes, RedisKeyWrite};
use sojourn_model::session::view::SessionFieldView;
use sojourn_model::session::{Key, SessionView};
use sojourn_replication::PartitionOwner;

use super::{Part, owner_changed_mid_write_error};
use crate::coordinator::RequestPriority;
use crate::service::keys::CONCURRENT_KEYS_MAX;
use crate::service::keys::moved_logins::{self, MovedLogins};
use crate::service::keys::owner_messages::{
    CommitRequest, PartitionOwnerOperation, PartitionOwnerRequest, PartitionOwnerResponse, ReadRequest,
    ends_key, is_delete,
};
use crate::service::keys::record::record_version;
use crate::service::keys::transaction::Transaction;

/// How often a write tries to get a lock. Its holder may be waiting for a key that this transaction has yet to delete.
const LOCK_ATTEMPTS_MAX: usize = 10;

/// Why a part of a commit cannot be reported as successful.
pub(super) struct PartFailure {
    pub(super) failure: Failure,
    /// Whether the region has the part's writes nevertheless.
    pub(super) is_applied: bool,
}

impl PartFailure {
    pub(super) fn worst(results: impl Iterator<Item = Result<(), Self>>) -> Result<(), Self> {
        results.filter_map(Result::err).min_by_key(|part| part.is_applied).map_or(Ok(()), Err)
    }
}

/// The outcomes of resending a write, from best to worst.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Resumption {
    /// The write was applied to the record that the transaction read.
    Exact,
    /// The write is in effect, but the client's reply may not be exact.
    InEffect,
    Abandoned,
}

impl Transaction<'_> {
    /// Resends the writes of a part. `interruption` is set unless the owner has certainly applied none of them.
    pub(super) async fn resume_part(
        &self,
        (owner, request): Part,
        interruption: Option<Failure>,
    ) -> Result<(), PartFailure> {
        let PartitionOwnerOperation::Commit(commit) = &request.operation else { return Ok(()) };
        self.service.abort_transaction(owner, request.record_keys.clone(), self.id);
        // A failed owner's copy of the writes may still arrive. Only a second delete cannot change a later result.
        let best = if interruption.is_none() || commit.only_deletes() {
            Resumption::Exact
        } else {
            Resumption::InEffect
        };
        let worst = self.resend_writes(&request.record_keys, commit, &commit.writes).await.max(best);
        if worst == Resumption::Exact {
            return Ok(());
        }
        let failure = interruption.unwrap_or_else(owner_changed_mid_write_error);
        Err(PartFailure { failure, is_applied: worst == Resumption::InEffect })
    }

    /// Finishes a commit if the region has some of its writes, and nobody has changed the other keys.
    pub(super) async fn finish_if_partial(&self, keys: &[Key], commit: &CommitRequest) {
        let mut missing = Vec::new();
        for (index, write) in &commit.writes {
            match self.read_at_owner(keys[*index]).await {
                Ok((_, record)) if record_version(&record) == commit.expected_versions[*index] => {
                    missing.push((*index, write.clone()))
                }
                Ok((_, record)) if self.is_in_effect(write, &record).unwrap_or(false) => {}
                _ => return,
            }
        }
        if missing.len() == commit.writes.len() {
            return;
        }
        let (deletes, others): (Vec<_>, Vec<_>) =
            missing.into_iter().partition(|(_, write)| is_delete(write));
        if self.resend_writes(keys, commit, &others).await != Resumption::Abandoned {
            self.resend_writes(keys, commit, &deletes).await;
        }
    }

    /// Resends some of a commit's writes, and returns the worst outcome.
    async fn resend_writes(
        &self,
        keys: &[Key],
        commit: &CommitRequest,
        writes: &[(usize, RedisKeyWrite)],
    ) -> Resumption {
        let mut worst = Resumption::Exact;
        for writes in writes.chunks(CONCURRENT_KEYS_MAX) {
            let resends = writes.iter().map(|(index, write)| {
                self.resend_write(keys[*index], commit.expected_versions[*index], write, &commit.moved_logins)
            });
            for result in join_all(resends).await {
                worst = worst.max(match result {
                    Ok(outcome) => outcome,
                    Err(failure) if failure.reason() == Reason::ConsistencyNotReached => Resumption::InEffect,
                    // The error itself could claim that nothing was changed.
                    Err(_) => Resumption::Abandoned,
                });
            }
        }
        worst
    }

    async fn resend_write(
        &self,
        key: Key,
        read_version: u64,
        write: &RedisKeyWrite,
        moved: &MovedLogins,
    ) -> Result<Resumption, Failure> {
        let service = self.service;
        let is_logout = self.priority == RequestPriority::Logout;
        let mut conflicts = 0;
        let mut was_interrupted = false;
        loop {
            let (owner, record) = self.read_at_owner(key).await?;
            let version = record_version(&record);
            if version != read_version {
                if self.is_in_effect(write, &record)? {
                    return Ok(Resumption::InEffect);
                }
                // A logout does not depend on the content. Anything else would overwrite another client's write.
                if !is_logout {
                    break;
                }
            }
            drop(record);
            // With a new ID, the lock and the version check keep this apart from the first request, which may be running.
            let operation = PartitionOwnerOperation::Commit(CommitRequest {
                transaction_id: self.new_id(),
                expected_versions: vec![version],
                writes: vec![(0, write.clone())],
                moved_logins: moved_logins::select(moved, [key]),
                is_part_of_multi_request_commit: false,
            });
            let request = PartitionOwnerRequest {
                namespace: self.namespace.clone(),
                record_keys: vec![key],
                operation,
            };

            match service.send_to_partition_owner(owner, request, self.deadline).await {
                Ok(PartitionOwnerResponse::Done) if version == read_version && !was_interrupted => {
                    return Ok(Resumption::Exact);
                }
                Ok(PartitionOwnerResponse::Done) => return Ok(Resumption::InEffect),
                Ok(PartitionOwnerResponse::Conflict) if !is_logout => conflicts += 1,
                Ok(_) => {}
                Err(failure) if failure.reason() == Reason::TimedOut => was_interrupted = true,
                Err(failure) => return Err(failure),
            }
            if conflicts >= LOCK_ATTEMPTS_MAX && self.remaining_recovery_pause().is_none() {
                break;
            }
            service.wait_before_retry(self.deadline).await?;
        }
        Ok(Resumption::Abandoned)
    }

    /// Waits for an owner that responds. Until a failed one is replaced, replicas may have different parts of its writes.
    async fn read_at_owner(&self, key: Key) -> Result<(PartitionOwner, Bytes), Failure> {
        let service = self.service;
        let operation = PartitionOwnerOperation::Read(ReadRequest::without_locks(self.priority));
        let request =
            PartitionOwnerRequest { namespace: self.namespace.clone(), record_keys: vec![key], operation };
        let mut attempt = 0;
        loop {
            let owner = service.partition_owner(service.coordinator.engine.partition_for_key(&key), attempt);
            let response = service.send_to_partition_owner(owner, request.clone(), self.deadline).await?;
            if let PartitionOwnerResponse::Records(mut records) = response
                && let Some(record) = records.pop()
            {
                return Ok((owner, record));
            }
            service.wait_before_retry(self.deadline).await?;
            attempt += 1;
        }
    }

    fn is_in_effect(&self, write: &RedisKeyWrite, record: &Bytes) -> Result<bool, Failure> {
        let view = SessionView::open(record, &self.service.coordinator.decode_limits)?;
        if ends_key(write) {
            return Ok(
                view.has_ended() || view.redis_key_generation().was_deleted_since(write.observed_generation)
            );
        }
        Ok(!view.has_ended() && contains_changes(view, &write.changes)?)
    }
}

fn contains_changes(mut view: SessionView<'_>, changes: &Changes) -> Result<bool, Failure> {
    let mut attributes = BTreeMap::new();
    let mut members = BTreeSet::new();
    view.for_each_entry(&[""; 0], |entry| match entry {
        SessionFieldView::Attribute(name, value) => attributes.extend([(name, value.bytes)]),
        SessionFieldView::Set(_, present) => members.extend(present),
        _ => {}
    })?;
    Ok(changes.set_attributes.iter().all(|(name, value)| attributes.get(&**name) == Some(&&value.bytes[..]))
        && !changes.remove_attributes.iter().any(|name| attributes.contains_key(&**name))
        && changes.change_sets.iter().all(|set| {
            set.add.iter().all(|member| members.contains(member))
                && !set.remove.iter().any(|member| members.contains(member))
        }))
}
