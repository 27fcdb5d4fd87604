//! Scans for expired sessions. Expiries are not in the log, so the change feed must find them by time.

use std::collections::BTreeSet;

use bytes::Bytes;
use sojourn_model::feed::{ExpiryEventPosition, ExpiryStatus, expiry_status};
use sojourn_model::session::{Key, Partition, SessionView};
use sojourn_storage::engine::EngineError;

use crate::service::SessionRequestService;

/// The number of records that a scan for expired sessions reads from the storage engine in one batch.
const RECORDS_PER_SCAN_BATCH: usize = 256;

/// The maximum number of expired sessions that one scan returns. The rest are left for the next scan.
const EXPIRIES_PER_SCAN_MAX: usize = 16_384;

/// A scan reads only those sessions from disk that expire within this time. Another scan must then follow.
const LOOKAHEAD_MS: u64 = 60_000;

/// The result of scanning one partition for expired sessions.
pub(super) struct ExpiryScanResult {
    /// The expiry time and key of each session that has expired since the previous scan, ordered by time.
    pub(super) expiry_times_and_session_keys: BTreeSet<ExpiryEventPosition>,
    /// The position up to which the scan is complete: it has found every session that expired at or before
    /// this position. Positions are ordered by expiry time, and then by session key.
    pub(super) scan_complete_up_to: ExpiryEventPosition,
    /// The earliest time at which a later scan could find another expired session, in milliseconds since the
    /// Unix epoch.
    pub(super) next_expiry_at_ms: u64,
}

impl ExpiryScanResult {
    fn new(scan_complete_up_to: ExpiryEventPosition) -> Self {
        Self {
            expiry_times_and_session_keys: BTreeSet::new(),
            scan_complete_up_to,
            next_expiry_at_ms: scan_complete_up_to.ms.saturating_add(LOOKAHEAD_MS),
        }
    }

    fn record_expiry_status(&mut self, expiry_state: ExpiryStatus) {
        match expiry_state {
            ExpiryStatus::Now(expiry) => self.expiry_times_and_session_keys.insert(expiry),
            ExpiryStatus::Later { expires_at_ms } => {
                self.next_expiry_at_ms = self.next_expiry_at_ms.min(expires_at_ms);
                return;
            }
            ExpiryStatus::Never => return,
        };
        // Keep only the earliest expiries. Moving the frontier back and resetting the next expiry time makes
        // the next scan find the rest.
        if self.expiry_times_and_session_keys.len() > EXPIRIES_PER_SCAN_MAX {
            self.expiry_times_and_session_keys.pop_last();
            self.scan_complete_up_to =
                self.expiry_times_and_session_keys.last().copied().unwrap_or(self.scan_complete_up_to);
            self.next_expiry_at_ms = 0;
        }
    }
}

impl SessionRequestService {
    /// Returns the time up to which the change feed may report sessions as expired. It is the current time
    /// minus the maximum clock skew, so it has passed on every node's clock. Returns `None` while this node's
    /// clock cannot be trusted.
    pub(super) fn latest_reportable_session_expiry(&self) -> Option<ExpiryEventPosition> {
        let now_ms = self.coordinator.engine.trusted_wall_ms().ok()?;
        Some(ExpiryEventPosition::end_of_millisecond(
            now_ms.saturating_sub(self.coordinator.engine.peer_clock_lag_max_ms()),
        ))
    }

    /// Scans `partition` for the sessions in `namespace` that expired after `reported_until` and no later
    /// than `until`. If `key` is set, only that session is checked.
    pub(super) async fn scan_for_expiries(
        &self,
        partition: Partition,
        namespace: &str,
        key: Option<Key>,
        reported_until: ExpiryEventPosition,
        until: ExpiryEventPosition,
    ) -> Result<ExpiryScanResult, EngineError> {
        let mut scan = ExpiryScanResult::new(until);
        let horizon_ms = scan.next_expiry_at_ms;
        let mut check_record = |key: Key, state: &Bytes| {
            let view = SessionView::open(state, &self.coordinator.decode_limits).ok();
            if let Some(view) = view.filter(|view| view.namespace() == namespace && !key.is_list_shard()) {
                scan.record_expiry_status(expiry_status(key, &view, reported_until, until));
            }
        };
        match key {
            Some(key) => {
                if let Some(record) = self.coordinator.engine.read(key).await? {
                    check_record(key, &record.state);
                }
            }
            None => {
                self.for_each_record_not_yet_reported(
                    partition,
                    reported_until,
                    horizon_ms,
                    &mut check_record,
                )
                .await?
            }
        }
        // Check the removed sessions last. A record that is removed during the scan then appears in at least
        // one of the two sources.
        for (removed, _) in self.coordinator.engine.feeds().recently_expired_sessions(partition) {
            let state = self
                .coordinator
                .engine
                .feeds()
                .last_live_state(&removed)
                .filter(|_| key.is_none_or(|key| key == removed));
            if let Some(state) = state {
                check_record(removed, &state);
            }
        }
        Ok(scan)
    }

    /// Visits every record whose expiry may come between `reported_until` and `horizon_ms`, and possibly others.
    async fn for_each_record_not_yet_reported(
        &self,
        partition: Partition,
        reported_until: ExpiryEventPosition,
        horizon_ms: u64,
        visit: &mut (impl FnMut(Key, &Bytes) + Send),
    ) -> Result<(), EngineError> {
        let engine = &self.coordinator.engine;
        // The position's own millisecond may be reported only in part.
        let expired_by_ms = reported_until.ms.saturating_sub(1);
        let mut after = None;
        loop {
            let page = engine
                .scan_expiring(partition, (expired_by_ms, horizon_ms), after, RECORDS_PER_SCAN_BATCH)
                .await?;
            page.iter().for_each(|(key, state)| visit(*key, state));
            match page.last().filter(|_| page.len() == RECORDS_PER_SCAN_BATCH) {
                Some((last, _)) => after = Some(*last),
                None => return Ok(()),
            }
        }
    }
}
