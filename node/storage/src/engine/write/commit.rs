//! Commits a command by changing memory and the log together, under the partition's lock.

use crdts::CvRDT;
use sojourn_model::command::{Command, Reply};
use sojourn_model::session::Key;
use sojourn_model::step::SessionCommandError;

use super::{CommittedWrite, ExecuteOptions};
use crate::engine::error::EngineError;
use crate::engine::partition::idempotency::{IdempotencyCache, WriteOutcome};
use crate::engine::partition::{CacheLookup, LoadedRecord, PartitionState};
use crate::engine::shared::EngineShared;

pub(super) enum CommitAttemptOutcome {
    /// The command was executed. The second field is the number of the log block that contains the write, or
    /// `None` if nothing was logged.
    Executed(CommittedWrite, Option<u64>),
    /// The record is not cached, and must be read from the store before the next attempt.
    CacheMiss { evictions_before_disk_read: u64 },
}

impl EngineShared {
    pub(super) fn try_commit_command(
        &self,
        partition: &mut PartitionState,
        key: Key,
        command: &Command,
        options: &ExecuteOptions,
        loaded: Option<&LoadedRecord>,
    ) -> Result<CommitAttemptOutcome, EngineError> {
        if partition.pending_disk_cleanup().is_some() {
            return Err(EngineError::not_ready("the session's partition has moved to other nodes"));
        }
        match partition.look_up_record(&key, loaded) {
            CacheLookup::Found(_) | CacheLookup::Absent => {}
            // A tombstone wins over whatever the lost record contained.
            CacheLookup::LostAwaitingRepair if matches!(command, Command::Merge(state) if state.body().is_none()) =>
                {}
            // The lost record may have been a revoked session, whose ID must not be created again.
            CacheLookup::LostAwaitingRepair => {
                return Err(EngineError::Refused(SessionCommandError::Partial));
            }
            // A newly generated ID cannot have a record on disk, so skip the read.
            CacheLookup::CacheMiss { .. } if options.is_new_key && matches!(command, Command::Create(_)) => {}
            CacheLookup::CacheMiss { evictions_before_disk_read } => {
                return Ok(CommitAttemptOutcome::CacheMiss { evictions_before_disk_read });
            }
        }
        let now_ms = self.trusted_wall_ms()?;
        let request_hash =
            options.idempotency_key.as_ref().map(|retry_key| IdempotencyCache::hash_request(&key, retry_key));
        // A retry returns the outcome of the first attempt, without applying the command again.
        if let Some(saved_outcome) = request_hash
            .and_then(|request_hash| partition.idempotency_cache.find_outcome(request_hash, now_ms))
        {
            return Ok(self.build_commit_result(partition, &key, saved_outcome));
        }
        let outcome = self.prune_and_apply(partition, key, command, now_ms, |partition| {
            let write = self.create_pending_write(self.next_dot(partition), key, options, now_ms);
            self.check_claim(options)?;
            self.apply_pending_write(partition, &write, command)
        })?;
        if let Some(request_hash) = request_hash {
            partition.idempotency_cache.save_outcome(request_hash, outcome.clone(), now_ms);
        }
        Ok(self.build_commit_result(partition, &key, outcome))
    }

    fn build_commit_result(
        &self,
        partition: &mut PartitionState,
        key: &Key,
        outcome: WriteOutcome,
    ) -> CommitAttemptOutcome {
        let state = partition.cached_record(key).cloned().unwrap_or_default();
        let mut vector = self.causal_token_vector_for_record(partition, key);
        if let Reply::Revoked { dot, .. } = &outcome.reply {
            // The revocation may have arrived in a peer's state before its log entry, so add its dot to the
            // causal token explicitly.
            vector.merge((*dot).into());
            partition.received_dots.merge_retired_origins_into_one_entry(&mut vector, false);
        }
        if sojourn_model::injected_bug!(ReceiptOfOwnVector) {
            vector = partition.received_dots.highest_received_seqs();
        }
        if sojourn_model::injected_bug!(TokenLeavesOutOwnWrite)
            && let Some(dot) = outcome.dot
        {
            vector.dots.remove(&dot.origin);
        }
        CommitAttemptOutcome::Executed(
            CommittedWrite { reply: outcome.reply, dot: outcome.dot, state, vector },
            outcome.log_block_number,
        )
    }
}
