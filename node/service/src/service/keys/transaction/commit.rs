//! Sends a transaction's writes to their owners.
//!
//! With several owners, the deletes wait until the other writes are acknowledged. Even a commit that cannot
//! be finished then loses no renamed key.

use std::collections::BTreeMap;

use bytes::Bytes;
use futures::future::join_all;
use sojourn_base::status::{Failure, Reason};
use sojourn_model::command::RedisKeyWrite;
use sojourn_replication::{GRPC_MESSAGE_TARGET_BYTES, PartitionOwner};

use super::Transaction;
use super::resume::PartFailure;
use crate::coordinator::RequestPriority;
use crate::service::RequestPermit;
use crate::service::keys::RedisKeyStatus;
use crate::service::keys::imported_logins::imported_login;
use crate::service::keys::moved_logins::{self, MovedLogins};
use crate::service::keys::owner_messages::{
    CommitRequest, PartitionOwnerOperation, PartitionOwnerRequest, PartitionOwnerResponse, is_delete,
};
use crate::service::keys::record::record_version;

/// One commit request, and its recipient.
pub(super) type Part = (PartitionOwner, PartitionOwnerRequest);

impl Transaction<'_> {
    pub(super) async fn commit(
        &mut self,
        permit: &RequestPermit<'_>,
        statuses: &[RedisKeyStatus],
        mut writes: Vec<(usize, RedisKeyWrite)>,
    ) -> Result<PartitionOwnerResponse, Failure> {
        self.service.check_growth(writes.iter().map(|(_, write)| write))?;
        let mut moved = MovedLogins::new();
        if writes.iter().any(|(_, write)| imported_login(write).is_some()) {
            moved =
                Box::pin(self.service.admit_imported_logins(&self.namespace, &self.key_states, &mut writes))
                    .await?;
        }
        if writes.len() > 1 && writes.iter().any(|(_, write)| write.changes.set_auth.is_some()) {
            let find =
                self.service.find_moved_logins(&self.namespace, &self.key_states, statuses, &mut writes);
            let Some(found) = Box::pin(find).await? else { return Ok(PartitionOwnerResponse::Conflict) };
            moved.extend(found);
        }
        // Authorize every write before sending any, so that a denied write leaves all keys unchanged.
        let mut audit_entries = Vec::new();
        for (index, write) in &writes {
            audit_entries.extend(self.service.authorize_write(
                permit,
                self.key_states[*index].record_key,
                write,
            )?);
        }
        let standby =
            if writes.len() > 1 { Box::pin(self.appoint_standby(&writes, &moved)).await } else { None };
        let [first, mut last] = self.split_into_phases(writes.into_iter().collect(), &moved);
        let outcome = if standby.is_some() && self.may_have_lost_locks() {
            Ok(PartitionOwnerResponse::NotOwner)
        } else if first.is_empty() && last.len() == 1 {
            self.send_only_part(last.remove(0)).await
        } else {
            Box::pin(self.send_phases([first, last])).await
        };
        // After an error, this node may be the one that is failing.
        if let Some(standby) = standby.filter(|_| outcome.is_ok()) {
            self.service.abort_transaction(standby, Vec::new(), self.id);
        }
        if matches!(outcome, Ok(PartitionOwnerResponse::Done)) {
            // The commits have released the locks.
            self.locked_keys.clear();
        }
        // After a conflict or an owner change, nothing was written. The retry creates its own audit entries.
        if !matches!(outcome, Ok(PartitionOwnerResponse::Conflict | PartitionOwnerResponse::NotOwner)) {
            let failed = outcome.as_ref().err().map(|failure| failure.reason().as_str());
            audit_entries.into_iter().for_each(|entry| permit.caller().finish_audit(Some(entry), failed));
        }
        outcome
    }

    /// Splits the writes into one commit request per owner, or several if an owner's writes do not fit into
    /// one message. The first phase has the writes that must precede deletes.
    fn split_into_phases(
        &self,
        mut writes: BTreeMap<usize, RedisKeyWrite>,
        moved: &MovedLogins,
    ) -> [Vec<Part>; 2] {
        let mut chunks = Vec::new();
        for (owner, indexes) in self.group_keys_by_owner() {
            let mut bytes = 0;
            let is_same_chunk = |index: &usize, _: &usize| {
                bytes += writes.get(index).map_or(0, estimate_write_bytes);
                let fits = owner == PartitionOwner::ThisNode || bytes < GRPC_MESSAGE_TARGET_BYTES;
                // Reset the byte count when a new chunk starts.
                bytes *= usize::from(fits);
                fits
            };
            chunks.extend(indexes.chunk_by(is_same_chunk).map(|chunk| (owner, chunk.to_vec())));
        }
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
            let slots = || indexes.iter().map(|index| &self.key_states[*index]);
            let expected_versions = slots().map(|slot| record_version(&slot.encoded_record)).collect();
            let mut chunk_writes: Vec<_> = indexes
                .iter()
                .enumerate()
                .filter_map(|(position, index)| Some((position, writes.remove(index)?)))
                .collect();
            chunk_writes.sort_by_key(|(_, write)| is_delete(write));
            let commit = CommitRequest {
                transaction_id: self.id,
                expected_versions,
                writes: chunk_writes,
                moved_logins: moved_logins::select(moved, slots().map(|slot| slot.record_key)),
                is_part_of_multi_request_commit,
            };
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
            && (self.priority == RequestPriority::Logout || request.record_keys.len() == 1);
        let copy = (is_logout || request.record_keys.len() > 1).then(|| request.clone());
        match (self.service.send_to_partition_owner(owner, request, self.deadline).await, copy) {
            (Err(failure), _) if failure.reason() == Reason::ConsistencyNotReached => Err(failure),
            (Err(failure), Some(request)) if is_logout => {
                Box::pin(self.resume_part((owner, request), Some(failure)))
                    .await
                    .map_err(|part| part.failure)?;
                Ok(PartitionOwnerResponse::Done)
            }
            (
                Err(failure),
                Some(PartitionOwnerRequest {
                    record_keys,
                    operation: PartitionOwnerOperation::Commit(commit),
                    ..
                }),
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

/// Estimates the encoded size of a write, in bytes.
pub(super) fn estimate_write_bytes(write: &RedisKeyWrite) -> usize {
    let changes = &write.changes;
    let set = changes.set_attributes.iter().map(|(name, value)| name.len() + value.bytes.len());
    let removed = changes.remove_attributes.iter().map(|name| name.len());
    let members =
        changes.change_sets.iter().flat_map(|set| set.add.iter().chain(&set.remove)).map(Bytes::len);
    64 + set.chain(removed).chain(members).map(|bytes| bytes + 8).sum::<usize>()
}
