//! Decides whether writes are admitted, and applies backpressure while too much data is waiting for the disk.

use std::sync::atomic::Ordering;
use std::time::Duration;

use sojourn_model::command::{Command, RedisKeyAction};
use sojourn_model::session::{Key, Session};

use super::pacing::Pace;
use crate::engine::error::EngineError;
use crate::engine::health::HealthMonitor;
use crate::engine::shared::EngineShared;
use crate::store::StoreError;

/// The limit on dirty records divided by this value is the size of a reserve above that limit.
///
/// Replicated writes may use one reserve. A region is then slowed down where it accepts writes, and its
/// replicas do not lag behind. Urgent writes may use two, so a logout does not wait while other writes do.
const DIRTY_RESERVE_DIVISOR: usize = 8;

/// Determines how a write waits for a checkpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum WriteClass {
    /// A local write that may be part of a logout.
    Urgent,
    /// Any other local write. There can be thousands, so they wait in a queue.
    Local,
    /// A replicated write or a cleanup. Each of their few tasks waits for one write at a time.
    Background,
    /// A touch, which is part of reading a session. It waits in the queue too.
    Touch,
}

impl WriteClass {
    /// Returns how many of the log buffer's reserves the write may use while the disk is stalled.
    fn log_reserves(self) -> usize {
        match self {
            Self::Local => 0,
            Self::Touch => 1,
            Self::Urgent | Self::Background => 2,
        }
    }
}

impl HealthMonitor {
    /// Checks whether the engine accepts writes.
    ///
    /// # Errors
    /// Returns [`EngineError::NotReady`] with the reason if it does not. After a failed disk write or sync,
    /// the error is permanent.
    pub fn check_writable(&self) -> Result<(), EngineError> {
        self.shared.check_writable()
    }

    /// Permanently stops accepting writes, because another part of the node has detected a disk failure.
    /// Otherwise, buffered writes would be acknowledged and then lost.
    pub fn mark_disk_failed(&self, failure: &StoreError) {
        self.shared.log.mark_failed(&failure.to_string());
    }

    /// Returns the monotonic time since which the oldest stalled write has been waiting for a checkpoint.
    #[must_use]
    pub fn writes_stalled_since(&self) -> Option<Duration> {
        self.shared.stalled_writes.stalled_since()
    }

    /// Waits until the engine stops accepting writes, because of a disk failure or a shutdown.
    pub async fn wait_for_failure(&self) {
        self.shared.log.wait_for_failure().await;
    }
}

impl EngineShared {
    fn check_writable(&self) -> Result<(), EngineError> {
        self.log.check_health()?;
        if self.replica_id.load(Ordering::Acquire) == 0 {
            return Err(EngineError::not_ready("the node has no replica ID yet"));
        }
        Ok(())
    }

    /// Returns whether `command` can be admitted without waiting.
    pub(super) fn may_write_now(&self, key: Key, command: &Command) -> bool {
        self.has_write_capacity(Self::classify_local_write(key, command))
            && self.remaining_throttle_time(key, command).is_none()
    }

    /// Waits until `command` can be admitted. Fails if the engine does not accept writes.
    pub(super) async fn wait_until_may_write(&self, key: Key, command: &Command) -> Result<(), EngineError> {
        self.wait_while_throttled(key, command).await;
        self.wait_for_capacity(Self::classify_local_write(key, command)).await
    }

    /// A prepared write was admitted already, and blocks its key. It waits only as long as a replicated one.
    pub(super) async fn wait_until_may_publish(&self, fragment: &Session) -> Result<(), EngineError> {
        self.wait_for_capacity(if fragment.has_ended() { WriteClass::Urgent } else { WriteClass::Background })
            .await
    }

    fn classify_local_write(key: Key, command: &Command) -> WriteClass {
        match command {
            _ if Self::is_urgent(key, command) => WriteClass::Urgent,
            Command::Touch => WriteClass::Touch,
            Command::Update(update) if update.changes.is_empty() => WriteClass::Touch,
            Command::WriteRedisKey(write) if write.changes.is_empty() => WriteClass::Touch,
            _ => WriteClass::Local,
        }
    }

    /// Returns whether `command` may be part of a logout, which backpressure on other writes must not delay.
    pub(super) fn is_urgent(key: Key, command: &Command) -> bool {
        match command {
            Command::Revoke { .. } => true,
            Command::Merge(state) if state.body().is_none() => true,
            Command::WriteRedisKey(write) => matches!(write.action, RedisKeyAction::Delete { .. }),
            // A logout removes its session from the list before it responds.
            Command::Update(update) if key.is_list_shard() => {
                update.changes.change_sets.iter().all(|set| set.add.is_empty())
            }
            _ => key.is_global(),
        }
    }

    fn has_write_capacity(&self, class: WriteClass) -> bool {
        self.replica_id.load(Ordering::Acquire) != 0
            && self.log.has_buffer_capacity(class.log_reserves())
            && self.are_dirty_bytes_within_limit(class)
            && !self.pace_of(class).is_some_and(|pace| pace.is_exceeded(|| self.env.clock.monotonic()))
    }

    fn pace_of(&self, class: WriteClass) -> Option<&Pace> {
        match class {
            WriteClass::Local => Some(&self.write_pacing.local),
            WriteClass::Background => Some(&self.write_pacing.replicated),
            WriteClass::Urgent | WriteClass::Touch => None,
        }
    }

    fn are_dirty_bytes_within_limit(&self, class: WriteClass) -> bool {
        let limit = self.dirty_limit_bytes();
        let reserve = limit / DIRTY_RESERVE_DIVISOR;
        match class {
            WriteClass::Urgent => {
                self.dirty_bytes.load(Ordering::Relaxed) <= limit.saturating_add(2 * reserve)
            }
            WriteClass::Background => self.unstored_bytes() <= limit.saturating_add(reserve),
            WriteClass::Local | WriteClass::Touch => {
                let turn_limit = self.checkpoint_progress.local_turn_limit_bytes();
                self.unstored_bytes() <= turn_limit.clamp(limit, limit.saturating_add(reserve))
            }
        }
    }

    /// Waits until unwritten log entries and dirty records are within their memory limits. Fails if the
    /// engine does not accept writes.
    pub(in crate::engine) async fn wait_for_write_capacity(&self) -> Result<(), EngineError> {
        self.wait_for_capacity(WriteClass::Background).await
    }

    async fn wait_for_capacity(&self, class: WriteClass) -> Result<(), EngineError> {
        if self.has_write_capacity(class) {
            return Ok(());
        }
        self.check_writable()?;
        let _waiting = self.disk_backlog.add_operation();
        if let Some(pace) = self.pace_of(class) {
            pace.wait(&*self.env.clock).await;
        }
        self.log.wait_for_buffer_capacity(class.log_reserves()).await?;
        let has_room = || self.are_dirty_bytes_within_limit(class);
        if matches!(class, WriteClass::Urgent | WriteClass::Background) {
            return self.request_checkpoints_until_done(has_room).await;
        }
        let stalled = self.stalled_writes.join(self.env.clock.monotonic());
        self.request_checkpoints(has_room, || stalled.next_turn()).await
    }

    /// Asks the checkpoint worker for checkpoints until `is_done` returns `true`. A client request must not
    /// run a checkpoint itself, because the request may be canceled while the checkpoint is half done.
    pub(super) async fn request_checkpoints_until_done(
        &self,
        is_done: impl Fn() -> bool,
    ) -> Result<(), EngineError> {
        self.request_checkpoints(is_done, || self.checkpoint_progress_notify.notified()).await
    }

    /// Checks `is_done` again whenever the future from `subscribe` completes. That future must see every wakeup
    /// from its creation on, as `Notified` does for `notify_waiters`.
    async fn request_checkpoints<Wakeup: Future>(
        &self,
        is_done: impl Fn() -> bool,
        subscribe: impl Fn() -> Wakeup,
    ) -> Result<(), EngineError> {
        while !is_done() {
            // Subscribe before checking again, so that a checkpoint in between is not missed.
            let checkpointed = subscribe();
            if is_done() {
                break;
            }
            self.check_writable()?;
            self.checkpoint_request_notify.notify_one();
            checkpointed.await;
        }
        Ok(())
    }
}
