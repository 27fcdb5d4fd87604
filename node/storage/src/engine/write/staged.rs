//! Splits a Redis write into two steps, between which the region decides its commit.
//!
//! *Preparing* computes the write's log entry and changes no record. *Publishing* merges and logs that entry. A merge is
//! idempotent, so any replica may publish it, any number of times.

use std::time::Duration;

use bytes::Bytes;
use sojourn_model::command::Command;
use sojourn_model::internal::staged::{DOT_RESERVATION, prepend_reserved_dot};
use sojourn_model::session::{Key, Session, SessionView};
use sojourn_model::validate::replicated::newest_hlc;

use super::{ExecuteOptions, LoggedWrite};
use crate::engine::Engine;
use crate::engine::disk::corrupt_record_error;
use crate::engine::error::EngineError;
use crate::engine::partition::PartitionState;
use crate::engine::remote::merge::{MergeOutcome, PendingRecordChange};
use crate::engine::shared::EngineShared;

/// How to publish a prepared write.
#[derive(Clone, Copy, Debug)]
pub struct PublishOptions {
    /// Whether replicas must confirm the entry once they have synced it.
    pub ack: bool,
    /// Whether to log nothing if the record already has the write.
    pub skips_duplicate: bool,
}

impl Engine {
    /// Unstable. Like [`Self::try_write_redis_key_under_lease`], but only reserves the write's dot, and returns the
    /// entry for [`Self::publish_prepared_write`]. The caller must keep other Redis writes from the key until then.
    #[doc(hidden)]
    pub fn try_prepare_write_under_lease(
        &self,
        key: Key,
        command: &Command,
        options: &ExecuteOptions,
        lease_expires_at: Duration,
    ) -> Result<Option<Bytes>, EngineError> {
        let shared = &self.shared;
        shared.try_run_redis_write(key, command, options, lease_expires_at, |state, write| {
            let evaluated = shared.evaluate_pending_write(state.cached_record(&key), &write, command)?;
            let (_, fragment) = evaluated
                .change
                .ok_or_else(|| EngineError::invalid_argument("command", "is no write to a Redis key"))?;
            // Nothing waits for the reservation, so it can share the message of the entry that publishes the write.
            let reservation = write.into_lazy();
            shared.append_write_to_log(state, &reservation, DOT_RESERVATION)?;
            shared.publish_write(&reservation, || Bytes::from_static(DOT_RESERVATION));
            Ok(prepend_reserved_dot(reservation.dot(), &fragment))
        })
    }

    /// Unstable. Merges a prepared write, and logs it as a write of this node. Returns `None` if it was skipped.
    #[doc(hidden)]
    pub async fn publish_prepared_write(
        &self,
        key: Key,
        entry: &Bytes,
        options: PublishOptions,
    ) -> Result<Option<LoggedWrite>, EngineError> {
        let shared = &self.shared;
        let (_, cell) = shared.partition_cell_for_key(&key)?;
        let fragment = Session::decode(entry, &shared.decode_limits).map_err(corrupt_record_error)?;
        shared.wait_until_may_publish(&fragment).await?;
        let mut loaded = None;
        loop {
            let publish = |state: &mut PartitionState| {
                if state.pending_disk_cleanup().is_some() {
                    return Err(EngineError::not_ready("the key's partition has moved to other nodes"));
                }
                let now_ms = shared.env.clock.wall_ms();
                let merged = shared.compute_merge(state, key, fragment.clone(), loaded.as_ref(), now_ms);
                let change = match merged.map_err(corrupt_record_error)? {
                    MergeOutcome::CacheMiss { evictions_before_disk_read } => {
                        return Ok(Err(evictions_before_disk_read));
                    }
                    MergeOutcome::Changed(change) => Some(change),
                    _ if options.skips_duplicate => return Ok(Ok(None)),
                    MergeOutcome::Unchanged | MergeOutcome::RetentionExpired => None,
                };
                shared
                    .log_prepared_write(state, (key, entry, &fragment), change, options.ack)
                    .map(|it| Ok(Some(it)))
            };
            match shared.with_partition_lock(cell, publish)? {
                Ok(logged) => {
                    shared.wake_waiters_and_evict_records(cell, logged.map(|it| it.dot));
                    return Ok(logged);
                }
                Err(evictions) => loaded = Some(shared.load_record(key, evictions).await?),
            }
        }
    }

    /// Unstable. Makes this node's next timestamps later than `wall_ms`, as far as a trusted clock can be ahead.
    #[doc(hidden)]
    pub fn follow_peer_clock(&self, wall_ms: u64) {
        self.shared.follow_timestamp(sojourn_model::session::hlc::timestamp_from_wall_ms(wall_ms));
    }
}

impl EngineShared {
    fn follow_timestamp(&self, hlc: u64) {
        // The clock ignores a timestamp that is too far ahead.
        let _ = self.accept_remote_timestamp(hlc, self.env.clock.wall_ms());
    }

    fn log_prepared_write(
        &self,
        state: &mut PartitionState,
        (key, entry, fragment): (Key, &Bytes, &Session),
        change: Option<PendingRecordChange>,
        ack: bool,
    ) -> Result<LoggedWrite, EngineError> {
        self.follow_timestamp(newest_hlc(fragment));
        let options = ExecuteOptions { ack, ..ExecuteOptions::default() };
        let write =
            self.create_pending_write(self.next_dot(state), key, &options, self.maintenance_time_ms());
        let log_block_number = self.append_write_to_log(state, &write, entry)?;
        self.publish_write(&write, || entry.clone());
        if let Some(change) = change {
            let was_counted = change.old_state.as_ref().is_some_and(|record| {
                SessionView::open(record, &self.decode_limits).is_ok_and(|view| !view.has_ended())
            });
            let partition = key.partition(self.config.partition_count);
            let namespace = &fragment.birth.namespace;
            if change.ends_session {
                self.namespace_usage_tracker.lock().subtract_session(partition, namespace);
            } else if !was_counted && !fragment.has_ended() {
                self.namespace_usage_tracker.lock().add_session(
                    partition,
                    namespace,
                    change.new_state.len() as u64,
                );
            }
            self.apply_record_change(state, key, change);
        }
        Ok(LoggedWrite { dot: write.dot(), log_block_number })
    }
}
