//! Drives one change feed stream: reads new log entries, scans for expiries, and batches the events into
//! messages.
//!
//! The watcher normally follows the in-memory tail of the log. If a partition falls behind or receives
//! entries out of order, the watcher catches up by reading the entries after that partition's version vector.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::FutureExt;
use prost::Message;
use sojourn_base::status::{Failure, Reason};
use sojourn_membership::MembershipWatch;
use sojourn_model::directory::{EndedSessions, sessions_ended_by_write};
use sojourn_model::feed::{
    ChangeFeedReaderProgress, DeliveryDecision, ExpiryEventPosition, ExpiryStatus, WriteEventKind,
    derive_event, expiry_status, new_user_generation,
};
use sojourn_model::session::{Dot, Key, Partition, ReplicaId, Session, SessionView};
use sojourn_proto::feed::v1 as pb;
use sojourn_storage::engine::{LogEntry, LogPosition};
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::Interval;

use super::cursor::FeedCursor;
use super::request::{EventFilter, ValidatedWatchRequest, partition_moved_error};
use crate::service::SessionRequestService;

/// The maximum number of entries that are read in one batch from the newest, in-memory part of the
/// replication log.
const LOG_TAIL_ENTRIES_PER_BATCH_MAX: usize = 256;

/// A cursor position that lies before every session expiry event. These events are ordered by expiry time,
/// and then by session key.
const POSITION_BEFORE_ALL_EXPIRY_EVENTS: ExpiryEventPosition =
    ExpiryEventPosition { ms: 0, key: Key([0; 16]) };

/// The progress of one change feed stream in one partition: which events it has delivered, and whether it has
/// fallen behind.
struct PartitionFeedState {
    delivered_writes: ChangeFeedReaderProgress,
    expiry_events_delivered_until: ExpiryEventPosition,
    /// The earliest time at which a session in this partition can next expire, in milliseconds since the Unix
    /// epoch. The partition is not scanned for expired sessions before then.
    next_expiry_at_ms: u64,
    /// Whether the stream may have fallen behind in this partition. If so, reading only new log entries is
    /// not enough: the stream must search the replication log for older entries that it has not delivered.
    needs_catch_up_from_log: bool,
    /// Whether the stream may have skipped a log entry that arrived out of order. When the earlier entries
    /// arrive, the stream searches the log for the skipped entry and delivers it.
    may_have_skipped_log_entries: bool,
    /// Whether the stream's position in the partition has changed since the client last received a cursor.
    has_unsent_cursor: bool,
}

/// A unit of work in the watcher's queue.
enum WatcherWorkItem {
    /// An older replication log entry, which the stream read because it had fallen behind in this partition.
    CatchUpLogEntry(Partition, LogEntry),
    /// An entry that was newly appended to the replication log.
    NewLogEntry(Arc<LogEntry>),
    /// A session that an expiry scan found to have expired.
    ExpiredSession(Partition, ExpiryEventPosition),
    /// Marks the end of a scan for expired sessions. All sessions that expired up to the given position were
    /// queued before this item, so the client's cursor can advance to that position.
    ExpiryScanCompleted(Partition, ExpiryEventPosition),
}

/// The state of one change feed stream.
pub(super) struct FeedWatcher {
    service: Arc<SessionRequestService>,
    filter: EventFilter,
    partition_states: BTreeMap<Partition, PartitionFeedState>,
    log_tail_position: LogPosition,
    /// How many changes had bypassed the replication log when the watcher last checked. Records copied from
    /// another replica are one example. When the storage engine's count changes, the watcher checks every
    /// partition for missed writes.
    known_changes_outside_log_count: u64,
    work_queue: VecDeque<WatcherWorkItem>,
    pending_events: Vec<pb::WatchEvent>,
    pending_events_size_bytes: usize,
    must_send_initial_cursors: bool,
    should_send_cursors: bool,
    membership: MembershipWatch,
    expiry_scan_timer: Interval,
    cursor_send_timer: Interval,
    _stream_limit_permit: OwnedSemaphorePermit,
}

impl FeedWatcher {
    pub(super) fn new(
        service: Arc<SessionRequestService>,
        watch: ValidatedWatchRequest,
        permit: OwnedSemaphorePermit,
    ) -> Self {
        let engine = &service.coordinator.engine;
        // Read the log position before the version vectors. Every concurrent write is then either covered by
        // a vector or located after this position.
        let log_tail_position = engine.log_end();
        let known_changes_outside_log_count = engine.unlogged_version_vector_change_count();
        let now = service.latest_reportable_session_expiry().unwrap_or_else(|| {
            ExpiryEventPosition::end_of_millisecond(service.coordinator.env.clock.wall_ms())
        });
        let initial_state = |partition, cursor: Option<FeedCursor>| {
            let needs_catch_up_from_log = cursor.is_some();
            let cursor = cursor.unwrap_or_else(|| {
                let (vector, retired) = engine.gap_free_version_vector(partition);
                FeedCursor {
                    delivered_writes: ChangeFeedReaderProgress::starting_after(vector, retired),
                    expiry_events_delivered_until: now,
                }
            });
            let FeedCursor { delivered_writes, expiry_events_delivered_until } = cursor;
            PartitionFeedState {
                delivered_writes,
                expiry_events_delivered_until,
                next_expiry_at_ms: 0,
                needs_catch_up_from_log,
                may_have_skipped_log_entries: true,
                has_unsent_cursor: true,
            }
        };
        let partition_states: BTreeMap<_, _> = watch
            .cursors_by_partition
            .into_iter()
            .map(|(it, cursor)| (it, initial_state(it, cursor)))
            .collect();
        let new_timer = |interval_ms: u64| {
            let mut ticks = tokio::time::interval(Duration::from_millis(interval_ms));
            ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
            ticks
        };
        let expiry_scan_timer = new_timer(service.coordinator.config.feed_expiry_interval_ms);
        let cursor_send_timer = new_timer(service.coordinator.config.feed_cursor_interval_ms);
        let membership = service.coordinator.router.membership_watch();
        Self {
            filter: watch.filter,
            partition_states,
            log_tail_position,
            known_changes_outside_log_count,
            work_queue: VecDeque::new(),
            pending_events: Vec::new(),
            pending_events_size_bytes: 0,
            must_send_initial_cursors: true,
            should_send_cursors: false,
            membership,
            expiry_scan_timer,
            cursor_send_timer,
            _stream_limit_permit: permit,
            service,
        }
    }

    /// Waits until there are events or cursors to send, and returns them as the next message.
    pub(super) async fn next_message(&mut self) -> Result<pb::WatchEvents, Failure> {
        // Send the initial cursors immediately, so that the client can resume even if it never receives an
        // event.
        if std::mem::take(&mut self.must_send_initial_cursors) {
            return Ok(self.build_message_from_pending_events());
        }
        loop {
            self.check_partitions_still_served()?;
            while let Some(item) = self.work_queue.pop_front() {
                self.process_work_item(item).await?;
                if self.pending_events_size_bytes >= self.service.coordinator.config.feed_message_bytes {
                    return Ok(self.build_message_from_pending_events());
                }
            }
            // Check the timers on every iteration. Under load, the loop may never become idle and reach
            // `wait_for_work`.
            self.poll_timers().await?;
            if !self.pending_events.is_empty() || std::mem::take(&mut self.should_send_cursors) {
                return Ok(self.build_message_from_pending_events());
            }
            if self.work_queue.is_empty() && !self.queue_log_entries().await {
                self.wait_for_work().await?;
            }
        }
    }

    fn check_partitions_still_served(&mut self) -> Result<(), Failure> {
        // A closed channel may have a last update. Unless that is marked as seen, `wait_for_work` never waits again.
        if !self.membership.has_changed().unwrap_or(true) {
            return Ok(());
        }
        self.membership.mark_unchanged();
        let moved_partition = self
            .partition_states
            .keys()
            .find(|partition| !self.service.coordinator.router.serves_partition(**partition));
        moved_partition.map_or(Ok(()), |partition| Err(partition_moved_error(*partition)))
    }

    /// Moves the pending events into a message, together with the cursors from which the client can resume
    /// after those events.
    fn build_message_from_pending_events(&mut self) -> pb::WatchEvents {
        self.pending_events_size_bytes = 0;
        let mut cursors = Vec::new();
        for (partition, state) in &mut self.partition_states {
            if std::mem::take(&mut state.has_unsent_cursor) {
                cursors.push(FeedCursor::encode(
                    *partition,
                    &state.delivered_writes,
                    state.expiry_events_delivered_until,
                ));
            }
        }
        pb::WatchEvents { cursors, events: std::mem::take(&mut self.pending_events), ..Default::default() }
    }

    /// Reads the next batch of replication log entries into the work queue. Returns `false` if the stream has
    /// reached the end of the log.
    async fn queue_log_entries(&mut self) -> bool {
        if let Some(partition) =
            self.partition_states.iter().find_map(|(it, state)| state.needs_catch_up_from_log.then_some(*it))
        {
            self.catch_up_partition(partition).await;
            return true;
        }
        match self
            .service
            .coordinator
            .engine
            .entries_after_position(self.log_tail_position, LOG_TAIL_ENTRIES_PER_BATCH_MAX)
        {
            Some((entries, next_position)) => {
                self.log_tail_position = next_position;
                self.work_queue.extend(entries.into_iter().map(WatcherWorkItem::NewLogEntry));
            }
            // The stream has fallen behind the in-memory tail of the log.
            None => self.mark_all_partitions_for_catch_up(),
        }
        // A version vector can advance without a log entry, for example through a transfer. The tail does not
        // show that, so check every partition.
        let jumps = self.service.coordinator.engine.unlogged_version_vector_change_count();
        if std::mem::replace(&mut self.known_changes_outside_log_count, jumps) != jumps {
            self.partition_states.values_mut().for_each(|state| state.needs_catch_up_from_log = true);
        }
        !self.work_queue.is_empty()
            || self.partition_states.values().any(|state| state.needs_catch_up_from_log)
    }

    /// Recovers after the stream has fallen behind the in-memory part of the replication log. Moves the read
    /// position to the end of the log, and marks every partition for catch-up, which later finds and delivers
    /// the skipped entries.
    fn mark_all_partitions_for_catch_up(&mut self) {
        self.log_tail_position = self.service.coordinator.engine.log_end();
        self.partition_states.values_mut().for_each(|state| {
            (state.needs_catch_up_from_log, state.may_have_skipped_log_entries) = (true, true)
        });
    }

    /// Reads the next batch of the partition's undelivered entries from the replication log, and queues them.
    /// If the log no longer contains some of them, emits a `Missed` event to warn the client of the gap.
    async fn catch_up_partition(&mut self, partition: Partition) {
        let Some(state) = self.partition_states.get_mut(&partition) else { return };
        let engine = &self.service.coordinator.engine;
        let batch = engine
            .log_entries_after_version_vector(
                partition,
                state.delivered_writes.delivered_vector(),
                state.delivered_writes.retired_origins(),
            )
            .await;
        state.needs_catch_up_from_log = !batch.is_empty();
        state.may_have_skipped_log_entries &= state.needs_catch_up_from_log
            || !state.delivered_writes.has_delivered_or_skipped_all(&engine.highest_received_seqs(partition));
        state.has_unsent_cursor |= state.needs_catch_up_from_log;
        for (origin, last) in batch.vacant {
            state.delivered_writes.skip_missing_log_entries(origin, last);
        }
        let has_missed_retired = batch
            .retired_origins
            .is_some_and(|floors| !state.delivered_writes.stop_tracking_origins(&floors));
        let has_missed = has_missed_retired || !batch.lost.is_empty();
        for (origin, last) in batch.lost {
            state.delivered_writes.skip_seqs_deleted_from_log(origin, last);
        }
        if has_missed {
            // The missed writes may have created sessions that expire before any known session, so force an
            // expiry scan.
            state.next_expiry_at_ms = 0;
            self.notify_client_of_missed_events(partition, pb::Missed { changes: true, expiries: false });
        }
        self.work_queue.extend(
            batch.entries.into_iter().map(|entry| WatcherWorkItem::CatchUpLogEntry(partition, entry)),
        );
    }

    async fn process_work_item(&mut self, item: WatcherWorkItem) -> Result<(), Failure> {
        match item {
            WatcherWorkItem::NewLogEntry(entry) => {
                let partition = self.service.coordinator.engine.partition_for_key(&entry.key);
                let Some(state) = self.partition_states.get_mut(&partition) else { return Ok(()) };
                match state.delivered_writes.decide_delivery(entry.dot()) {
                    DeliveryDecision::Next => {
                        state.has_unsent_cursor = true;
                        // This entry may have filled the gap before an entry that was skipped earlier.
                        state.needs_catch_up_from_log |= state.may_have_skipped_log_entries;
                        self.emit_events_for_log_entry(partition, &entry).await;
                    }
                    DeliveryDecision::Early => {
                        (state.needs_catch_up_from_log, state.may_have_skipped_log_entries) = (true, true)
                    }
                    DeliveryDecision::Known => {}
                }
            }
            WatcherWorkItem::CatchUpLogEntry(partition, entry) => {
                let Some(state) = self.partition_states.get_mut(&partition) else { return Ok(()) };
                if state.delivered_writes.advance_to(entry.dot()) {
                    state.has_unsent_cursor = true;
                    self.emit_events_for_log_entry(partition, &entry).await;
                }
            }
            WatcherWorkItem::ExpiredSession(partition, expiry) => {
                let Some(state) = self.partition_states.get_mut(&partition) else { return Ok(()) };
                (state.expiry_events_delivered_until, state.has_unsent_cursor) = (expiry, true);
                self.emit_expiry_event(partition, expiry).await;
            }
            WatcherWorkItem::ExpiryScanCompleted(partition, until) => {
                let Some(state) = self.partition_states.get_mut(&partition) else { return Ok(()) };
                (state.expiry_events_delivered_until, state.has_unsent_cursor) =
                    (state.expiry_events_delivered_until.max(until), true);
            }
        }
        Ok(())
    }

    async fn emit_events_for_log_entry(&mut self, partition: Partition, entry: &LogEntry) {
        // This is not expected to fail, because every fragment was decoded when it was appended to the log.
        let Ok(fragment) = Session::decode(&entry.fragment, &self.service.coordinator.decode_limits) else {
            return;
        };
        let is_in_namespace = *fragment.birth.namespace == *self.filter.namespace;
        if self.is_policy_and_principal_partition(partition) {
            if let Some(ends) = sessions_ended_by_write(&fragment, entry.dot()).filter(|_| is_in_namespace) {
                self.emit_logout_events(partition, entry.origin.replica, &ends).await;
            }
            return;
        }
        let is_wanted = is_in_namespace && self.filter.session_key.is_none_or(|key| key == entry.key);
        if is_wanted
            && self.filter.include_user_changes
            && let Some(generation) = new_user_generation(&fragment, entry.dot())
        {
            self.push_event(self.service.build_user_change_event(
                &self.filter,
                partition,
                (entry.key, entry.origin.replica),
                generation,
            ));
        }
        if !is_wanted || self.filter.revocations_only && fragment.body().is_some() {
            return;
        }
        let write = derive_event(&fragment, Dot { origin: entry.origin, seq: entry.seq });
        // Only a create or a changed idle timeout can make the next expiry earlier. A touch can only postpone
        // it.
        let may_expire_earlier =
            write.as_ref().is_some_and(|write| matches!(write.happened, WriteEventKind::Created(_)))
                || fragment.body().is_some_and(|body| !body.idle_timeout_ms.is_empty());
        if write.is_none() && !may_expire_earlier {
            return;
        }
        let context = self.service.load_session_data_for_event(entry.key).await;
        if let Some(write) = write {
            let key_and_origin = (entry.key, entry.origin.replica);
            let event =
                self.service.build_write_event(&self.filter, partition, key_and_origin, write, &context);
            self.push_event(event);
        }
        let Some(state) = context.current_session_state.filter(|_| may_expire_earlier) else { return };
        self.schedule_expiry_event(partition, entry.key, &state).await;
    }

    /// Returns whether `partition` is the global partition, which stores principals and policies.
    fn is_policy_and_principal_partition(&self, partition: Partition) -> bool {
        partition == Partition::global(self.service.coordinator.partition_count)
    }

    async fn emit_logout_events(&mut self, partition: Partition, origin: ReplicaId, logouts: &EndedSessions) {
        let key = self.filter.session_key;
        let watched_session_principal = match key {
            Some(key) => self.service.load_session_data_for_event(key).await.principal,
            None => None,
        };
        // An empty principal means a namespace logout, which applies to every session.
        let is_wanted = logouts.principal.is_empty()
            || (self.filter.principal.is_empty() || *self.filter.principal == *logouts.principal)
                && watched_session_principal.is_none_or(|principal| *principal == *logouts.principal);
        if is_wanted {
            let events = self.service.build_logout_events(&self.filter, partition, origin, logouts);
            events.into_iter().for_each(|event| self.push_event(Some(event)));
        }
    }

    /// Arranges for the client to receive an event when a session expires. Call this after the session was
    /// created or its idle timeout changed. If the periodic scan for expired sessions has already moved past
    /// the session's expiry time, emits the event immediately.
    async fn schedule_expiry_event(&mut self, partition: Partition, key: Key, state: &Bytes) {
        let Some(partition_state) = self.partition_states.get_mut(&partition) else { return };
        let Ok(view) = SessionView::open(state, &self.service.coordinator.decode_limits) else { return };
        match expiry_status(
            key,
            &view,
            POSITION_BEFORE_ALL_EXPIRY_EVENTS,
            partition_state.expiry_events_delivered_until,
        ) {
            ExpiryStatus::Now(expiry) => self.emit_expiry_event(partition, expiry).await,
            ExpiryStatus::Later { expires_at_ms } => {
                partition_state.next_expiry_at_ms = partition_state.next_expiry_at_ms.min(expires_at_ms)
            }
            ExpiryStatus::Never => {}
        }
    }

    async fn emit_expiry_event(&mut self, partition: Partition, expiry: ExpiryEventPosition) {
        let context = self.service.load_session_data_for_event(expiry.key).await;
        if !self.is_session_still_expired(partition, expiry, context.current_session_state.as_ref()) {
            return;
        }
        let event =
            self.service.build_expiry_event(&self.filter, partition, (expiry.key, expiry.ms), &context);
        self.push_event(event);
    }

    /// Checks a session again just before its expiry event is sent. Returns `false` if the session was
    /// extended or revoked after the scan found it expired.
    fn is_session_still_expired(
        &mut self,
        partition: Partition,
        expiry: ExpiryEventPosition,
        state: Option<&Bytes>,
    ) -> bool {
        let view =
            state.and_then(|state| SessionView::open(state, &self.service.coordinator.decode_limits).ok());
        // A record is removed only after its session has permanently ended.
        let Some(view) = view else { return true };
        match expiry_status(expiry.key, &view, POSITION_BEFORE_ALL_EXPIRY_EVENTS, expiry) {
            ExpiryStatus::Now(_) => true,
            ExpiryStatus::Never => false,
            ExpiryStatus::Later { expires_at_ms } => {
                if let Some(partition_state) = self.partition_states.get_mut(&partition) {
                    partition_state.next_expiry_at_ms = partition_state.next_expiry_at_ms.min(expires_at_ms);
                }
                false
            }
        }
    }

    fn notify_client_of_missed_events(&mut self, partition: Partition, missed: pb::Missed) {
        self.push_event(Some(pb::WatchEvent {
            partition: partition.0.into(),
            namespace: self.filter.namespace.clone(),
            event: Some(pb::watch_event::Event::Missed(missed)),
            ..pb::WatchEvent::default()
        }));
    }

    fn push_event(&mut self, event: Option<pb::WatchEvent>) {
        self.pending_events_size_bytes += event.as_ref().map_or(0, Message::encoded_len);
        self.pending_events.extend(event);
    }

    /// Scans each partition for sessions that have expired since the previous scan, and queues them to be
    /// reported to the change feed's client.
    async fn queue_expired_sessions(&mut self) -> Result<(), Failure> {
        let Some(until) =
            self.service.latest_reportable_session_expiry().filter(|_| !self.filter.revocations_only)
        else {
            return Ok(());
        };
        // Sessions that expired before this point may have been removed and forgotten. A stream that is
        // further behind receives a `Missed` event.
        let forgotten_until = ExpiryEventPosition::end_of_millisecond(
            self.service.coordinator.engine.expirations_known_since_ms(),
        );
        let session_partitions: Vec<_> = self
            .partition_states
            .keys()
            .copied()
            .filter(|it| !self.is_policy_and_principal_partition(*it))
            .collect();
        for partition in session_partitions {
            let Some(state) = self.partition_states.get_mut(&partition) else { continue };
            let has_missed = state.expiry_events_delivered_until < forgotten_until;
            state.expiry_events_delivered_until = state.expiry_events_delivered_until.max(forgotten_until);
            let reported_until = state.expiry_events_delivered_until;
            let next_ms = state.next_expiry_at_ms;
            if has_missed {
                state.has_unsent_cursor = true;
                self.notify_client_of_missed_events(partition, pb::Missed { changes: false, expiries: true });
            }
            if next_ms > until.ms {
                self.work_queue.push_back(WatcherWorkItem::ExpiryScanCompleted(partition, until));
                continue;
            }
            let EventFilter { namespace, session_key, .. } = &self.filter;
            let scan = self
                .service
                .scan_for_expiries(partition, namespace, *session_key, reported_until, until)
                .await?;
            if let Some(state) = self.partition_states.get_mut(&partition) {
                state.next_expiry_at_ms = scan.next_expiry_at_ms;
            }
            self.work_queue.extend(
                scan.expiry_times_and_session_keys
                    .into_iter()
                    .map(|expiry| WatcherWorkItem::ExpiredSession(partition, expiry)),
            );
            self.work_queue
                .push_back(WatcherWorkItem::ExpiryScanCompleted(partition, scan.scan_complete_up_to));
        }
        Ok(())
    }

    async fn poll_timers(&mut self) -> Result<(), Failure> {
        if self.cursor_send_timer.tick().now_or_never().is_some() {
            self.schedule_sending_changed_cursors();
        }
        if self.expiry_scan_timer.tick().now_or_never().is_some() {
            self.queue_expired_sessions().await?;
        }
        Ok(())
    }

    fn schedule_sending_changed_cursors(&mut self) {
        self.should_send_cursors = self.partition_states.values().any(|state| state.has_unsent_cursor);
    }

    /// Waits until the replication log grows, the cluster membership changes, or it is time to scan for
    /// expired sessions or to send cursors.
    async fn wait_for_work(&mut self) -> Result<(), Failure> {
        let engine = Arc::clone(&self.service.coordinator.engine);
        tokio::select! {
            () = engine.wait_for_log_change(self.log_tail_position, self.known_changes_outside_log_count) => {}
            _ = self.expiry_scan_timer.tick() => self.queue_expired_sessions().await?,
            _ = self.cursor_send_timer.tick() => self.schedule_sending_changed_cursors(),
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
