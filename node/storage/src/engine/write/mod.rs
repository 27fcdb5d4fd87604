//! The write path for local commands. A command is admitted, committed to memory and to the log, and
//! acknowledged once it has the requested durability.

mod admission;
mod apply;
mod claim_deadline;
mod commit;
mod dry_run;
pub(super) mod pacing;
mod prune;
mod redact;
mod redis_key;
mod run_step;
pub(crate) mod staged;
pub(super) mod stalled;
mod stamp;
pub(super) mod throttle;
pub(super) mod ttl_refresh;

use std::sync::Arc;

use bytes::Bytes;
use sojourn_base::telemetry::TraceParent;
use sojourn_model::command::{Command, Reply};
use sojourn_model::session::codec::is_revocation;
use sojourn_model::session::{Dot, Key, SessionIdSecretHash, SessionLimits, SessionView, VersionVector};

use crate::engine::Engine;
use crate::engine::error::EngineError;
use crate::engine::partition::PartitionState;
use crate::engine::partition::idempotency::IdempotencyCache;
use crate::engine::shared::{EngineShared, SharedPartitionState};
use commit::CommitAttemptOutcome;
pub use redis_key::LoggedWrite;

/// Whether a write is synced to the local disk before or after the response.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Durability {
    /// The write is acknowledged immediately, and synced within `sync_interval_ms`.
    #[default]
    Buffered,
    /// The write is synced before it is acknowledged.
    Synced,
}

/// The options for executing one command.
#[derive(Debug, Clone, Default)]
pub struct ExecuteOptions {
    /// Whether the response waits until the write is synced to disk.
    pub durability: Durability,
    /// A client-chosen key that identifies the write, so that a retry does not apply it twice. The key is
    /// remembered for up to `idempotency_window_ms`, and is forgotten when this node restarts.
    pub idempotency_key: Option<Bytes>,
    /// Whether to request an acknowledgment from the other replicas. Each replica sends it to this node after
    /// syncing the write to disk.
    pub ack: bool,
    /// Proof that the client may access the session: the hash of the secret part of the session ID that it
    /// presented (showed).
    pub shown: SessionIdSecretHash,
    /// Session limits that override the configured ones.
    pub limits: Option<Arc<SessionLimits>>,
    /// The distributed tracing context of the request that makes the write.
    pub trace: Option<TraceParent>,
    /// Whether the record's key comes from a session ID that was randomly generated for this command. No
    /// record can exist under such a key, so a create skips the disk lookup.
    pub is_new_key: bool,
}

/// The outcome of a command that the storage engine has applied: the client's reply, the session's new state
/// and the ID of the write.
#[derive(Debug, Clone)]
pub struct CommittedWrite {
    /// The reply to the client.
    pub reply: Reply,
    /// The ID of the write, or `None` if nothing changed.
    pub dot: Option<Dot>,
    /// The session's encoded state after the command.
    pub state: Bytes,
    /// A version vector of all writes to this record that the response may reveal to the client. The
    /// response's causal token is built from it, so that the client's later requests also see those writes.
    pub vector: VersionVector,
}

impl CommittedWrite {
    /// Returns the version vector that a replica must reach to have applied this command's write. Logout
    /// receipts use it to report which regions have the logout.
    ///
    /// If the command changed nothing, the vector covers the earlier write that had the same effect.
    #[must_use]
    pub fn version_vector_covering_write(&self) -> VersionVector {
        let revocation_dot = match &self.reply {
            Reply::Revoked { dot, .. } if !sojourn_model::injected_bug!(ReceiptOfOwnVector) => Some(*dot),
            _ => None,
        };
        self.dot.or(revocation_dot).map_or_else(|| self.vector.clone(), VersionVector::from)
    }
}

impl Engine {
    /// Executes a command. The write is visible to readers immediately, and this returns once it has the
    /// requested durability.
    ///
    /// # Errors
    /// An error means that nothing changed, except for [`EngineError::Unsynced`], where the write is visible
    /// but not acknowledged. Returns [`EngineError::NotReady`] while this node's clock is out of sync.
    pub async fn execute(
        &self,
        key: Key,
        command: Command,
        options: &ExecuteOptions,
    ) -> Result<CommittedWrite, EngineError> {
        let shared = &self.shared;
        let (_, cell) = shared.partition_cell_for_key(&key)?;
        shared.wait_until_may_write(key, &command).await?;
        let mut loaded = None;
        let (committed, block) = loop {
            let attempt = shared.with_partition_lock(cell, |state| {
                shared.try_commit_command(state, key, &command, options, loaded.as_ref())
            });
            if attempt.is_err() && shared.check_claim(options).is_err() {
                // Nothing has changed. The claim's holder renews it, or drops this future, before it polls again.
                tokio::task::yield_now().await;
                continue;
            }
            match attempt? {
                CommitAttemptOutcome::Executed(committed, block) => break (committed, block),
                CommitAttemptOutcome::CacheMiss { evictions_before_disk_read } => {
                    loaded = Some(shared.load_record(key, evictions_before_disk_read).await?)
                }
            }
        };
        shared.run_post_commit_tasks(key, cell, &command, &committed);
        // A command that changed nothing may rely on an earlier write that is not durable yet, so it waits
        // for that write. Touches, replay marks and lapses skip this wait.
        match (block, &command) {
            (Some(block), _) if options.durability == Durability::Synced => {
                self.wait_until_log_block_synced(block).await?
            }
            (Some(_), _) | (None, Command::Touch | Command::MarkReplay | Command::Lapse { .. }) => {}
            (None, _) => self
                .wait_until_record_durable(cell, &key, options.durability)
                .await
                .map_err(into_write_not_durable_error)?,
        }
        Ok(committed)
    }

    /// Executes a command only if it can finish immediately, and does not wait for a disk sync. Returns the
    /// result and, if a write was logged, the number of its log block. Pass that number to
    /// [`Self::wait_until_log_block_synced`] to wait for the sync.
    ///
    /// Returns `None` if the command would have to wait or was rejected. Nothing has changed in that case,
    /// and the caller should use [`Self::execute`].
    pub fn try_execute(
        &self,
        key: Key,
        command: &Command,
        options: &ExecuteOptions,
    ) -> Option<(CommittedWrite, Option<u64>)> {
        let shared = &self.shared;
        let (_, cell) = shared.partition_cell_for_key(&key).ok()?;
        if !shared.may_write_now(key, command) {
            return None;
        }
        let attempt = shared
            .with_partition_lock(cell, |state| shared.try_commit_command(state, key, command, options, None));
        let Ok(CommitAttemptOutcome::Executed(committed, block)) = attempt else { return None };
        // A command that changed nothing may rely on an earlier write that is not durable yet. A plain touch
        // never does.
        let can_acknowledge = || match command {
            Command::Touch => true,
            Command::Update(update) if update.touch => {
                is_record_known_durable(&cell.state.lock(), &key, options.durability)
            }
            _ => false,
        };
        if block.is_none() && !can_acknowledge() {
            return None;
        }
        shared.run_post_commit_tasks(key, cell, command, &committed);
        Some((committed, block))
    }

    /// Waits until the given log block is synced to disk.
    ///
    /// # Errors
    /// Returns [`EngineError::Unsynced`] if the disk has failed.
    pub async fn wait_until_log_block_synced(&self, block: u64) -> Result<(), EngineError> {
        if sojourn_model::injected_bug!(AcknowledgeBeforeSync) {
            return Ok(());
        }
        self.shared.log.wait_until_synced(block).await.map_err(into_write_not_durable_error)
    }

    /// Returns whether this node has already executed a request with this idempotency key. Only requests
    /// since startup and within the last `idempotency_window_ms` count.
    #[must_use]
    pub fn is_duplicate_request(&self, key: &Key, idempotency_key: &[u8]) -> bool {
        let Ok((_, cell)) = self.shared.partition_cell_for_key(key) else { return false };
        let now_ms = self.shared.env.clock.wall_ms();
        cell.state
            .lock()
            .idempotency_cache
            .find_outcome(IdempotencyCache::hash_request(key, idempotency_key), now_ms)
            .is_some()
    }

    /// Waits until a record's current state has the requested durability. This is needed before acknowledging
    /// a command that changed nothing. An earlier write may have made the same change, and may not be durable
    /// yet.
    async fn wait_until_record_durable(
        &self,
        cell: &SharedPartitionState,
        key: &Key,
        durability: Durability,
    ) -> Result<(), EngineError> {
        let is_unlogged = cell.state.lock().record_has_unlogged_writes(key);
        // A state that was merged from a peer is not in the log, so only a checkpoint makes it durable.
        match (is_unlogged, self.shared.log.newest_block_number()) {
            (true, _) => {
                self.shared
                    .request_checkpoints_until_done(|| !cell.state.lock().record_has_unlogged_writes(key))
                    .await
            }
            (false, Some(block)) if durability == Durability::Synced => {
                self.shared.log.wait_until_synced(block).await
            }
            (false, _) => Ok(()),
        }
    }
}

impl EngineShared {
    /// Updates the namespace usage if the command created or revoked a session. Then wakes the partition's
    /// waiters, and evicts records if the cache is over its limit.
    fn run_post_commit_tasks(
        &self,
        key: Key,
        cell: &SharedPartitionState,
        command: &Command,
        committed: &CommittedWrite,
    ) {
        if committed.dot.is_some() && key.is_session() {
            let partition = key.partition(self.config.partition_count);
            match command {
                Command::Create(create) => {
                    let bytes = committed.state.len() as u64;
                    self.namespace_usage_tracker.lock().add_session(partition, &create.namespace, bytes);
                }
                Command::Revoke { .. } | Command::Merge(_) if is_revocation(&committed.state) => {
                    if let Ok(view) = SessionView::open(&committed.state, &self.decode_limits) {
                        self.namespace_usage_tracker.lock().subtract_session(partition, view.namespace());
                    }
                }
                _ => {}
            }
        }
        self.wake_waiters_and_evict_records(cell, committed.dot);
    }

    /// Wakes the tasks that are waiting for new writes in the partition, if `written_dot` is set. Also evicts
    /// records if the cache is over its limit.
    fn wake_waiters_and_evict_records(&self, cell: &SharedPartitionState, written_dot: Option<Dot>) {
        if written_dot.is_some() {
            cell.version_vector_advanced_notify.notify_waiters();
        }
        self.evict_a_few_records(cell);
    }
}

/// Returns whether a record is already known to have the requested durability, so that
/// [`Engine::wait_until_record_durable`] can be skipped.
fn is_record_known_durable(partition: &PartitionState, key: &Key, durability: Durability) -> bool {
    durability == Durability::Buffered && !partition.record_has_unlogged_writes(key)
}

/// Converts a sync failure into `EngineError::Unsynced`. A "not ready" error would make the client retry on
/// another node, although the write may have taken effect here.
fn into_write_not_durable_error(error: EngineError) -> EngineError {
    EngineError::Unsynced { detail: error.to_string() }
}
