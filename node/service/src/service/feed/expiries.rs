//! Reports each expiry of a stream's sessions.
//!
//! A scan finds the sessions that have expired since the previous one. A session whose writes arrive after the scans
//! have passed its expiry is reported with those writes. Scans must therefore not run ahead of the log reader, or both
//! would report it.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use sojourn_base::status::{Failure, REVOKE_REASON_NAMESPACE_LOGOUT};
use sojourn_model::feed::{ExpiryEventPosition, ExpiryStatus, expiry_status};
use sojourn_model::session::{Key, Partition, SessionView};
use sojourn_proto::feed::v1 as pb;
use sojourn_proto::feed::v1::watch_event::Event;

use super::cursor::BEFORE_ALL_EXPIRIES;
use super::events::Write;
use super::outbox::{EventSource, Outbox, session_event};
use super::values::KnownContent;
use crate::coordinator::is_left_by_logout;

/// The limit on the late expiries, and on the principals, that a stream remembers.
const REMEMBERED_SESSIONS_MAX: usize = 4_096;

struct PartitionExpiries {
    reported_until: ExpiryEventPosition,
    /// No session expires before this time, so the partition needs no scan until then.
    next_at_ms: u64,
    /// A write with a later timestamp came after all scans so far, including those of the client's earlier streams.
    scanned_by_ms: u64,
}

/// The expiries of one partition that a scan has found, but not yet reported.
struct FoundExpiries {
    partition: Partition,
    expiries: BTreeSet<ExpiryEventPosition>,
    complete_until: ExpiryEventPosition,
}

#[derive(Default)]
pub(super) struct ExpiryReporter {
    partitions: BTreeMap<Partition, PartitionExpiries>,
    /// The partitions that the current round has yet to scan, and up to where.
    due: BTreeMap<Partition, ExpiryEventPosition>,
    found: Option<FoundExpiries>,
    /// Keeps further late writes to the same session from repeating its expiry.
    late_expiries: BTreeSet<ExpiryEventPosition>,
    /// The principals of the unreported sessions whose content was dropped. After a restart, only the log has them.
    lapsed_principals: BTreeMap<Key, String>,
}

impl ExpiryReporter {
    pub(super) fn add_partition(
        &mut self,
        partition: Partition,
        reported_until: ExpiryEventPosition,
        outbox: &Outbox,
    ) {
        self.partitions.insert(
            partition,
            PartitionExpiries { reported_until, next_at_ms: 0, scanned_by_ms: fastest_clock_ms(outbox) },
        );
    }

    pub(super) fn reported_until(&self, partition: Partition) -> ExpiryEventPosition {
        self.partitions.get(&partition).map_or(BEFORE_ALL_EXPIRIES, |it| it.reported_until)
    }

    /// Makes sure that the first round after `at_ms` scans the partition.
    pub(super) fn expect_expiry(&mut self, partition: Partition, at_ms: u64) {
        self.partitions.entry(partition).and_modify(|it| it.next_at_ms = it.next_at_ms.min(at_ms));
    }

    /// Returns whether a round must free memory before the stream reads more of the log.
    pub(super) fn needs_round(&self) -> bool {
        self.lapsed_principals.len() >= REMEMBERED_SESSIONS_MAX
    }

    /// Reports the expiry of the Redis key that `write` replaces, unless a scan has certainly found it.
    pub(super) async fn report_predecessor(
        &self,
        outbox: &mut Outbox,
        write: &Write<'_>,
        successor: &SessionView<'_>,
    ) {
        let Some(predecessor) = write.predecessor.as_ref().filter(|_| !outbox.filter.revocations_only) else {
            return;
        };
        let (Some(state), Ok(view)) =
            (self.partitions.get(&write.partition), outbox.open(&predecessor.replaced))
        else {
            return;
        };
        let expiry = ExpiryEventPosition { ms: view.expires_at_ms(), key: write.key };
        if expiry <= state.reported_until
            && successor.created().wall_ms() > state.scanned_by_ms.max(state.reported_until.ms)
        {
            return;
        }
        let content = KnownContent::load(outbox, write.key, &view).await;
        let principal = if view.has_ended() {
            self.find_principal(outbox, write.key, &content)
        } else {
            Some(predecessor.principal)
        };
        push_expiry(outbox, write.partition, expiry, &view, &content, principal).await;
    }

    /// Schedules the expiry of the session that `write` changes, or reports it if the scans have passed it.
    pub(super) async fn observe_write(
        &mut self,
        outbox: &mut Outbox,
        write: &Write<'_>,
        view: &SessionView<'_>,
    ) {
        if outbox.filter.revocations_only || view.revocation().is_some() {
            return;
        }
        let reported_until = self.reported_until(write.partition);
        // The record has this write's touch. It expires earlier only by a timeout that another write has set.
        let expiry = ExpiryEventPosition { ms: view.expires_at_ms(), key: write.key };
        if expiry > reported_until {
            self.expect_expiry(write.partition, expiry.ms);
            self.lapsed_principals.extend(write.ended_principal.map(|it| (write.key, it.to_owned())));
        } else if !view.has_ended() && write.sets_timeout(outbox) {
            let record = load_record(outbox, write.key).await.unwrap_or_else(|| write.fragment.clone());
            if let Some(expiry) = self.check(outbox, write.partition, write.key, &record, reported_until)
                && !self.late_expiries.contains(&expiry)
            {
                if self.late_expiries.len() == REMEMBERED_SESSIONS_MAX {
                    self.late_expiries.pop_first();
                }
                self.late_expiries.insert(expiry);
                self.report(outbox, write.partition, expiry, &record).await;
            }
        }
    }

    /// Starts to scan all partitions. The log reader must have delivered all writes up to `log_read_until_ms`.
    pub(super) fn start_round(&mut self, outbox: &Outbox, log_read_until_ms: u64) {
        if let Some(latest) = outbox.service.latest_reportable_session_expiry()
            && !outbox.filter.revocations_only
        {
            let until = latest.min(ExpiryEventPosition::end_of_millisecond(log_read_until_ms));
            self.due =
                self.partitions.keys().filter(|it| !outbox.is_global(**it)).map(|it| (*it, until)).collect();
        }
        if self.due.is_empty() {
            self.lapsed_principals.clear();
        }
    }

    /// Takes one step of the current round. Returns `false` if there is none.
    pub(super) async fn step(&mut self, outbox: &mut Outbox) -> Result<bool, Failure> {
        let Some(found) = &mut self.found else {
            let Some((partition, until)) = self.due.pop_first() else { return Ok(false) };
            self.found = Some(self.scan(outbox, partition, until).await?);
            return Ok(true);
        };
        let (partition, next) = (found.partition, found.expiries.pop_first());
        let position = next.unwrap_or(found.complete_until);
        self.partitions.entry(partition).and_modify(|it| it.reported_until = it.reported_until.max(position));
        outbox.advanced.insert(partition);
        if next.is_none() {
            self.found = None;
            if self.due.is_empty() {
                self.lapsed_principals.clear();
            }
        } else if let Some(record) = load_record(outbox, position.key).await {
            self.partitions.entry(partition).and_modify(|it| it.scanned_by_ms = fastest_clock_ms(outbox));
            // The session may have been extended, revoked or replaced since the scan.
            if self.check(outbox, partition, position.key, &record, position).is_some() {
                self.report(outbox, partition, position, &record).await;
            }
        } else {
            report_gap(outbox, partition, position.ms);
        }
        Ok(true)
    }

    async fn scan(
        &mut self,
        outbox: &mut Outbox,
        partition: Partition,
        until: ExpiryEventPosition,
    ) -> Result<FoundExpiries, Failure> {
        let Some(state) = self.partitions.get_mut(&partition).filter(|it| it.next_at_ms <= until.ms) else {
            return Ok(FoundExpiries { partition, expiries: BTreeSet::new(), complete_until: until });
        };
        let (service, filter) = (&outbox.service, &outbox.filter);
        let scan = service
            .scan_for_expiries(partition, &filter.namespace, filter.session_key, state.reported_until, until)
            .await?;
        state.next_at_ms = scan.next_expiry_at_ms;
        state.scanned_by_ms = fastest_clock_ms(outbox);
        // This check comes last, because a record can be deleted during the scan.
        let forgotten_until_ms =
            service.coordinator.engine.feeds().expiries_forgotten_until_ms(partition, &filter.namespace);
        if forgotten_until_ms > 0
            && state.reported_until < ExpiryEventPosition::end_of_millisecond(forgotten_until_ms)
        {
            report_gap(outbox, partition, forgotten_until_ms);
        }
        Ok(FoundExpiries {
            partition,
            expiries: scan.expiry_times_and_session_keys,
            complete_until: scan.scan_complete_up_to,
        })
    }

    /// Returns the expiry of the session in `record` if it is no later than `until`, and otherwise schedules it.
    fn check(
        &mut self,
        outbox: &Outbox,
        partition: Partition,
        key: Key,
        record: &Bytes,
        until: ExpiryEventPosition,
    ) -> Option<ExpiryEventPosition> {
        match expiry_status(key, &outbox.open(record).ok()?, BEFORE_ALL_EXPIRIES, until) {
            ExpiryStatus::Now(expiry) => return Some(expiry),
            ExpiryStatus::Later { expires_at_ms } => self.expect_expiry(partition, expires_at_ms),
            ExpiryStatus::Never => {}
        }
        None
    }

    async fn report(
        &self,
        outbox: &mut Outbox,
        partition: Partition,
        expiry: ExpiryEventPosition,
        record: &Bytes,
    ) {
        let Ok(view) = outbox.open(record) else { return };
        let content = KnownContent::find(outbox, expiry.key, Some(record.clone()), &view);
        let principal = self.find_principal(outbox, expiry.key, &content);
        push_expiry(outbox, partition, expiry, &view, &content, principal).await;
    }

    fn find_principal<'p>(&'p self, outbox: &Outbox, key: Key, content: &'p KnownContent) -> Option<&'p str> {
        content.last_user(outbox).or_else(|| self.lapsed_principals.get(&key).map(String::as_str))
    }
}

async fn push_expiry(
    outbox: &mut Outbox,
    partition: Partition,
    expiry: ExpiryEventPosition,
    view: &SessionView<'_>,
    content: &KnownContent,
    principal: Option<&str>,
) {
    // Spring's logout was reported as the ending of this user's session.
    if is_left_by_logout(view) && principal.is_some_and(|user| !user.is_empty()) {
        return;
    }
    // A `FLUSHDB` leaves no tombstones, so its keys come up only at their deadlines.
    let flushed_at_ms =
        outbox.service.coordinator.endings().namespace_ended_at_ms(view.namespace()).await.ok();
    let (at_ms, event) =
        match flushed_at_ms.filter(|at_ms| view.created().wall_ms() < *at_ms && *at_ms < expiry.ms) {
            Some(at_ms) => (at_ms, Event::Revoked(content.to_ended(outbox, REVOKE_REASON_NAMESPACE_LOGOUT))),
            None => (expiry.ms, Event::Expired(content.to_ended(outbox, ""))),
        };
    let event = pb::WatchEvent { at_ms, event: Some(event), ..session_event(expiry.key, view) };
    outbox.push_for(principal.filter(|_| !content.is_erased), partition, EventSource::Expiry, event);
}

fn fastest_clock_ms(outbox: &Outbox) -> u64 {
    let coordinator = &outbox.service.coordinator;
    coordinator.env.clock.wall_ms().saturating_add(coordinator.engine.peer_clock_lead_max_ms())
}

/// Returns a session's record or, if that was deleted, its cached final state.
async fn load_record(outbox: &Outbox, key: Key) -> Option<Bytes> {
    let engine = &outbox.service.coordinator.engine;
    engine.read(key).await.ok().flatten().map(|it| it.state).or_else(|| engine.feeds().last_live_state(&key))
}

fn report_gap(outbox: &mut Outbox, partition: Partition, until_ms: u64) {
    outbox.push_gap(partition, &until_ms.to_be_bytes(), pb::Missed { changes: false, expiries: true });
}
