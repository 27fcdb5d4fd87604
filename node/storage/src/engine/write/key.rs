//! Executes Redis key writes without waiting. The caller holds the key's lock, and calls `prepare_write` when
//! a write cannot proceed.

use sojourn_model::command::{Command, KeyAction};
use sojourn_model::session::{Dot, Key, SessionView};

use super::ExecuteOptions;
use crate::engine::Engine;
use crate::engine::error::EngineError;
use crate::engine::partition::{Lookup, PartitionState};

/// A write's dot and the log block that contains it.
#[derive(Clone, Copy, Debug)]
pub struct Logged {
    pub dot: Dot,
    pub block: u64,
}

impl Engine {
    /// Applies a [`Command::Key`] without waiting. Returns `None`, with nothing changed, if
    /// [`Self::prepare_write`] must run first.
    pub fn try_write_key(
        &self,
        key: Key,
        command: &Command,
        options: &ExecuteOptions,
    ) -> Result<Option<Logged>, EngineError> {
        let shared = &self.shared;
        let (partition, cell) = shared.cell_of(&key)?;
        if !shared.has_room() || shared.throttled_for(partition, command).is_some() {
            return Ok(None);
        }
        let action = if let Command::Key(write) = command { &write.action } else { &KeyAction::Change };
        let write = |state: &mut PartitionState| {
            if state.leftovers().is_some() {
                return Err(EngineError::not_ready("the key's partition has moved to other nodes"));
            }
            if state.cached(&key).is_none() && !matches!(state.look_up(&key, None), Lookup::Absent) {
                return Ok(None);
            }
            // Namespace usage includes a record until it is revoked or lapses, even if it has expired.
            let was_counted = !matches!(action, KeyAction::Change)
                && state.cached(&key).is_some_and(|record| {
                    SessionView::open(record, &shared.decode).is_ok_and(|view| !view.has_ended())
                });
            let outcome = shared.apply_command(state, key, command, options, shared.trusted_wall_ms()?)?;
            let bytes = state.cached(&key).map_or(0, |record| record.len() as u64);
            let logged = outcome.dot.zip(outcome.block).map(|(dot, block)| Logged { dot, block });
            Ok(logged.map(|logged| (logged, was_counted, bytes)))
        };
        let Some((logged, was_counted, bytes)) = shared.with(cell, write)? else { return Ok(None) };
        match action {
            KeyAction::Begin(birth) if !was_counted => {
                shared.population.lock().begun(partition, &birth.namespace, bytes);
            }
            KeyAction::Delete { namespace, .. } if was_counted => {
                shared.population.lock().ended(partition, namespace);
            }
            _ => {}
        }
        shared.after_command(cell, Some(logged.dot));
        Ok(Some(logged))
    }

    /// Waits for any backpressure from the disk and the region's replicas to clear, and loads the record into
    /// the cache.
    pub async fn prepare_write(&self, key: Key, command: &Command) -> Result<(), EngineError> {
        self.shared.wait_for_replicas(self.partition(&key), command).await;
        self.shared.wait_for_room().await?;
        self.read(key).await.map(drop)
    }

    /// Waits until a log block has been written to the operating system, so that it survives a process crash.
    pub async fn written_block(&self, block: u64) -> Result<(), EngineError> {
        self.shared.log.written(block).await.map_err(super::unsynced)
    }

    /// Returns this node's latest write in the key's partition, with the newest log block. The write is in
    /// that block or an earlier one.
    pub fn last_logged(&self, key: &Key) -> Option<Logged> {
        let origin = self.origin();
        let seq = self.shared.cell_of(key).ok()?.1.state.lock().last_given(&origin);
        let block = self.shared.log.newest()?;
        (seq > 0).then_some(Logged { dot: Dot { origin, seq }, block })
    }
}
