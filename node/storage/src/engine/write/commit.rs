//! Commits a command by changing memory and the log together, under the partition's lock.

use crdts::CvRDT;
use sojourn_model::command::{Command, Reply};
use sojourn_model::session::Key;
use sojourn_model::step::StepError;

use super::{Committed, ExecuteOptions};
use crate::engine::error::EngineError;
use crate::engine::partition::idempotency::{IdempotencyWindow, WriteOutcome};
use crate::engine::partition::{LoadedRecord, Lookup, PartitionState};
use crate::engine::shared::Shared;

pub(super) enum CommitAttempt {
    /// The command was executed. The second field is the number of the log block that contains the write, or
    /// `None` if nothing was logged.
    Done(Committed, Option<u64>),
    /// The record is not cached, and must be read from the store before the next attempt.
    CacheMiss { evictions: u64 },
}

impl Shared {
    pub(super) fn commit(
        &self,
        partition: &mut PartitionState,
        key: Key,
        command: &Command,
        options: &ExecuteOptions,
        loaded: Option<&LoadedRecord>,
    ) -> Result<CommitAttempt, EngineError> {
        if partition.pending_cleanup().is_some() {
            return Err(EngineError::not_ready("the session's partition has moved to other nodes"));
        }
        match partition.look_up(&key, loaded) {
            Lookup::Found(_) | Lookup::Absent => {}
            // The lost record may have been a revoked session, whose ID must not be created again.
            Lookup::Quarantined => return Err(EngineError::Refused(StepError::Partial)),
            // A newly generated ID cannot have a record on disk, so skip the read.
            Lookup::CacheMiss { .. } if options.is_new_key && matches!(command, Command::Create(_)) => {}
            Lookup::CacheMiss { evictions } => return Ok(CommitAttempt::CacheMiss { evictions }),
        }
        let now_ms = self.trusted_wall_ms()?;
        let call = options
            .idempotency_key
            .as_ref()
            .map(|retry_key| IdempotencyWindow::hash_request(&key, retry_key));
        // A retry returns the outcome of the first attempt, without applying the command again.
        if let Some(done) = call.and_then(|call| partition.idempotency_window.find(call, now_ms)) {
            return Ok(self.build_commit_result(partition, &key, done));
        }
        let outcome = self.apply_command(partition, key, command, options, now_ms)?;
        if let Some(call) = call {
            partition.idempotency_window.remember(call, outcome.clone(), now_ms);
        }
        Ok(self.build_commit_result(partition, &key, outcome))
    }

    fn build_commit_result(
        &self,
        partition: &mut PartitionState,
        key: &Key,
        outcome: WriteOutcome,
    ) -> CommitAttempt {
        let state = partition.cached_state(key).cloned().unwrap_or_default();
        let mut vector = self.writes_visible_in_record(partition, key);
        if let Reply::Revoked { dot, .. } = &outcome.reply {
            // The revocation may have arrived in a peer's state before its log entry, so add its dot to the
            // causal token explicitly.
            vector.merge((*dot).into());
            partition.vectors.normalize(&mut vector, false);
        }
        if sojourn_model::injected_bug!(ReceiptOfOwnVector) {
            vector = partition.vectors.highest_received();
        }
        if sojourn_model::injected_bug!(TokenLeavesOutOwnWrite)
            && let Some(dot) = outcome.dot
        {
            vector.dots.remove(&dot.origin);
        }
        CommitAttempt::Done(
            Committed { reply: outcome.reply, dot: outcome.dot, state, vector },
            outcome.block,
        )
    }
}
