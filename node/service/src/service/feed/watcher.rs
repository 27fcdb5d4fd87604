//! Drives one change feed stream: alternates between the log and the scans, and decides when to send a message.

use std::sync::Arc;
use std::time::Duration;

use futures::future::FutureExt;
use sojourn_base::status::{Failure, Reason};
use sojourn_membership::MembershipWatch;
use sojourn_model::feed::{ChangeFeedReaderProgress, ExpiryEventPosition};
use sojourn_model::session::Partition;
use sojourn_proto::feed::v1 as pb;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::Interval;

use super::cursor::{BEFORE_ALL_EXPIRIES, FeedCursor};
use super::events::{Write, report_global_write, report_session_write, resolve_staged_write};
use super::expiries::ExpiryReporter;
use super::log_reader::{LogItem, LogReader};
use super::outbox::Outbox;
use super::request::{ValidatedWatchRequest, partition_moved_error};
use super::states::StateReporter;
use crate::service::SessionRequestService;

const PROGRESS_INTERVAL_MS: u64 = 1_000;
/// How long an expiry scan waits for the stream to reach the end of the log. It then covers only the part that was read.
const EXPIRY_DELAY_MAX: Duration = Duration::from_secs(30);
/// How long the streams of sinks let writes accumulate. They prefer large batches, which also cost the node less.
const BATCH_DELAY: Duration = Duration::from_millis(20);

const MISSED_CHANGES: pb::Missed = pb::Missed { changes: true, expiries: false };

enum Mode {
    Events(ExpiryReporter),
    States(StateReporter),
}

/// An interval that remembers a tick until it is handled.
struct Timer {
    interval: Interval,
    is_due: bool,
}

impl Timer {
    fn new(interval_ms: u64) -> Self {
        let mut interval = tokio::time::interval(Duration::from_millis(interval_ms));
        interval.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        Self { interval, is_due: false }
    }

    async fn wait(&mut self) {
        if !self.is_due {
            self.interval.tick().await;
            self.is_due = true;
        }
    }

    fn take_tick(&mut self) -> bool {
        self.wait().now_or_never();
        std::mem::take(&mut self.is_due)
    }
}

/// The state of one change feed stream.
pub(super) struct FeedWatcher {
    reader: LogReader,
    mode: Mode,
    outbox: Outbox,
    has_started: bool,
    is_at_end_of_log: bool,
    membership: MembershipWatch,
    expiry_timer: Timer,
    /// The monotonic time since which an expiry scan is due.
    expiries_due_since: Option<Duration>,
    cursor_timer: Timer,
    progress_timer: Timer,
    _stream_limit_permit: OwnedSemaphorePermit,
}

impl FeedWatcher {
    pub(super) async fn start(
        service: Arc<SessionRequestService>,
        watch: ValidatedWatchRequest,
        permit: OwnedSemaphorePermit,
    ) -> Result<Self, Failure> {
        let coordinator = &service.coordinator;
        let outbox = Outbox::new(service.clone(), watch.filter, service.local_cluster_instance_id()?);
        let mode = if outbox.filter.states {
            Mode::States(StateReporter::new(&outbox).await?)
        } else {
            Mode::Events(ExpiryReporter::default())
        };
        let mut watcher = Self {
            reader: LogReader::new(service.clone()),
            mode,
            outbox,
            has_started: false,
            is_at_end_of_log: false,
            membership: coordinator.router.membership_watch(),
            expiry_timer: Timer::new(coordinator.config.feed_expiry_interval_ms),
            expiries_due_since: None,
            cursor_timer: Timer::new(coordinator.config.feed_cursor_interval_ms),
            progress_timer: Timer::new(PROGRESS_INTERVAL_MS),
            _stream_limit_permit: permit,
        };
        let now = service
            .latest_reportable_session_expiry()
            .unwrap_or_else(|| ExpiryEventPosition::end_of_millisecond(coordinator.env.clock.wall_ms()));
        for (partition, cursor) in watch.cursors_by_partition {
            watcher.resume(partition, cursor, now).await;
        }
        Ok(watcher)
    }

    async fn resume(
        &mut self,
        partition: Partition,
        mut cursor: Option<FeedCursor>,
        now: ExpiryEventPosition,
    ) {
        // The cluster was rebuilt. The old one's last writes are gone, and all of this one's are new.
        if let Some(cursor) = &mut cursor
            && cursor.lineage.is_some_and(|it| it != self.outbox.short_lineage())
        {
            self.outbox.push_gap(partition, &cursor.encode(partition).cursor, MISSED_CHANGES);
            (cursor.delivered_writes, cursor.states) = (ChangeFeedReaderProgress::default(), None);
        }
        let progress = match &mut self.mode {
            Mode::States(states) => states.resume(&self.outbox, partition, cursor).await,
            Mode::Events(expiries) => {
                expiries.add_partition(
                    partition,
                    cursor.as_ref().map_or(now, |it| it.expiries_until),
                    &self.outbox,
                );
                cursor.map(|it| it.delivered_writes)
            }
        };
        self.reader.seek(partition, progress);
    }

    /// Waits until there are events, cursors or progress to send, and returns them as the next message.
    pub(super) async fn next_message(&mut self) -> Result<pb::WatchEvents, Failure> {
        // Send the initial cursors immediately, so that the client can resume even if it never receives an event.
        if !std::mem::replace(&mut self.has_started, true) {
            return Ok(self.build_message());
        }
        loop {
            self.check_partitions_still_served()?;
            while self.step().await? {
                // Records in memory need no waiting, but the heartbeats and other tasks need their turn.
                tokio::task::coop::consume_budget().await;
                if self.outbox.is_full() {
                    return Ok(self.build_message());
                }
            }
            if self.start_expiry_round_if_due() {
                continue;
            }
            let is_idle = self.is_at_end_of_log && !self.is_scanning();
            let is_progress_due = self.progress_timer.take_tick();
            if !self.outbox.is_empty() && (is_idle || is_progress_due || !self.outbox.filter.states)
                || self.cursor_timer.take_tick()
            {
                return Ok(self.build_message());
            }
            if is_progress_due {
                return Ok(self.build_progress_message());
            }
            if is_idle {
                self.wait_for_work().await?;
            } else {
                tokio::task::yield_now().await;
            }
            if let Mode::States(states) = &mut self.mode {
                states.find_work(&mut self.outbox, self.reader.progress()).await?;
            }
            self.is_at_end_of_log = self.reader.read().await;
        }
    }

    /// Handles one queued item, and returns `false` if there is none. Scanned records come before log entries,
    /// because they were read earlier.
    async fn step(&mut self) -> Result<bool, Failure> {
        let has_stepped = match &mut self.mode {
            Mode::Events(expiries) => expiries.step(&mut self.outbox).await?,
            Mode::States(states) => states.step(&mut self.outbox).await?,
        };
        if !has_stepped {
            match self.reader.take() {
                Some((partition, LogItem::Write(entry))) => {
                    let staged = resolve_staged_write(&entry);
                    self.report_write(&Write::new(partition, staged.as_ref().unwrap_or(&entry))).await?
                }
                Some((partition, LogItem::Gap)) => self.report_gap(partition),
                None => return Ok(false),
            }
        }
        Ok(true)
    }

    async fn report_write(&mut self, write: &Write<'_>) -> Result<(), Failure> {
        let outbox = &mut self.outbox;
        let Some(view) =
            outbox.open(&write.fragment).ok().filter(|it| it.namespace() == outbox.filter.namespace)
        else {
            return Ok(());
        };
        match &mut self.mode {
            _ if outbox.is_global(write.partition) => report_global_write(outbox, write).await,
            _ if write.key.is_list_shard()
                || outbox.filter.session_key.is_some_and(|key| key != write.key) => {}
            Mode::States(states) => states.report_write(outbox, write, &view).await?,
            Mode::Events(expiries) => {
                expiries.report_predecessor(outbox, write, &view).await;
                report_session_write(outbox, write, &view).await;
                expiries.observe_write(outbox, write, &view).await;
            }
        }
        Ok(())
    }

    fn report_gap(&mut self, partition: Partition) {
        let end = self.cursor(partition).unwrap_or_default().cursor;
        self.outbox.push_gap(partition, &end, MISSED_CHANGES);
        match &mut self.mode {
            // The missed writes may have created sessions that expire before any known one.
            Mode::Events(expiries) => expiries.expect_expiry(partition, 0),
            // The scan covers the rest of the log, which a slow client would soon overrun again.
            Mode::States(states) => {
                self.reader.seek(partition, None);
                states.rescan(partition);
            }
        }
    }

    fn start_expiry_round_if_due(&mut self) -> bool {
        let now = self.outbox.service.coordinator.env.clock.monotonic();
        if self.expiry_timer.take_tick() {
            self.expiries_due_since.get_or_insert(now);
        }
        let Mode::Events(expiries) = &mut self.mode else { return false };
        let is_due = self
            .expiries_due_since
            .is_some_and(|since| self.is_at_end_of_log || now > since + EXPIRY_DELAY_MAX)
            || expiries.needs_round();
        if is_due {
            // The round takes time, so read the log again before the next one.
            (self.expiries_due_since, self.is_at_end_of_log) = (None, false);
            expiries.start_round(&self.outbox, self.reader.complete_until_ms());
        }
        is_due
    }

    fn is_scanning(&self) -> bool {
        matches!(&self.mode, Mode::States(states) if states.is_scanning())
    }

    fn check_partitions_still_served(&mut self) -> Result<(), Failure> {
        // A closed channel may have a last update. Unless that is marked as seen, `wait_for_work` never waits again.
        if !self.membership.has_changed().unwrap_or(true) {
            return Ok(());
        }
        self.membership.mark_unchanged();
        let router = &self.outbox.service.coordinator.router;
        let moved = self.reader.progress().keys().find(|partition| !router.serves_partition(**partition));
        moved.map_or(Ok(()), |partition| Err(partition_moved_error(*partition)))
    }

    /// Returns the pending events, with the cursors from which the client can resume after them.
    fn build_message(&mut self) -> pb::WatchEvents {
        let mut advanced = self.reader.take_advanced();
        advanced.append(&mut self.outbox.advanced);
        let cursors = advanced.into_iter().filter_map(|partition| self.cursor(partition)).collect();
        pb::WatchEvents { events: self.outbox.take_events(), cursors, ..self.build_progress_message() }
    }

    fn build_progress_message(&self) -> pb::WatchEvents {
        pb::WatchEvents {
            complete_until_ms: if self.is_scanning() { 0 } else { self.reader.complete_until_ms() },
            log_retention_ms: self.outbox.service.coordinator.engine.maintenance().log_retention_ms(),
            states: self.outbox.filter.states,
            ..Default::default()
        }
    }

    fn cursor(&self, partition: Partition) -> Option<pb::PartitionCursor> {
        let (expiries_until, states) = match &self.mode {
            Mode::Events(expiries) => (expiries.reported_until(partition), None),
            Mode::States(states) => (BEFORE_ALL_EXPIRIES, Some(states.position(&self.outbox, partition))),
        };
        let lineage = Some(self.outbox.short_lineage());
        let delivered_writes = self.reader.progress().get(&partition)?.clone();
        Some(FeedCursor { lineage, delivered_writes, expiries_until, states }.encode(partition))
    }

    async fn wait_for_work(&mut self) -> Result<(), Failure> {
        if self.outbox.filter.states || self.outbox.filter.logins_and_endings_only {
            tokio::time::sleep(BATCH_DELAY).await;
        }
        tokio::select! {
            () = self.reader.wait_for_writes() => {}
            () = self.expiry_timer.wait() => {}
            () = self.cursor_timer.wait() => {}
            () = self.progress_timer.wait() => {}
            changed = self.membership.changed() => {
                // `changed` has marked the update as seen. Mark it again, so that
                // `check_partitions_still_served` handles it.
                self.membership.mark_changed();
                if changed.is_err() {
                    return Err(Failure::new(Reason::NotReady, "this node is shutting down"));
                }
            }
        }
        Ok(())
    }
}
