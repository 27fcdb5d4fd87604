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
use sojourn_membership::MembershipWatch;
use sojourn_model::directory::{Ends, ends};
use sojourn_model::feed::{Due, Frontier, Happened, Offer, Progress, due, judge};
use sojourn_model::session::{Dot, Key, Partition, ReplicaId, Session, SessionView};
use sojourn_proto::feed::v1 as pb;
use sojourn_storage::engine::{LogEntry, LogPlace};
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::Interval;

use super::cursor::Cursor;
use super::request::{Filter, Watch, moved};
use crate::handler::Handler;
use crate::status::Failure;

/// The maximum number of entries that are read from the log tail in one batch.
const ENTRIES_MAX: usize = 256;

/// A frontier that precedes every possible expiry.
const BEGINNING: Frontier = Frontier { ms: 0, key: Key([0; 16]) };

/// A stream's position and catch-up state in one partition.
struct Part {
    progress: Progress,
    expired: Frontier,
    /// The earliest time at which a session can expire, in milliseconds since the Unix epoch. Expiry scans
    /// are skipped until then.
    next_expiry_ms: u64,
    /// Whether the log may contain undelivered entries that only a catch-up read will find.
    is_behind: bool,
    /// Whether an entry may have been skipped because it arrived out of order. A catch-up read finds it once
    /// its predecessors have arrived.
    has_early: bool,
    /// Whether the position has changed since the last cursor was sent.
    has_moved: bool,
}

/// A unit of work in the watcher's queue.
enum Item {
    /// A log entry from a catch-up read.
    Read(Partition, LogEntry),
    /// A new entry from the tail of the log.
    Entered(Arc<LogEntry>),
    /// A session that an expiry scan found to have expired.
    Expired(Partition, Frontier),
    /// Marks that all expiries up to this frontier have been queued.
    Looked(Partition, Frontier),
}

/// The state of one change feed stream.
pub(super) struct Watcher {
    handler: Arc<Handler>,
    filter: Filter,
    parts: BTreeMap<Partition, Part>,
    place: LogPlace,
    /// The last observed count of version vector advances that had no log entry.
    jumps: u64,
    queue: VecDeque<Item>,
    events: Vec<pb::WatchEvent>,
    bytes: usize,
    is_first: bool,
    cursors_due: bool,
    membership: MembershipWatch,
    looks: Interval,
    cursor_times: Interval,
    _permit: OwnedSemaphorePermit,
}

impl Watcher {
    pub(super) fn new(handler: Arc<Handler>, watch: Watch, permit: OwnedSemaphorePermit) -> Self {
        let engine = &handler.coordinator.engine;
        // Read the log position before the version vectors. Every concurrent write is then either covered by
        // a vector or located after this position.
        let (place, jumps) = (engine.log_end(), engine.jumps());
        let now = handler
            .expired_until()
            .unwrap_or_else(|| Frontier::end_of(handler.coordinator.env.clock.wall_ms()));
        let part = |partition, cursor: Option<Cursor>| {
            let is_behind = cursor.is_some();
            let cursor = cursor.unwrap_or_else(|| {
                let (held, retired) = engine.held(partition);
                Cursor { progress: Progress::after(held, retired), expired: now }
            });
            let Cursor { progress, expired } = cursor;
            Part { progress, expired, next_expiry_ms: 0, is_behind, has_early: true, has_moved: true }
        };
        let parts: BTreeMap<_, _> =
            watch.partitions.into_iter().map(|(it, cursor)| (it, part(it, cursor))).collect();
        let every = |interval_ms: u64| {
            let mut ticks = tokio::time::interval(Duration::from_millis(interval_ms));
            ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
            ticks
        };
        let looks = every(handler.coordinator.config.feed_expiry_interval_ms);
        let cursor_times = every(handler.coordinator.config.feed_cursor_interval_ms);
        let membership = handler.coordinator.router.watch();
        Self {
            filter: watch.filter,
            parts,
            place,
            jumps,
            queue: VecDeque::new(),
            events: Vec::new(),
            bytes: 0,
            is_first: true,
            cursors_due: false,
            membership,
            looks,
            cursor_times,
            _permit: permit,
            handler,
        }
    }

    /// Waits until there are events or cursors to send, and returns them as the next message.
    pub(super) async fn next(&mut self) -> Result<pb::WatchEvents, Failure> {
        // Send the initial cursors immediately, so that the client can resume even if it never receives an
        // event.
        if std::mem::take(&mut self.is_first) {
            return Ok(self.message());
        }
        loop {
            self.check_placement()?;
            while let Some(item) = self.queue.pop_front() {
                self.take(item).await?;
                if self.bytes >= self.handler.coordinator.config.feed_message_bytes {
                    return Ok(self.message());
                }
            }
            // Check the timers on every iteration. Under load, the loop may never become idle and reach
            // `wait_for_work`.
            self.check_times().await?;
            if !self.events.is_empty() || std::mem::take(&mut self.cursors_due) {
                return Ok(self.message());
            }
            if self.queue.is_empty() && !self.read_on().await {
                self.wait().await?;
            }
        }
    }

    fn check_placement(&mut self) -> Result<(), Failure> {
        if !self.membership.has_changed().unwrap_or(false) {
            return Ok(());
        }
        self.membership.mark_unchanged();
        let gone = self.parts.keys().find(|partition| !self.handler.coordinator.router.is_here(**partition));
        gone.map_or(Ok(()), |partition| Err(moved(*partition)))
    }

    /// Takes the pending events as a message, together with the cursors that follow them.
    fn message(&mut self) -> pb::WatchEvents {
        self.bytes = 0;
        let mut cursors = Vec::new();
        for (partition, part) in &mut self.parts {
            if std::mem::take(&mut part.has_moved) {
                cursors.push(Cursor::encode(*partition, &part.progress, part.expired));
            }
        }
        pb::WatchEvents { cursors, events: std::mem::take(&mut self.events) }
    }

    /// Queues the next batch of log entries for this stream. Returns `false` if there is nothing more to
    /// read.
    async fn read_on(&mut self) -> bool {
        if let Some(partition) = self.parts.iter().find_map(|(it, part)| part.is_behind.then_some(*it)) {
            self.read_by_vector(partition).await;
            return true;
        }
        match self.handler.coordinator.engine.log_after(self.place, ENTRIES_MAX) {
            Some((entries, place)) => {
                self.place = place;
                self.queue.extend(entries.into_iter().map(Item::Entered));
            }
            // The stream has fallen behind the in-memory tail of the log.
            None => self.go_back(),
        }
        // A version vector can advance without a log entry, for example through a transfer. The tail does not
        // show that, so check every partition.
        let jumps = self.handler.coordinator.engine.jumps();
        if std::mem::replace(&mut self.jumps, jumps) != jumps {
            self.parts.values_mut().for_each(|part| part.is_behind = true);
        }
        !self.queue.is_empty() || self.parts.values().any(|part| part.is_behind)
    }

    /// Skips to the end of the log tail, and marks every partition for a catch-up read.
    fn go_back(&mut self) {
        self.place = self.handler.coordinator.engine.log_end();
        self.parts.values_mut().for_each(|part| (part.is_behind, part.has_early) = (true, true));
    }

    /// Queues the next entries after the partition's version vector. Emits a `Missed` event if the log no
    /// longer contains some of them.
    async fn read_by_vector(&mut self, partition: Partition) {
        let Some(part) = self.parts.get_mut(&partition) else { return };
        let engine = &self.handler.coordinator.engine;
        let beyond = engine.entries_beyond(partition, part.progress.vector(), part.progress.retired()).await;
        part.is_behind = !beyond.is_empty();
        part.has_early &= part.is_behind || !part.progress.covers(&engine.seen(partition));
        part.has_moved |= part.is_behind;
        for (origin, last) in beyond.vacant {
            part.progress.pass_over(origin, last);
        }
        let has_missed_retired = beyond.retired.is_some_and(|floors| !part.progress.retire(&floors));
        let has_missed = has_missed_retired || !beyond.lost.is_empty();
        for (origin, last) in beyond.lost {
            part.progress.lose(origin, last);
        }
        if has_missed {
            // The missed writes may have created sessions that expire before any known session, so force an
            // expiry scan.
            part.next_expiry_ms = 0;
            self.tell_missed(partition, pb::Missed { changes: true, expiries: false });
        }
        self.queue.extend(beyond.entries.into_iter().map(|entry| Item::Read(partition, entry)));
    }

    async fn take(&mut self, item: Item) -> Result<(), Failure> {
        match item {
            Item::Entered(entry) => {
                let partition = self.handler.coordinator.engine.partition(&entry.key);
                let Some(part) = self.parts.get_mut(&partition) else { return Ok(()) };
                match part.progress.offer(entry.dot()) {
                    Offer::Next => {
                        part.has_moved = true;
                        // This entry may have filled the gap before an entry that was skipped earlier.
                        part.is_behind |= part.has_early;
                        self.tell_entry(partition, &entry).await;
                    }
                    Offer::Early => (part.is_behind, part.has_early) = (true, true),
                    Offer::Known => {}
                }
            }
            Item::Read(partition, entry) => {
                let Some(part) = self.parts.get_mut(&partition) else { return Ok(()) };
                if part.progress.reach(entry.dot()) {
                    part.has_moved = true;
                    self.tell_entry(partition, &entry).await;
                }
            }
            Item::Expired(partition, end) => {
                let Some(part) = self.parts.get_mut(&partition) else { return Ok(()) };
                (part.expired, part.has_moved) = (end, true);
                self.tell_expired(partition, end).await;
            }
            Item::Looked(partition, until) => {
                let Some(part) = self.parts.get_mut(&partition) else { return Ok(()) };
                (part.expired, part.has_moved) = (part.expired.max(until), true);
            }
        }
        Ok(())
    }

    async fn tell_entry(&mut self, partition: Partition, entry: &LogEntry) {
        // This is not expected to fail, because every fragment was decoded when it was appended to the log.
        let Ok(fragment) = Session::decode(&entry.fragment, &self.handler.coordinator.decode_limits) else {
            return;
        };
        let is_of_namespace = *fragment.birth.namespace == *self.filter.namespace;
        if self.is_global(partition) {
            if let Some(ends) = ends(&fragment, entry.dot()).filter(|_| is_of_namespace) {
                self.tell_ends(partition, entry.origin.replica, &ends).await;
            }
            return;
        }
        let is_wanted = is_of_namespace && self.filter.key.is_none_or(|key| key == entry.key);
        if !is_wanted || self.filter.revocations_only && fragment.body().is_some() {
            return;
        }
        let told = judge(&fragment, Dot { origin: entry.origin, seq: entry.seq });
        // Only a create or a changed idle timeout can make the next expiry earlier. A touch can only postpone
        // it.
        let may_expire_earlier =
            told.as_ref().is_some_and(|told| matches!(told.happened, Happened::Created(_)))
                || fragment.body().is_some_and(|body| !body.idle_timeout_ms.is_empty());
        if told.is_none() && !may_expire_earlier {
            return;
        }
        let known = self.handler.known(entry.key).await;
        if let Some(told) = told {
            let who = (entry.key, entry.origin.replica);
            let event = self.handler.tell(&self.filter, partition, who, told, &known);
            self.push(event);
        }
        let Some(state) = known.state.filter(|_| may_expire_earlier) else { return };
        self.expect_expiry(partition, entry.key, &state).await;
    }

    /// Returns whether `partition` is the global partition, which stores principals and policies.
    fn is_global(&self, partition: Partition) -> bool {
        partition == Partition::global(self.handler.coordinator.partition_count)
    }

    async fn tell_ends(&mut self, partition: Partition, origin: ReplicaId, ends: &Ends) {
        let key = self.filter.key;
        let of_one = match key {
            Some(key) => self.handler.known(key).await.principal,
            None => None,
        };
        // An empty principal means a namespace logout, which applies to every session.
        let is_wanted = ends.principal.is_empty()
            || (self.filter.principal.is_empty() || *self.filter.principal == *ends.principal)
                && of_one.is_none_or(|principal| *principal == *ends.principal);
        if is_wanted {
            let events = self.handler.tell_ends(&self.filter, partition, origin, ends);
            events.into_iter().for_each(|event| self.push(Some(event)));
        }
    }

    /// Schedules the expiry of a session that was created or whose idle timeout changed. If the scans have
    /// already passed its expiry time, the event is emitted immediately.
    async fn expect_expiry(&mut self, partition: Partition, key: Key, state: &Bytes) {
        let Some(part) = self.parts.get_mut(&partition) else { return };
        let Ok(view) = SessionView::open(state, &self.handler.coordinator.decode_limits) else { return };
        match due(key, &view, BEGINNING, part.expired) {
            Due::Now(end) => self.tell_expired(partition, end).await,
            Due::Later { expires_at_ms } => part.next_expiry_ms = part.next_expiry_ms.min(expires_at_ms),
            Due::Never => {}
        }
    }

    async fn tell_expired(&mut self, partition: Partition, end: Frontier) {
        let known = self.handler.known(end.key).await;
        if !self.is_still_over(partition, end, known.state.as_ref()) {
            return;
        }
        let event = self.handler.tell_expired(&self.filter, partition, (end.key, end.ms), &known);
        self.push(event);
    }

    /// Returns `false` if the session was touched or revoked after the scan found it expired.
    fn is_still_over(&mut self, partition: Partition, end: Frontier, state: Option<&Bytes>) -> bool {
        let view =
            state.and_then(|state| SessionView::open(state, &self.handler.coordinator.decode_limits).ok());
        // A record is removed only after its session has permanently ended.
        let Some(view) = view else { return true };
        match due(end.key, &view, BEGINNING, end) {
            Due::Now(_) => true,
            Due::Never => false,
            Due::Later { expires_at_ms } => {
                if let Some(part) = self.parts.get_mut(&partition) {
                    part.next_expiry_ms = part.next_expiry_ms.min(expires_at_ms);
                }
                false
            }
        }
    }

    fn tell_missed(&mut self, partition: Partition, missed: pb::Missed) {
        self.push(Some(pb::WatchEvent {
            partition: partition.0.into(),
            namespace: self.filter.namespace.clone(),
            event: Some(pb::watch_event::Event::Missed(missed)),
            ..pb::WatchEvent::default()
        }));
    }

    fn push(&mut self, event: Option<pb::WatchEvent>) {
        self.bytes += event.as_ref().map_or(0, Message::encoded_len);
        self.events.extend(event);
    }

    /// Queues the sessions that have expired in each partition since the previous scan.
    async fn look(&mut self) -> Result<(), Failure> {
        let Some(until) = self.handler.expired_until().filter(|_| !self.filter.revocations_only) else {
            return Ok(());
        };
        // Sessions that expired before this point may have been removed and forgotten. A stream that is
        // further behind receives a `Missed` event.
        let unknown = Frontier::end_of(self.handler.coordinator.engine.removed_unknown_ms());
        let sessions: Vec<_> = self.parts.keys().copied().filter(|it| !self.is_global(*it)).collect();
        for partition in sessions {
            let Some(part) = self.parts.get_mut(&partition) else { continue };
            let has_missed = part.expired < unknown;
            part.expired = part.expired.max(unknown);
            let (told, next_ms) = (part.expired, part.next_expiry_ms);
            if has_missed {
                part.has_moved = true;
                self.tell_missed(partition, pb::Missed { changes: false, expiries: true });
            }
            if next_ms > until.ms {
                self.queue.push_back(Item::Looked(partition, until));
                continue;
            }
            let Filter { namespace, key, .. } = &self.filter;
            let found = self.handler.look_for_expired(partition, namespace, *key, told, until).await?;
            if let Some(part) = self.parts.get_mut(&partition) {
                part.next_expiry_ms = found.next_ms;
            }
            self.queue.extend(found.due.into_iter().map(|end| Item::Expired(partition, end)));
            self.queue.push_back(Item::Looked(partition, found.until));
        }
        Ok(())
    }

    async fn check_times(&mut self) -> Result<(), Failure> {
        if self.cursor_times.tick().now_or_never().is_some() {
            self.want_cursors();
        }
        if self.looks.tick().now_or_never().is_some() {
            self.look().await?;
        }
        Ok(())
    }

    fn want_cursors(&mut self) {
        self.cursors_due = self.parts.values().any(|part| part.has_moved);
    }

    /// Waits for a new log entry, a timer tick or a membership change.
    async fn wait(&mut self) -> Result<(), Failure> {
        let engine = Arc::clone(&self.handler.coordinator.engine);
        tokio::select! {
            () = engine.log_grown(self.place, self.jumps) => {}
            _ = self.looks.tick() => self.look().await?,
            _ = self.cursor_times.tick() => self.want_cursors(),
            changed = self.membership.changed() => {
                // `changed` has marked the update as seen. Mark it again, so that `check_placement` handles
                // it.
                self.membership.mark_changed();
                if changed.is_err() {
                    return Err(Failure::new(crate::status::Reason::NotReady, "this node is shutting down"));
                }
            }
        }
        Ok(())
    }
}
