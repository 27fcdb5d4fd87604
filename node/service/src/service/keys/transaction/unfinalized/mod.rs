//! Commits several keys without staging, which the previous release does not support. Delete this module with that release.
//!
//! It also serves a node whose region has no replica of a key, because an intent cannot span regions.
//!
//! Each owner applies its own writes, so a failure can leave the commit partial. `resume` and `standby` then finish most
//! commits. Deletes wait until the other writes are acknowledged, so even an unfinished one loses no renamed key.

mod resume;
mod standby;

use std::collections::BTreeMap;

use futures::future::join_all;
use sojourn_base::status::{Failure, Reason};
use sojourn_model::command::RedisKeyWrite;
use sojourn_replication::PartitionOwner;

use self::resume::PartFailure;
pub(in crate::service::keys) use self::standby::UnfinalizedCommits;
use super::Transaction;
use crate::coordinator::RequestPriority;
use crate::service::keys::moved_logins::MovedLogins;
use crate::service::keys::owner_messages::{
    CommitRequest, PartitionOwnerOperation, PartitionOwnerRequest, PartitionOwnerResponse, is_delete,
};

/// One commit request, and its recipient.
type Part = (PartitionOwner, PartitionOwnerRequest);

impl Transaction<'_> {
    pub(super) async fn commit_in_phases(
        &self,
        writes: Vec<(usize, RedisKeyWrite)>,
        moved: &MovedLogins,
    ) -> Result<PartitionOwnerResponse, Failure> {
        let standby = if writes.len() > 1 { self.appoint_standby(&writes, moved).await } else { None };
        let [first, mut last] = self.split_into_phases(writes.into_iter().collect(), moved);
        let outcome = if standby.is_some() && self.may_have_lost_locks() {
            Ok(PartitionOwnerResponse::NotOwner)
        } else if first.is_empty() && last.len() == 1 {
            self.send_only_part(last.remove(0)).await
        } else {
            self.send_phases([first, last]).await
        };
        // After an error, this node may be the one that is failing.
        if let Some(standby) = standby.filter(|_| outcome.is_ok()) {
            self.service.abort_transaction(standby, Vec::new(), self.id);
        }
        outcome
    }

    /// The first phase has the writes that must precede deletes.
    fn split_into_phases(
        &self,
        mut writes: BTreeMap<usize, RedisKeyWrite>,
        moved: &MovedLogins,
    ) -> [Vec<Part>; 2] {
        let mut chunks = self.split_into_requests(&writes);
        // With several parts, one may be applied while another is rejected, so the transaction can no longer
        // restart.
        let is_part_of_multi_request_commit = chunks.len() > 1;
        let mut first_chunks = Vec::new();
        if is_part_of_multi_request_commit && writes.values().any(is_delete) {
            for (owner, indexes) in &mut chunks {
                let goes_first = |index: &mut usize| writes.get(index).is_some_and(|write| !is_delete(write));
                first_chunks.push((*owner, indexes.extract_if(.., goes_first).collect()));
            }
        }
        let mut part = |(owner, indexes): (PartitionOwner, Vec<usize>)| {
            let mut commit = CommitRequest {
                is_part_of_multi_request_commit,
                ..self.build_commit(&indexes, &mut writes, moved)
            };
            commit.writes.sort_by_key(|(_, write)| is_delete(write));
            (owner, self.build_partition_owner_request(&indexes, PartitionOwnerOperation::Commit(commit)))
        };
        [first_chunks, chunks].map(|chunks| {
            chunks.into_iter().filter(|(_, indexes)| !indexes.is_empty()).map(&mut part).collect()
        })
    }

    /// Commits a transaction at its only owner. A rejection changes nothing, so the transaction can restart.
    async fn send_only_part(&self, (owner, request): Part) -> Result<PartitionOwnerResponse, Failure> {
        // The deletes of a script may depend on other keys, whose locks end with the owner.
        let is_logout = matches!(&request.operation, PartitionOwnerOperation::Commit(commit) if commit.only_deletes())
            && self.priority == RequestPriority::Logout;
        match (self.service.send_to_partition_owner(owner, request.clone(), self.deadline).await, request) {
            (Err(failure), _) if failure.reason() == Reason::ConsistencyNotReached => Err(failure),
            (Err(failure), request) if is_logout => {
                Box::pin(self.resume_part((owner, request), Some(failure)))
                    .await
                    .map_err(|part| part.failure)?;
                Ok(PartitionOwnerResponse::Done)
            }
            (
                Err(failure),
                PartitionOwnerRequest {
                    record_keys, operation: PartitionOwnerOperation::Commit(commit), ..
                },
            ) => {
                // The owner may have replicated only some of the writes.
                Box::pin(self.finish_if_partial(&record_keys, &commit)).await;
                Err(failure)
            }
            (outcome, _) => outcome,
        }
    }

    /// Sends the parts of each phase concurrently, once the previous phase has been applied.
    async fn send_phases(&self, phases: [Vec<Part>; 2]) -> Result<PartitionOwnerResponse, Failure> {
        let mut outcome = Ok(());
        for parts in phases {
            let results = join_all(parts.into_iter().map(|part| self.send_one_of_several_parts(part))).await;
            outcome = PartFailure::worst(results.into_iter().chain([outcome]));
            if outcome.as_ref().is_err_and(|part| !part.is_applied) {
                break;
            }
        }
        outcome.map(|()| PartitionOwnerResponse::Done).map_err(|part| part.failure)
    }

    /// The transaction cannot restart if this part is rejected, because others may already be applied.
    async fn send_one_of_several_parts(&self, (owner, request): Part) -> Result<(), PartFailure> {
        match self.service.send_to_partition_owner(owner, request.clone(), self.deadline).await {
            Ok(PartitionOwnerResponse::Done) => Ok(()),
            Err(failure) if failure.reason() == Reason::ConsistencyNotReached => {
                Err(PartFailure { failure, is_applied: true })
            }
            outcome => Box::pin(self.resume_part((owner, request), outcome.err())).await,
        }
    }
}

pub(in crate::service::keys) fn owner_changed_mid_write_error() -> Failure {
    Failure::new(
        Reason::TimedOut,
        "a key's owner changed during the write; the write may have been partially applied",
    )
}
