//! Local writes: a command is admitted, committed to memory and log, and answered once it is as
//! durable as the caller asked for.

mod admission;
mod apply;
mod change;
mod check;
mod commit;
mod key;
mod stamp;
pub(super) mod throttle;

use std::sync::Arc;

use bytes::Bytes;
use sojourn_base::telemetry::TraceParent;
use sojourn_model::command::{Command, Reply};
use sojourn_model::session::{Dot, Key, Partition, SecretHash, SessionLimits, SessionView, VersionVector};

use crate::engine::Engine;
use crate::engine::error::EngineError;
use crate::engine::partition::PartitionState;
use crate::engine::partition::idempotency::Window;
use crate::engine::shared::{Cell, Shared};
use commit::Attempt;
pub use key::Logged;

/// When a write counts as kept on this node's disk.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Durability {
    /// Synced within `sync_interval_ms`.
    #[default]
    Buffered,
    /// Synced before the answer.
    Synced,
}

/// How a command is to be carried out.
#[derive(Debug, Clone, Default)]
pub struct ExecuteOptions {
    /// When to answer.
    pub durability: Durability,
    /// Makes a retry harmless within the idempotency window, until this node restarts.
    pub idempotency_key: Option<Bytes>,
    /// Replicas are to confirm the entry to this node.
    pub ack: bool,
    /// The hash of the second part of the session id that the caller shows. The first part has
    /// found the record.
    pub shown: SecretHash,
    /// What the session may hold, if that differs from the configured limits.
    pub limits: Option<Arc<SessionLimits>>,
    /// The trace that the write belongs to.
    pub trace: Option<TraceParent>,
    /// The key belongs to an id that was drawn at random for this command, so no record can have it: to create one
    /// the disk needs not be asked.
    pub is_new_key: bool,
}

/// The outcome of a command.
#[derive(Debug, Clone)]
pub struct Committed {
    /// The answer.
    pub reply: Reply,
    /// The dot of the write; none if nothing changed.
    pub dot: Option<Dot>,
    /// The session's encoded state after the command.
    pub state: Bytes,
    /// The highest writes that a reader of this record may have seen: the source of a causal token.
    pub vector: VersionVector,
}

impl Committed {
    /// The version vector that a replica must reach to have applied the write, or the earlier write
    /// that had already done the work: the source of a receipt.
    #[must_use]
    pub fn applied(&self) -> VersionVector {
        let found = match &self.reply {
            Reply::Revoked { dot, .. } if !sojourn_model::injected_bug!(ReceiptOfOwnVector) => Some(*dot),
            _ => None,
        };
        self.dot.or(found).map_or_else(|| self.vector.clone(), VersionVector::from)
    }
}

impl Engine {
    /// Carries out a command: visible to readers at once, durable as asked.
    ///
    /// # Errors
    /// Nothing is changed, except for [`EngineError::Unsynced`], when the write is visible but not
    /// acknowledged. While this node's clock is off, nothing is stamped: [`EngineError::NotReady`].
    pub async fn execute(
        &self,
        key: Key,
        command: Command,
        options: &ExecuteOptions,
    ) -> Result<Committed, EngineError> {
        let shared = &self.shared;
        let (partition, cell) = shared.cell_of(&key)?;
        shared.wait_for_replicas(partition, &command).await;
        shared.wait_for_room().await?;
        let mut loaded = None;
        let (committed, block) = loop {
            match shared.with(cell, |state| shared.commit(state, key, &command, options, loaded.as_ref()))? {
                Attempt::Done(committed, block) => break (committed, block),
                Attempt::Cold { evictions } => loaded = Some(shared.load(key, evictions).await?),
            }
        };
        shared.committed(partition, cell, &command, &committed);
        match (block, &command) {
            (Some(block), _) if options.durability == Durability::Synced => self.synced_block(block).await?,
            (Some(_), _) | (None, Command::Touch | Command::MarkReplay | Command::Lapse { .. }) => {}
            (None, _) => self.ensure_durable(cell, &key, options.durability).await.map_err(unsynced)?,
        }
        Ok(committed)
    }

    /// Carries out a command as a buffered write, if nothing has to be waited for. With the log block of the write, for
    /// [`Self::synced_block`]; none if nothing was logged. None at all: nothing has changed, and [`Self::execute`] carries the
    /// command out or says why not.
    pub fn try_execute(
        &self,
        key: Key,
        command: &Command,
        options: &ExecuteOptions,
    ) -> Option<(Committed, Option<u64>)> {
        let shared = &self.shared;
        let (partition, cell) = shared.cell_of(&key).ok()?;
        if !shared.has_room() || shared.throttled_for(partition, command).is_some() {
            return None;
        }
        let attempt = shared.with(cell, |state| shared.commit(state, key, command, options, None));
        let Ok(Attempt::Done(committed, block)) = attempt else { return None };
        // A command that finds its work done may rest on a write that is not yet durable. A plain touch does not.
        let may_answer = || match command {
            Command::Touch => true,
            Command::Update(update) if update.touch => {
                is_durable(&cell.state.lock(), &key, options.durability)
            }
            _ => false,
        };
        if block.is_none() && !may_answer() {
            return None;
        }
        shared.committed(partition, cell, command, &committed);
        Some((committed, block))
    }

    /// Waits until the disk has a log block for good.
    ///
    /// # Errors
    /// [`EngineError::Unsynced`]: the disk has failed.
    pub async fn synced_block(&self, block: u64) -> Result<(), EngineError> {
        if sojourn_model::injected_bug!(AcknowledgeBeforeSync) {
            return Ok(());
        }
        self.shared.log.synced(block).await.map_err(unsynced)
    }

    /// Whether this node has made a write under an idempotency key since its start, as far as the
    /// idempotency window reaches.
    #[must_use]
    pub fn has_done(&self, key: &Key, idempotency_key: &[u8]) -> bool {
        let Ok((_, cell)) = self.shared.cell_of(key) else { return false };
        let now_ms = self.shared.env.clock.wall_ms();
        cell.state.lock().window.find(Window::call(key, idempotency_key), now_ms).is_some()
    }

    /// Waits until an existing state is as durable as a write of the command's own would be. A
    /// command whose work was already done, by any node, is acknowledged only then.
    async fn ensure_durable(
        &self,
        cell: &Cell,
        key: &Key,
        durability: Durability,
    ) -> Result<(), EngineError> {
        let is_unlogged = cell.state.lock().is_unlogged(key);
        match (is_unlogged, self.shared.log.newest()) {
            (true, _) => self.shared.checkpointed_until(|| !cell.state.lock().is_unlogged(key)).await,
            (false, Some(block)) if durability == Durability::Synced => self.shared.log.synced(block).await,
            (false, _) => Ok(()),
        }
    }
}

impl Shared {
    /// Follows a command that may have begun or ended a session.
    fn committed(&self, partition: Partition, cell: &Cell, command: &Command, committed: &Committed) {
        if committed.dot.is_some() {
            match command {
                // Principals and policies are no sessions.
                _ if partition == Partition::global(self.config.partition_count) => {}
                Command::Create(create) => {
                    let bytes = committed.state.len() as u64;
                    self.population.lock().begun(partition, &create.namespace, bytes);
                }
                Command::Revoke { .. } => {
                    if let Ok(view) = SessionView::open(&committed.state, &self.decode) {
                        self.population.lock().ended(partition, view.namespace());
                    }
                }
                _ => {}
            }
        }
        self.after_command(cell, committed.dot);
    }

    /// Follows every command: whoever waits for the partition looks again, and the cache stays within its bounds.
    fn after_command(&self, cell: &Cell, written: Option<Dot>) {
        if written.is_some() {
            cell.advanced.notify_waiters();
        }
        self.evict_from(cell);
    }
}

/// Whether a record is known to be as durable as a write would make it, so that [`Engine::ensure_durable`] is not needed.
fn is_durable(partition: &PartitionState, key: &Key, durability: Durability) -> bool {
    durability == Durability::Buffered && !partition.is_unlogged(key)
}

/// A failed sync is not reported as "not ready": a caller that is told so repeats the write at
/// another node, although it may have taken effect here.
fn unsynced(error: EngineError) -> EngineError {
    EngineError::Unsynced { detail: error.to_string() }
}
