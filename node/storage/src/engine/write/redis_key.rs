//! Executes Redis key writes without waiting. The caller holds the key's lock, and calls
//! `prepare_redis_write` when a write cannot proceed.

use std::time::Duration;

use sojourn_model::command::{Command, RedisKeyAction};
use sojourn_model::session::{Dot, Key, SessionView};

use super::ExecuteOptions;
use super::apply::PendingWrite;
use crate::engine::Engine;
use crate::engine::error::EngineError;
use crate::engine::partition::{CacheLookup, PartitionState};
use crate::engine::shared::EngineShared;

/// A write's unique ID, and the log block that contains the write.
#[derive(Clone, Copy, Debug)]
pub struct LoggedWrite {
    /// The write's unique ID.
    pub dot: Dot,
    /// The number of the log block that contains the write.
    pub log_block_number: u64,
}

impl Engine {
    /// Unstable. Applies a Redis write ([`Command::WriteRedisKey`]) if that needs no waiting. Returns `None`, with nothing
    /// changed, if the record is not cached, backpressure applies, or the monotonic time `lease_expires_at` has come.
    /// The caller should then call [`Self::prepare_redis_write`] and try again.
    #[doc(hidden)]
    pub fn try_write_redis_key_under_lease(
        &self,
        key: Key,
        command: &Command,
        options: &ExecuteOptions,
        lease_expires_at: Duration,
    ) -> Result<Option<LoggedWrite>, EngineError> {
        let shared = &self.shared;
        let (partition, cell) = shared.partition_cell_for_key(&key)?;
        let action = action_of(command);
        let written =
            shared.try_run_redis_write(key, command, options, lease_expires_at, |state, write| {
                // Namespace usage includes a record until it is revoked or lapses, even if it has expired.
                let was_counted = !matches!(action, RedisKeyAction::Update)
                    && state.cached_record(&key).is_some_and(|record| {
                        SessionView::open(record, &shared.decode_limits).is_ok_and(|view| !view.has_ended())
                    });
                let outcome = shared.apply_pending_write(state, &write, command)?;
                let bytes = state.cached_record(&key).map_or(0, |record| record.len() as u64);
                let logged = outcome.dot.zip(outcome.log_block_number);
                Ok(logged.map(|(dot, log_block_number)| {
                    (LoggedWrite { dot, log_block_number }, was_counted, bytes)
                }))
            })?;
        let Some((logged, was_counted, bytes)) = written.flatten() else { return Ok(None) };
        match action {
            RedisKeyAction::CreateOrReplace(birth) if !was_counted => {
                shared.namespace_usage_tracker.lock().add_session(partition, &birth.namespace, bytes);
            }
            RedisKeyAction::Delete { namespace, .. } if was_counted => {
                shared.namespace_usage_tracker.lock().subtract_session(partition, namespace);
            }
            _ => {}
        }
        shared.wake_waiters_and_evict_records(cell, Some(logged.dot));
        Ok(Some(logged))
    }

    /// Prepares for another attempt at a Redis write. Waits while the disk or a replica in this region is too
    /// far behind, and then loads the record into the cache.
    pub async fn prepare_redis_write(&self, key: Key, command: &Command) -> Result<(), EngineError> {
        self.shared.wait_until_may_write(key, command).await?;
        // In a full cache, evicting now would start a checkpoint, which could remove this record before every
        // attempt. The write evicts instead.
        self.shared.read_into_cache(key, false).await.map(drop)
    }

    /// Waits until a log block has been written to the operating system, so that it survives a process crash.
    pub async fn wait_until_log_block_written(&self, block: u64) -> Result<(), EngineError> {
        self.shared.log.wait_until_block_written(block).await.map_err(super::into_write_not_durable_error)
    }

    /// Returns the ID of this node's latest write in the key's partition, and the number of the newest log
    /// block. Waiting for that block also waits for the write, which is in it or in an earlier block. Returns
    /// `None` if this node has not written to the partition since startup.
    pub fn last_logged_write(&self, key: &Key) -> Option<LoggedWrite> {
        let origin = self.origin();
        let seq = self.shared.partition_cell_for_key(key).ok()?.1.state.lock().last_assigned_seq(&origin);
        let log_block_number = self.shared.log.newest_block_number()?;
        self.release_lazy_writes();
        (seq > 0).then_some(LoggedWrite { dot: Dot { origin, seq }, log_block_number })
    }
}

fn action_of(command: &Command) -> &RedisKeyAction {
    if let Command::WriteRedisKey(write) = command { &write.action } else { &RedisKeyAction::Update }
}

impl EngineShared {
    /// Calls `run` under the partition's lock with the write's dot and timestamp. Returns `None` instead if the write
    /// would have to wait, or the lease has expired.
    #[inline]
    pub(super) fn try_run_redis_write<T>(
        &self,
        key: Key,
        command: &Command,
        options: &ExecuteOptions,
        lease_expires_at: Duration,
        run: impl Fn(&mut PartitionState, PendingWrite<'_>) -> Result<T, EngineError>,
    ) -> Result<Option<T>, EngineError> {
        let (_, cell) = self.partition_cell_for_key(&key)?;
        if !self.may_write_now(key, command) {
            return Ok(None);
        }
        self.with_partition_lock(cell, |state| {
            if state.pending_disk_cleanup().is_some() {
                return Err(EngineError::not_ready("the key's partition has moved to other nodes"));
            }
            if state.cached_record(&key).is_none() {
                match (state.look_up_record(&key, None), action_of(command)) {
                    (CacheLookup::Absent, _) => {}
                    // This tombstone wins over whatever the lost record contained.
                    (
                        CacheLookup::LostAwaitingRepair,
                        RedisKeyAction::Delete { allows_recreating_key: true, .. },
                    ) => {}
                    _ => return Ok(None),
                }
            }
            let now_ms = self.trusted_wall_ms()?;
            self.prune_and_apply(state, key, command, now_ms, |state| {
                let write = self.create_pending_write(self.next_dot(state), key, options, now_ms);
                // The process can pause at any point, so check the lease after taking the timestamp. A later timestamp
                // would win over the writes that the next owner has acknowledged.
                let has_lease = self.env.clock.monotonic() < lease_expires_at;
                has_lease.then(|| run(state, write)).transpose()
            })
        })
    }
}
