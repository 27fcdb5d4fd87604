//! Scans for expired sessions. Expiries are not in the log, so the change feed must find them by time.

use std::collections::BTreeSet;

use bytes::Bytes;
use sojourn_model::feed::{Due, Frontier, due};
use sojourn_model::session::{Key, Partition, SessionView};
use sojourn_storage::engine::EngineError;

use crate::handler::Handler;

/// The number of records that are read from the engine in one batch.
const SCAN_ITEMS: usize = 256;

/// The maximum number of expiries that one scan returns. The rest are left for the next scan.
const DUE_MAX: usize = 16_384;

/// The result of scanning one partition for expired sessions.
pub(super) struct Found {
    /// The sessions that have expired since the previous scan, ordered by expiry time.
    pub(super) due: BTreeSet<Frontier>,
    /// The point up to which the scan has found all expiries.
    pub(super) until: Frontier,
    /// The earliest time at which another scan can find an expiry, in milliseconds since the Unix epoch.
    pub(super) next_ms: u64,
}

impl Found {
    fn new(until: Frontier) -> Self {
        Self { due: BTreeSet::new(), until, next_ms: u64::MAX }
    }

    fn add(&mut self, found: Due) {
        match found {
            Due::Now(end) => self.due.insert(end),
            Due::Later { expires_at_ms } => {
                self.next_ms = self.next_ms.min(expires_at_ms);
                return;
            }
            Due::Never => return,
        };
        // Keep only the earliest expiries. Moving the frontier back and resetting the next expiry time makes
        // the next scan find the rest.
        if self.due.len() > DUE_MAX {
            self.due.pop_last();
            self.until = self.due.last().copied().unwrap_or(self.until);
            self.next_ms = 0;
        }
    }
}

impl Handler {
    /// Returns the point up to which sessions have expired on every node's clock, allowing for the maximum
    /// clock skew. Returns `None` while this node's clock cannot be trusted.
    pub(super) fn expired_until(&self) -> Option<Frontier> {
        let now_ms = self.coordinator.engine.trusted_wall_ms().ok()?;
        Some(Frontier::end_of(now_ms.saturating_sub(self.coordinator.engine.config().clock_offset_max_ms)))
    }

    /// Scans `partition` for the sessions in `namespace` that expired after `reported_until` and no later
    /// than `until`. If `key` is set, only that session is checked.
    pub(super) async fn look_for_expired(
        &self,
        partition: Partition,
        namespace: &str,
        key: Option<Key>,
        told: Frontier,
        until: Frontier,
    ) -> Result<Found, EngineError> {
        let mut found = Found::new(until);
        let mut judge = |key: Key, state: &Bytes| {
            let view = SessionView::open(state, &self.coordinator.decode_limits).ok();
            if let Some(view) = view.filter(|view| view.namespace() == namespace) {
                found.add(due(key, &view, told, until));
            }
        };
        match key {
            Some(key) => {
                if let Some(record) = self.coordinator.engine.read(key).await? {
                    judge(key, &record.state);
                }
            }
            None => self.each_record(partition, &mut judge).await?,
        }
        // Check the removed sessions last. A record that is removed during the scan then appears in at least
        // one of the two sources.
        for (removed, _) in self.coordinator.engine.removed(partition) {
            let state = self
                .coordinator
                .engine
                .final_state(&removed)
                .filter(|_| key.is_none_or(|key| key == removed));
            if let Some(state) = state {
                judge(removed, &state);
            }
        }
        Ok(found)
    }

    async fn each_record(
        &self,
        partition: Partition,
        judge: &mut (impl FnMut(Key, &Bytes) + Send),
    ) -> Result<(), EngineError> {
        let mut after = None;
        loop {
            let page = self.coordinator.engine.scan(partition, after, SCAN_ITEMS).await?;
            page.iter().for_each(|(key, state)| judge(*key, state));
            match page.last().filter(|_| page.len() == SCAN_ITEMS) {
                Some((last, _)) => after = Some(*last),
                None => return Ok(()),
            }
        }
    }
}
