//! Finishes a commit whose owner has rejected it or failed, if it is a logout or other owners have their parts.
//!
//! Each write goes to its key's current owner, and only while the record shows that the write has not been applied.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use futures::future::join_all;
use sojourn_base::status::Failure;
use sojourn_model::command::{Changes, RedisKeyWrite};
use sojourn_model::session::view::SessionFieldView;
use sojourn_model::session::{Key, SessionView};

use super::Transaction;
use super::commit::Part;
use crate::coordinator::RequestPriority;
use crate::service::keys::CONCURRENT_KEYS_MAX;
use crate::service::keys::moved_logins::{self, MovedLogins};
use crate::service::keys::owner::owner_changed_mid_write_error;
use crate::service::keys::owner_messages::{
    CommitRequest, PartitionOwnerOperation, PartitionOwnerRequest, PartitionOwnerResponse, is_delete,
};
use crate::service::keys::record::record_version;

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
        let only_deletes =
            !commit.writes.is_empty() && commit.writes.iter().all(|(_, write)| is_delete(write));
        let mut worst =
            if interruption.is_none() || only_deletes { Resumption::Exact } else { Resumption::InEffect };
        for writes in commit.writes.chunks(CONCURRENT_KEYS_MAX) {
            let resends = writes.iter().map(|(index, write)| {
                self.resend_write(
                    request.record_keys[*index],
                    commit.expected_versions[*index],
                    write,
                    &commit.moved_logins,
                )
            });
            // The error of a resend would claim that nothing was changed.
            let outcomes =
                join_all(resends).await.into_iter().map(|result| result.unwrap_or(Resumption::Abandoned));
            worst = outcomes.fold(worst, Ord::max);
        }
        if worst == Resumption::Exact {
            return Ok(());
        }
        let failure = interruption.unwrap_or_else(owner_changed_mid_write_error);
        Err(PartFailure { failure, is_applied: worst == Resumption::InEffect })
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
        for attempt in 0.. {
            let record =
                service.read_record(&self.namespace, key, false, self.priority, self.deadline).await?;
            let version = record_version(&record);
            if version != read_version
                && let Some(outcome) = self.judge_changed_record(&record, write)?
            {
                return Ok(outcome);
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
            let owner = service.partition_owner(service.coordinator.engine.partition_for_key(&key), attempt);
            match service.send_to_partition_owner(owner, request, self.deadline).await? {
                PartitionOwnerResponse::Done if version == read_version => return Ok(Resumption::Exact),
                PartitionOwnerResponse::Done => return Ok(Resumption::InEffect),
                PartitionOwnerResponse::Conflict if !is_logout => conflicts += 1,
                _ => {}
            }
            if conflicts == LOCK_ATTEMPTS_MAX {
                break;
            }
            service.wait_before_retry(self.deadline).await?;
        }
        Ok(Resumption::Abandoned)
    }

    /// Returns `None` if `write` must be applied although the record has changed since it was read.
    fn judge_changed_record(
        &self,
        record: &Bytes,
        write: &RedisKeyWrite,
    ) -> Result<Option<Resumption>, Failure> {
        let view = SessionView::open(record, &self.service.coordinator.decode_limits)?;
        let is_in_effect = if is_delete(write) {
            view.has_ended() || view.redis_key_generation().was_deleted_since(write.observed_generation)
        } else {
            !view.has_ended() && contains_changes(view, &write.changes)?
        };
        Ok(match is_in_effect {
            true => Some(Resumption::InEffect),
            // A logout does not depend on the content. Anything else would overwrite another client's write.
            false => (self.priority != RequestPriority::Logout).then_some(Resumption::Abandoned),
        })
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
