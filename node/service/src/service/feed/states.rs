//! State mode: reports the current state of each session that a scan finds or a write changes.
//!
//! A record is read only after the log entries that lead to it, and reported before any later read. A session's last
//! reported state therefore includes every write that the cursor covers.
//!
//! That state can be ahead of the log entry, so the cursor has a second version vector, of the writes that
//! the consumer may have seen. A replica that lacks them scans the partition again.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use sojourn_base::status::{Failure, REVOKE_REASON_NAMESPACE_LOGOUT};
use sojourn_model::feed::ChangeFeedReaderProgress;
use sojourn_model::internal::erasure::Erasure;
use sojourn_model::internal::erasure::settlement::Settlement;
use sojourn_model::session::{Key, Partition, Session, SessionView};
use sojourn_model::step::SessionCommandError;
use sojourn_proto::feed::v1 as pb;
use sojourn_proto::feed::v1::watch_event::Event;
use sojourn_storage::engine::EngineError;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::cursor::{FeedCursor, ScanProgress, StatePosition};
use super::events::{Write, find_logged_out_user, logout_event, report_session_write};
use super::outbox::{EventSource, Outbox, session_event};
use super::values::{KnownContent, encode_session, encode_session_without_values};
use crate::coordinator::DenialReason;
use crate::service::keys::RecordSummary;
use crate::shard_fields::is_shard;

const RECORDS_PER_PAGE: usize = 256;
/// How much of a page a stream keeps while its client is not reading.
const PAGE_BYTES_MAX: usize = 1 << 20;
/// How long a resuming stream waits for the writes that its client has seen. They may have been lost with their node.
const RESUME_WAIT_MAX: Duration = Duration::from_secs(1);
const RESUME_POLL_INTERVAL: Duration = Duration::from_millis(20);

enum Queued {
    Repaired(Key),
    Scanned(Key, Bytes),
    ScanFinished,
}

pub(super) struct StateReporter {
    basis: u64,
    unfinished_scans: BTreeMap<Partition, ScanProgress>,
    queue: VecDeque<(Partition, Queued)>,
    /// The sessions that were read after the current log entries were, so that further entries add nothing.
    up_to_date: BTreeSet<Key>,
    repair_position: Option<u64>,
    resume_deadline: Duration,
}

impl StateReporter {
    pub(super) async fn new(outbox: &Outbox) -> Result<Self, Failure> {
        Ok(Self {
            basis: current_basis(outbox).await?,
            unfinished_scans: BTreeMap::new(),
            queue: VecDeque::new(),
            up_to_date: BTreeSet::new(),
            repair_position: None,
            resume_deadline: outbox.service.coordinator.env.clock.monotonic() + RESUME_WAIT_MAX,
        })
    }

    /// Resumes a partition, and returns where to continue in its log. Scans it again if the client may have seen a
    /// write that this node lacks.
    pub(super) async fn resume(
        &mut self,
        outbox: &Outbox,
        partition: Partition,
        cursor: Option<FeedCursor>,
    ) -> Option<ChangeFeedReaderProgress> {
        self.rescan(partition);
        let FeedCursor { delivered_writes: delivered, states, .. } = cursor?;
        let StatePosition { basis, scan, seen } = states?;
        let (engine, clock) = (&outbox.service.coordinator.engine, &outbox.service.coordinator.env.clock);
        let lacks_writes = || engine.count_missing_entries(partition, &seen) > 0;
        while lacks_writes() && clock.monotonic() < self.resume_deadline {
            tokio::time::sleep(RESUME_POLL_INTERVAL).await;
        }
        let is_behind = lacks_writes() || engine.feeds().has_skipped_entries(partition);
        let (local, retired) = engine.gap_free_version_vector(partition);
        // The log reader checks the delivered writes of retired origins, but nothing shows what became of later ones.
        let is_uncertain = seen.dots.iter().any(|(origin, seq)| {
            retired.contains(*origin) && *seq > delivered.delivered_vector().get(origin)
        });
        if !is_behind && !is_uncertain && basis == self.basis {
            self.set_progress(partition, scan);
        }
        // The writes that this node lacks must be reported again when they arrive.
        if retired.total_log_entries() < delivered.retired_origins().total_log_entries() {
            return None;
        }
        let mut vector = delivered.delivered_vector().clone();
        vector.dots.retain(|origin, seq| {
            if !retired.contains(*origin) {
                *seq = local.get(origin).min(*seq);
            }
            *seq > 0
        });
        Some(ChangeFeedReaderProgress::starting_after(vector, delivered.retired_origins().clone()))
    }

    pub(super) fn position(&self, outbox: &Outbox, partition: Partition) -> StatePosition {
        StatePosition {
            basis: self.basis,
            scan: self.unfinished_scans.get(&partition).copied().unwrap_or(ScanProgress::Finished),
            seen: outbox.service.coordinator.engine.writes_visible_in_partition(partition),
        }
    }

    pub(super) fn is_scanning(&self) -> bool {
        !self.unfinished_scans.is_empty()
    }

    pub(super) fn rescan(&mut self, partition: Partition) {
        self.set_progress(partition, ScanProgress::Pending);
    }

    fn set_progress(&mut self, partition: Partition, progress: ScanProgress) {
        match progress {
            ScanProgress::Finished => self.unfinished_scans.remove(&partition),
            _ => self.unfinished_scans.insert(partition, progress),
        };
    }

    pub(super) async fn report_write(
        &mut self,
        outbox: &mut Outbox,
        write: &Write<'_>,
        view: &SessionView<'_>,
    ) -> Result<(), Failure> {
        if outbox.filter.include_logins {
            report_login(outbox, write, view).await?;
        }
        let is_revocation = view.revocation().is_some() || find_logged_out_user(view).is_some();
        if is_revocation {
            // Only the log entry has the principal, and a deleted Redis key may already have returned.
            report_session_write(outbox, write, view).await;
        } else if !self.up_to_date.insert(write.key) {
            return Ok(());
        }
        let record = read_record(outbox, write.key).await?;
        let is_collected = view.absolute_deadline_ms() < outbox.service.coordinator.env.clock.wall_ms();
        let Some(record) = record.or_else(|| is_collected.then(|| write.fragment.clone())) else {
            return Ok(());
        };
        let current = outbox.open(&record)?;
        if is_revocation && (current.has_ended() || find_logged_out_user(&current).is_some()) {
            return Ok(());
        }
        let fragment = outbox.open(&write.fragment)?;
        let login = (fragment.login_written_at_ms()? > 0).then_some(fragment.last_user()?);
        // A revocation's own entry names the last user, which this login may not.
        let principal = write.ended_principal.or(login).filter(|_| {
            current.redis_key_generation() == view.redis_key_generation() && current.revocation().is_none()
        });
        report_record(outbox, write.partition, write.key, record.clone(), principal).await
    }

    /// Queues the work that the log does not show. Call this when all queued items and log entries are reported.
    pub(super) async fn find_work(
        &mut self,
        outbox: &mut Outbox,
        partitions: &BTreeMap<Partition, ChangeFeedReaderProgress>,
    ) -> Result<(), Failure> {
        self.up_to_date.clear();
        let engine = outbox.service.coordinator.engine.clone();
        let (repaired, mut stale) = engine.feeds().read_repaired_keys(&mut self.repair_position);
        let basis = current_basis(outbox).await?;
        if std::mem::replace(&mut self.basis, basis) != basis {
            stale.extend(partitions.keys());
        }
        for partition in stale.into_iter().filter(|it| partitions.contains_key(it)) {
            self.rescan(partition);
            outbox.advanced.insert(partition);
        }
        self.queue_scan_page(outbox).await?;
        let repaired =
            repaired.into_iter().map(|key| (engine.partition_for_key(&key), Queued::Repaired(key)));
        self.queue.extend(repaired.filter(|(partition, _)| partitions.contains_key(partition)));
        Ok(())
    }

    async fn queue_scan_page(&mut self, outbox: &mut Outbox) -> Result<(), Failure> {
        let Some((&partition, &progress)) = self.unfinished_scans.first_key_value() else { return Ok(()) };
        let after = if let ScanProgress::After(after) = progress {
            after
        } else {
            self.mark_scan(outbox, partition, ScanProgress::After(None));
            None
        };
        let page = outbox.service.coordinator.engine.scan(partition, after, RECORDS_PER_PAGE).await?;
        let (is_last, mut bytes) = (page.len() < RECORDS_PER_PAGE, 0);
        for (key, record) in page {
            if bytes > PAGE_BYTES_MAX {
                return Ok(());
            }
            bytes += record.len();
            self.queue.push_back((partition, Queued::Scanned(key, record)));
        }
        self.queue.extend(is_last.then_some((partition, Queued::ScanFinished)));
        Ok(())
    }

    fn mark_scan(&mut self, outbox: &mut Outbox, partition: Partition, progress: ScanProgress) {
        self.set_progress(partition, progress);
        outbox.advanced.insert(partition);
        let scan = Some(pb::Scan { finished: progress == ScanProgress::Finished });
        outbox.push(partition, EventSource::State, pb::WatchEvent { scan, ..Default::default() });
    }

    /// Reports the next queued item. Returns `false` if there is none.
    pub(super) async fn step(&mut self, outbox: &mut Outbox) -> Result<bool, Failure> {
        let Some((partition, queued)) = self.queue.pop_front() else { return Ok(false) };
        outbox.advanced.insert(partition);
        match queued {
            Queued::ScanFinished => self.mark_scan(outbox, partition, ScanProgress::Finished),
            Queued::Scanned(key, record) => {
                self.set_progress(partition, ScanProgress::After(Some(key)));
                report_record(outbox, partition, key, record, None).await?;
            }
            Queued::Repaired(key) => {
                if let Some(record) = read_record(outbox, key).await? {
                    report_record(outbox, partition, key, record, None).await?;
                }
            }
        }
        Ok(true)
    }
}

/// Reports the login that `write` makes or imports. `view` shows its fragment.
async fn report_login(outbox: &mut Outbox, write: &Write<'_>, view: &SessionView<'_>) -> Result<(), Failure> {
    let Some(login) = view.clone().take_auth_state()?.filter(|it| !it.principal.is_empty()) else {
        return Ok(());
    };
    // A change of user replicates the whole session. Other fragments with a login only repeat its number.
    if view.has_full_session_state() && !KnownContent::load(outbox, write.key, view).await.is_erased {
        let event = pb::WatchEvent {
            at_ms: view.login_written_at_ms()?,
            login: Some(pb::Login { number: view.login_number()? }),
            ..session_event(write.key, view)
        };
        outbox.push_for(Some(login.principal), write.partition, EventSource::State, event);
    }
    Ok(())
}

async fn current_basis(outbox: &Outbox) -> Result<u64, Failure> {
    let filter = &outbox.filter;
    let policy = outbox.service.coordinator.endings().hash_policy(&filter.namespace).await?;
    Ok(xxh3_64_with_seed(filter.namespace.as_bytes(), policy ^ u64::from(filter.include_changed_values)))
}

async fn read_record(outbox: &Outbox, key: Key) -> Result<Option<Bytes>, Failure> {
    match outbox.service.coordinator.engine.read(key).await {
        // The record is corrupt, and is reported once a peer has supplied it.
        Err(EngineError::Refused(SessionCommandError::Partial)) => Ok(None),
        record => Ok(record?.map(|it| it.state)),
    }
}

/// `logged_principal` is used if the session has ended and this node no longer has its content.
async fn report_record(
    outbox: &mut Outbox,
    partition: Partition,
    key: Key,
    record: Bytes,
    logged_principal: Option<&str>,
) -> Result<(), Failure> {
    let coordinator = &outbox.service.coordinator;
    let view = outbox.open(&record)?;
    if view.namespace() != outbox.filter.namespace || key.is_list_shard() {
        return Ok(());
    }
    if outbox.is_global(partition) {
        let record = Session::decode(&record, &coordinator.decode_limits)?;
        if let Some(erasure) = Erasure::from_record(&record) {
            let settled_at_ms = Settlement::from_record(&record).map_or(0, |it| it.at_ms);
            outbox.push_erasure(partition, EventSource::State, &erasure, settled_at_ms);
        }
        return Ok(());
    }
    if !view.has_ended() && is_shard(view)? {
        return Ok(());
    }
    let status = coordinator.endings().settle_session_status(key, record).await?;
    let view = outbox.open(&status.record)?;
    let content = KnownContent::find(outbox, key, Some(status.record.clone()), &view);
    if let Some(user) = find_logged_out_user(&view) {
        let event = logout_event(outbox, key, &view, &content);
        outbox.push_for(Some(user), partition, EventSource::State, event);
        return Ok(());
    }
    let mut event = session_event(key, &view);
    (event.at_ms, event.event) = match &status.denial {
        // Redis deletes a collection with its last member. The record stays, to merge concurrent additions.
        None if !event.generation.is_empty()
            && RecordSummary::read(&mut outbox.open(&status.record)?)?.was_emptied() =>
        {
            (view.last_seen_ms(), Some(Event::Expired(content.to_ended(outbox, ""))))
        }
        None => {
            let is_anonymous = content.principal(outbox) == Some("");
            let state = pb::LiveState {
                session: None,
                login_at_ms: view.login_written_at_ms()?,
                login_number: Some(view.login_number()?),
                last_principal: if is_anonymous { view.last_user()?.to_owned() } else { String::new() },
            };
            let mut session = if outbox.filter.include_changed_values {
                encode_session(view)?
            } else {
                encode_session_without_values(&view)
            };
            (session.expires_at_ms, session.feed_key) = (status.expires_at_ms, event.key.clone());
            let last_seen_ms = session.last_seen_ms;
            event.state = Some(pb::LiveState { session: Some(session), ..state });
            (last_seen_ms, None)
        }
        Some(DenialReason::Expired) => {
            (status.expires_at_ms, Some(Event::Expired(content.to_ended(outbox, ""))))
        }
        Some(DenialReason::Revoked(Some(revocation))) => {
            (revocation.stamp.wall_ms(), Some(Event::Revoked(content.to_ended(outbox, &revocation.reason))))
        }
        // A `FLUSHDB` leaves no tombstones.
        Some(DenialReason::NamespaceRevoked) => (
            coordinator.endings().namespace_ended_at_ms(&outbox.filter.namespace).await?,
            Some(Event::Revoked(content.to_ended(outbox, REVOKE_REASON_NAMESPACE_LOGOUT))),
        ),
        // A tombstone or the rest of an incomplete record will follow.
        Some(_) => return Ok(()),
    };
    let principal = if event.state.is_some() { content.principal(outbox) } else { content.last_user(outbox) };
    let principal = principal.or(logged_principal).filter(|_| !content.is_erased);
    outbox.push_for(principal, partition, EventSource::State, event);
    Ok(())
}
