//! Commits a transaction atomically: its owners prepare the log entries, and the region stages and applies them.

use std::collections::{BTreeMap, BTreeSet};

use futures::future::{join_all, try_join_all};
use sojourn_base::status::{Failure, Reason};
use sojourn_model::command::RedisKeyWrite;
use sojourn_model::session::{Key, ReplicaId, SessionView};
use sojourn_replication::internal::{CommitOutcome, INTENT_BYTES_MAX, Intent, StagedWrite};
use sojourn_replication::{Consistency, PartitionOwner};
use sojourn_storage::engine::Durability;

use super::Transaction;
use crate::coordinator::RedisKeyPolicy;
use crate::service::keys::ended_logins::EndedLogin;
use crate::service::keys::moved_logins::MovedLogins;
use crate::service::keys::owner_messages::{
    PartitionOwnerOperation, PartitionOwnerRequest, PartitionOwnerResponse, deletes_key,
};
use crate::service::keys::wire::malformed_message_error;

impl Transaction<'_> {
    pub(super) async fn commit_staged(
        &mut self,
        policy: &RedisKeyPolicy,
        writes: Vec<(usize, RedisKeyWrite)>,
        moved: &MovedLogins,
    ) -> Result<PartitionOwnerResponse, Failure> {
        let service = self.service;
        let started_ms = service.coordinator.env.clock.wall_ms();
        let renamed: BTreeSet<Key> = moved.values().map(|login| login.previous_key).collect();
        let deleted = writes.iter().filter(|(_, write)| deletes_key(write)).map(|(index, _)| *index);
        let logouts: Vec<usize> =
            deleted.filter(|index| !renamed.contains(&self.key_states[*index].record_key)).collect();
        let mut writes: BTreeMap<_, _> = writes.into_iter().collect();
        let written: BTreeSet<usize> = writes.keys().copied().collect();
        let requests = self.split_into_requests(&writes);
        if self.locked_keys.is_empty() {
            // The key was read without a lock, and preparing takes one.
            self.locked_keys.extend(self.key_states.iter().map(|slot| (slot.owner, vec![slot.record_key])));
        }
        let mut requests_by_owner = Vec::new();
        for requests in requests.chunk_by(|(owner, _), (next, _)| owner == next) {
            let build = |(owner, indexes): &(PartitionOwner, Vec<usize>)| {
                let operation =
                    PartitionOwnerOperation::Prepare(self.build_commit(indexes, &mut writes, moved));
                (*owner, self.build_partition_owner_request(indexes, operation))
            };
            requests_by_owner.push(requests.iter().map(build).collect::<Vec<_>>());
        }
        // Wait for all of them even after an error. A request that the abort overtook would leave its keys locked.
        let prepare = |requests| self.prepare_in_turn(requests);
        let responses = join_all(requests_by_owner.into_iter().map(prepare)).await.into_iter().flatten();
        let (level, durability) = policy.default_consistency_and_durability();
        let mut intent = Intent {
            id: self.id,
            needs_sync: durability == Durability::Synced,
            needs_confirmations: level != Consistency::LocalOne,
            ..Intent::default()
        };
        let mut serving_hash = None;
        let mut finishers = Vec::new();
        for ((owner, indexes), response) in requests.into_iter().zip(responses) {
            let prepared = match response? {
                PartitionOwnerResponse::Prepared(prepared) => prepared,
                rejection => return Ok(rejection),
            };
            if *serving_hash.get_or_insert(prepared.serving_hash) != prepared.serving_hash {
                return Ok(PartitionOwnerResponse::NotOwner);
            }
            finishers.extend((prepared.needs_finish && !finishers.contains(&owner)).then_some(owner));
            let mut entries = prepared.entries.into_iter();
            for index in indexes {
                let key = self.key_states[index].record_key;
                if !written.contains(&index) {
                    intent.read_keys.push(key);
                    continue;
                }
                let partition = service.coordinator.engine.partition_for_key(&key);
                let entry = entries.next().ok_or_else(malformed_message_error)?;
                intent.writes.push(StagedWrite { key, partition, owner: self.replica_id_of(owner), entry });
            }
        }
        // A flush would delete only the keys that were prepared before its cutoff.
        if service.coordinator.endings().namespace_ended_at_ms(&self.namespace).await? > started_ms {
            return Ok(PartitionOwnerResponse::Conflict);
        }
        if !self.submit(intent, serving_hash.unwrap_or_default()).await? {
            return Ok(PartitionOwnerResponse::NotOwner);
        }
        try_join_all(finishers.into_iter().map(|owner| self.finish_at(owner, &logouts, level))).await?;
        Ok(PartitionOwnerResponse::Done)
    }

    /// Stops at the first response that ends the commit. Concurrent requests would exceed the limit of the owner's link.
    async fn prepare_in_turn(
        &self,
        requests: Vec<(PartitionOwner, PartitionOwnerRequest)>,
    ) -> Vec<Result<PartitionOwnerResponse, Failure>> {
        let mut responses = Vec::with_capacity(requests.len());
        for (owner, request) in requests {
            responses.push(self.service.send_to_partition_owner(owner, request, self.deadline).await);
            if !matches!(responses.last(), Some(Ok(PartitionOwnerResponse::Prepared(_)))) {
                break;
            }
        }
        responses
    }

    fn replica_id_of(&self, owner: PartitionOwner) -> ReplicaId {
        if let PartitionOwner::Peer(id) = owner {
            id
        } else {
            self.service.coordinator.router.local_replica()
        }
    }

    /// Returns `false` if the set has changed, and nothing was staged.
    async fn submit(&mut self, intent: Intent, serving_hash: u64) -> Result<bool, Failure> {
        if intent.writes.iter().map(|write| write.entry.len()).sum::<usize>() > INTENT_BYTES_MAX {
            let message = format!("one command may write at most {INTENT_BYTES_MAX} bytes in total");
            return Err(Failure::new(Reason::LimitExceeded, message));
        }
        // From now on, only the region may release the locks, even if this request is canceled.
        let locked_keys = std::mem::take(&mut self.locked_keys);
        match self.service.replication.commit(intent, serving_hash).await {
            CommitOutcome::Committed => Ok(true),
            CommitOutcome::Rejected => {
                self.locked_keys = locked_keys;
                Ok(false)
            }
            CommitOutcome::Unknown => Err(Failure::new(
                Reason::TimedOut,
                "this node left its region's in-sync set during the commit; the write may have been applied",
            )),
        }
    }

    /// If the owner has failed since it prepared the writes, this node records their logouts itself.
    async fn finish_at(
        &self,
        owner: PartitionOwner,
        logouts: &[usize],
        level: Consistency,
    ) -> Result<(), Failure> {
        let service = self.service;
        let request = self
            .build_partition_owner_request(&[], PartitionOwnerOperation::Finish { transaction_id: self.id });
        if let PartitionOwnerResponse::Done =
            service.send_to_partition_owner(owner, request, self.deadline).await?
        {
            return Ok(());
        }
        let slots = logouts.iter().map(|index| &self.key_states[*index]).filter(|slot| slot.owner == owner);
        let logins = slots.filter_map(|slot| {
            let view = SessionView::open(&slot.encoded_record, &service.coordinator.decode_limits).ok()?;
            let auth = view.into_auth_state().ok()??;
            Some(EndedLogin {
                key: slot.record_key,
                auth,
                logged_out_record: Some(slot.encoded_record.clone()),
            })
        });
        let markers = service.record_ended_logins(&self.namespace, logins.collect(), self.deadline).await;
        service.wait_for_markers(markers).await?;
        service.report_missed_quorum(usize::from(level != Consistency::LocalOne))
    }
}
