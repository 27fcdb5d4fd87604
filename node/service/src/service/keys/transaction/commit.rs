//! Authorizes a transaction's writes, and chooses how to commit them.

use std::collections::BTreeMap;

use bytes::Bytes;
use futures::future::try_join_all;
use sojourn_base::status::Failure;
use sojourn_model::command::{RedisKeyAction, RedisKeyWrite};
use sojourn_replication::{GRPC_MESSAGE_TARGET_BYTES, PartitionOwner};

use super::Transaction;
use crate::coordinator::RedisKeyPolicy;
use crate::service::RequestPermit;
use crate::service::keys::imported_logins::imported_login;
use crate::service::keys::moved_logins::{self, MovedLogins};
use crate::service::keys::owner_messages::{CommitRequest, PartitionOwnerOperation, PartitionOwnerResponse};
use crate::service::keys::record::record_version;
use crate::service::keys::{RedisKeyStatus, name};

impl Transaction<'_> {
    pub(super) async fn commit(
        &mut self,
        permit: &RequestPermit<'_>,
        policy: &RedisKeyPolicy,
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
        if policy.rejects_excess_logins() && !Box::pin(self.admit_logins(&writes)).await? {
            return Ok(PartitionOwnerResponse::NotOwner);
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
        let deletes =
            writes.iter().filter(|(_, write)| matches!(write.action, RedisKeyAction::Delete { .. }));
        let deleted_with_duplicates: Vec<usize> = deletes
            .map(|(index, _)| *index)
            .filter(|index| self.may_have_other_record(&self.key_states[*index]))
            .collect();
        let outcome = match &writes[..] {
            [] => self.commit_directly(writes, &moved).await,
            [(_, write)] if self.key_states.len() == 1 && !self.stages_only_write(write) => {
                self.commit_directly(writes, &moved).await
            }
            _ if self.can_stage() => Box::pin(self.commit_staged(policy, writes, &moved)).await,
            _ => Box::pin(self.commit_in_phases(writes, &moved)).await,
        };
        if matches!(outcome, Ok(PartitionOwnerResponse::Done)) {
            // The commits have released the locks.
            self.locked_keys.clear();
            for index in deleted_with_duplicates {
                let id = name::session_id_for_key_name(&self.key_states[index].key_name);
                // The read ends the duplicates. If it fails, the tombstone still hides them, and the next read does.
                let _ = Box::pin(self.service.read_record_by_id(&self.namespace, &id, self.deadline)).await;
            }
        }
        // After a conflict or an owner change, nothing was written. The retry creates its own audit entries.
        if !matches!(outcome, Ok(PartitionOwnerResponse::Conflict | PartitionOwnerResponse::NotOwner)) {
            let failed = outcome.as_ref().err().map(|failure| failure.reason().as_str());
            audit_entries.into_iter().for_each(|entry| permit.caller().finish_audit(Some(entry), failed));
        }
        outcome
    }

    /// Returns whether the write of a transaction with one key is staged.
    pub(super) fn stages_only_write(&self, write: &RedisKeyWrite) -> bool {
        let region = self.service.replication.partition_owners_and_leases(self.service.monotonic_now());
        !self.service.may_arrive_late(write, &self.key_states[0].encoded_record, &region) && self.can_stage()
    }

    pub(super) fn can_stage(&self) -> bool {
        let is_remote =
            |owner| matches!(owner, PartitionOwner::Peer(id) if !self.service.is_in_this_region(id));
        self.service.coordinator.engine.is_upgrade_finalized()
            && !self.group_keys_by_owner().iter().any(|(owner, _)| is_remote(*owner))
    }

    /// Commits one write at its owner. Without a write, it checks that the keys are unchanged.
    async fn commit_directly(
        &self,
        writes: Vec<(usize, RedisKeyWrite)>,
        moved: &MovedLogins,
    ) -> Result<PartitionOwnerResponse, Failure> {
        let mut writes = writes.into_iter().collect();
        let mut requests = self.group_keys_by_owner().into_iter().map(|(owner, indexes)| {
            let operation = PartitionOwnerOperation::Commit(self.build_commit(&indexes, &mut writes, moved));
            self.service.send_to_partition_owner(
                owner,
                self.build_partition_owner_request(&indexes, operation),
                self.deadline,
            )
        });
        if requests.len() == 1
            && let Some(only) = requests.next()
        {
            return only.await;
        }
        let responses = Box::pin(try_join_all(requests)).await?;
        let rejection =
            responses.into_iter().find(|response| !matches!(response, PartitionOwnerResponse::Done));
        Ok(rejection.unwrap_or(PartitionOwnerResponse::Done))
    }

    /// Groups the keys by owner, and splits a group whose request or response would not fit into one message.
    pub(super) fn split_into_requests(
        &self,
        writes: &BTreeMap<usize, RedisKeyWrite>,
    ) -> Vec<(PartitionOwner, Vec<usize>)> {
        let estimate_bytes = |index: &usize| {
            writes.get(index).map_or(0, |write| match write.action {
                RedisKeyAction::Update => estimate_write_bytes(write),
                // The log entry may describe the previous record.
                _ => estimate_write_bytes(write) + self.key_states[*index].encoded_record.len(),
            })
        };
        let mut chunks = Vec::new();
        for (owner, indexes) in self.group_keys_by_owner() {
            let mut bytes = 0;
            let is_same_chunk = |index: &usize, _: &usize| {
                bytes += estimate_bytes(index);
                let fits = owner == PartitionOwner::ThisNode || bytes < GRPC_MESSAGE_TARGET_BYTES;
                // Reset the byte count when a new chunk starts.
                bytes *= usize::from(fits);
                fits
            };
            chunks.extend(indexes.chunk_by(is_same_chunk).map(|chunk| (owner, chunk.to_vec())));
        }
        chunks
    }

    /// Moves the writes to the keys at `indexes` into a request.
    pub(super) fn build_commit(
        &self,
        indexes: &[usize],
        writes: &mut BTreeMap<usize, RedisKeyWrite>,
        moved: &MovedLogins,
    ) -> CommitRequest {
        let slots = || indexes.iter().map(|index| &self.key_states[*index]);
        let take_write = |(position, index)| Some((position, writes.remove(index)?));
        CommitRequest {
            transaction_id: self.id,
            expected_versions: slots().map(|slot| record_version(&slot.encoded_record)).collect(),
            writes: indexes.iter().enumerate().filter_map(take_write).collect(),
            moved_logins: moved_logins::select(moved, slots().map(|slot| slot.record_key)),
            is_part_of_multi_request_commit: false,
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
