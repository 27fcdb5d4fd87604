//! The background task that carries out the purge schedule.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use super::schedule::{AgeLimit, DatabaseStage, Mark, PurgeSchedule};
use crate::engine::error::EngineError;
use crate::engine::shared::EngineShared;
use crate::store::keys::{PURGE_SCHEDULE_KEY, RECORDS_UNCHANGED_KEY};
use crate::store::{Batch, PurgeProgress, StoreError, Tree, save_metadata};

const POLLS_PER_MARK: u64 = 4;
const POLL_INTERVAL_MS_MAX: u64 = 1_000;
/// Leaves the disk to checkpoints between two steps of a database purge.
const PAUSE_BETWEEN_STEPS: Duration = Duration::from_millis(1);

pub(super) struct PurgeWorker {
    shared: Arc<EngineShared>,
    limit: AgeLimit,
    schedule: PurgeSchedule,
    saved_schedule: Vec<u8>,
    /// Dates the blocks from before this start, so that the downtime counts toward their age.
    startup_mark: Option<Mark>,
    has_warned_about_space: bool,
}

impl PurgeWorker {
    pub(super) fn load(shared: Arc<EngineShared>, limit: AgeLimit) -> Result<Self, StoreError> {
        let stored = shared.store.get(Tree::Meta, &PURGE_SCHEDULE_KEY)?;
        let schedule = stored.and_then(|bytes| PurgeSchedule::decode(bytes).ok());
        if schedule.is_none() {
            // An unreadable schedule may have had an unfinished purge.
            shared.require_database_purge()?;
        }
        let mut schedule = schedule.unwrap_or_default();
        shared.purged_until_ms.store(schedule.purged_until_ms(), Ordering::Relaxed);
        // A crash may have lost the last blocks, whose numbers are then used again.
        let next_block = shared.log.start_new_block();
        schedule.marks.iter_mut().for_each(|mark| mark.next_block = mark.next_block.min(next_block));
        let startup_mark =
            Some(Mark { at_ms: shared.latest_wall_ms_before_startup, next_block, ..Mark::default() })
                .filter(|mark| mark.at_ms <= shared.env.clock.wall_ms());
        let saved_schedule = schedule.encode();
        Ok(Self { shared, limit, schedule, saved_schedule, startup_mark, has_warned_about_space: false })
    }

    pub(super) async fn run(mut self) {
        let poll_interval =
            Duration::from_millis((self.limit.mark_interval_ms() / POLLS_PER_MARK).min(POLL_INTERVAL_MS_MAX));
        loop {
            let has_more_work = self.step().await.unwrap_or_else(|error| {
                if self.shared.log.check_health().is_ok() {
                    sojourn_base::warn!(%error, "cannot purge outdated data");
                }
                false
            });
            tokio::time::sleep(if has_more_work { PAUSE_BETWEEN_STEPS } else { poll_interval }).await;
        }
    }

    /// Returns whether another step should follow immediately.
    async fn step(&mut self) -> Result<bool, EngineError> {
        self.shared.log.check_health()?;
        // Until a rebuild has finished, the log may have the only copy of a write.
        if self.shared.is_rebuilding.load(Ordering::Acquire) {
            return Ok(false);
        }
        if let Some(now_ms) = self.shared.wall_ms_if_safe_for_deletion() {
            self.schedule.discard_times_after(now_ms);
            self.add_mark_if_due(now_ms);
            if let Some(mark) = self.schedule.due_mark(self.limit, now_ms, self.shared.env.clock.monotonic())
            {
                self.purge_log(mark).await?;
            }
            if self.schedule.database_stage == DatabaseStage::Idle
                && self
                    .schedule
                    .is_database_due(self.limit, now_ms + self.shared.stagger_ms(self.limit.ms / 2))
            {
                self.start_database_purge(now_ms).await?;
            }
        }
        let has_more_work = self.continue_database_purge().await;
        self.save_schedule().await?;
        has_more_work
    }

    fn add_mark_if_due(&mut self, now_ms: u64) {
        let last_ms = self.schedule.last_mark_ms();
        let startup_mark = self.startup_mark.take();
        if now_ms.saturating_sub(last_ms) < self.limit.mark_interval_ms() {
            return;
        }
        // The previous run may have logged entries with old timestamps after its last mark.
        let startup_mark = startup_mark.map(|mark| Mark { at_ms: mark.at_ms.max(last_ms), ..mark });
        self.schedule.marks.extend(startup_mark.filter(|mark| (1..now_ms).contains(&mark.at_ms)));
        self.schedule.marks.push_back(Mark {
            at_ms: now_ms,
            next_block: self.shared.log.start_new_block(),
            ended_state_count: self.shared.ended_session_cache.insertion_count(),
            deadline: None,
        });
    }

    async fn purge_log(&mut self, mark: Mark) -> Result<(), EngineError> {
        let shared = &self.shared;
        // The mark's blocks are usually part of a checkpoint already. Otherwise, the next step tries again.
        if !shared.truncate_log_before(mark.next_block).await? {
            return shared.run_checkpoint().await;
        }
        shared
            .run_store_operation(move |shared| {
                shared.ended_session_cache.forget_content(mark.ended_state_count, |_| true);
                shared.store.purge_log()
            })
            .await?;
        self.schedule.on_log_purged(mark);
        Ok(())
    }

    async fn start_database_purge(&mut self, now_ms: u64) -> Result<(), EngineError> {
        let shared = &self.shared;
        // The records of a released partition have been removed from memory, but not yet from the database.
        if !shared.partitions_pending_cleanup().is_empty() {
            return Ok(());
        }
        shared.run_checkpoint().await?;
        let _no_checkpoint = shared.checkpoint_lock.lock().await;
        if !shared.run_store_operation(EngineShared::needs_database_purge).await? {
            self.schedule.database_purged_until_ms = now_ms;
            return Ok(());
        }
        self.schedule.database_purge_started_ms = now_ms;
        self.schedule.database_stage = DatabaseStage::MergingDeltas;
        // With only the marker, a restart would conclude that there is nothing to purge.
        let mut batch = Batch::default();
        batch.put(Tree::Meta, PURGE_SCHEDULE_KEY, self.schedule.encode());
        batch.put(Tree::Meta, RECORDS_UNCHANGED_KEY, []);
        shared.run_store_operation(move |shared| shared.store.apply(batch)).await
    }

    async fn continue_database_purge(&mut self) -> Result<bool, EngineError> {
        let shared = &self.shared;
        let progress = match self.schedule.database_stage {
            DatabaseStage::Idle => return Ok(false),
            DatabaseStage::MergingDeltas => {
                shared.merge_stored_deltas().await?;
                let position = shared.run_store_operation(|shared| shared.store.purge_position()).await?;
                self.schedule.database_stage = DatabaseStage::Rewriting { position };
                return Ok(true);
            }
            DatabaseStage::Rewriting { position } => {
                shared.run_store_operation(move |shared| shared.store.purge_before(position)).await?
            }
        };
        match progress {
            PurgeProgress::Working => return Ok(true),
            PurgeProgress::NeedsSpace(needed_bytes) => {
                if !std::mem::replace(&mut self.has_warned_about_space, true) {
                    sojourn_base::warn!(
                        needed_bytes,
                        "not enough free disk space to purge outdated data from the database"
                    );
                }
            }
            PurgeProgress::Finished => {
                sojourn_base::info!("purged outdated data from the database");
                self.has_warned_about_space = false;
                self.schedule.database_stage = DatabaseStage::Idle;
                self.schedule.database_purged_until_ms = self.schedule.database_purge_started_ms;
            }
        }
        Ok(false)
    }

    async fn save_schedule(&mut self) -> Result<(), EngineError> {
        let encoded = self.schedule.encode();
        if encoded != self.saved_schedule {
            let value = Some(encoded.clone());
            self.shared
                .run_store_operation(|shared| save_metadata(&*shared.store, &PURGE_SCHEDULE_KEY, value))
                .await?;
            self.saved_schedule = encoded;
            self.shared.purged_until_ms.store(self.schedule.purged_until_ms(), Ordering::Relaxed);
        }
        Ok(())
    }
}
