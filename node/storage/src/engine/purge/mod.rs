//! Erases overwritten and removed data from the log, the cache of final states and the database, so that none of it
//! outlives `engine.log_age_ms_max`.
//!
//! Every step can be repeated, and its progress is saved only afterward. A crash therefore never overstates it.
//!
//! An entry's age starts when it arrives, so a write that a network partition has delayed stays for a full
//! period. Downtime counts toward the age, and setting the clock back can add up to one period. A single node
//! cannot verify its clock, so it purges early if it starts with a clock that is ahead.
//!
//! A database purge writes the live data twice. It is skipped if no record has changed since the previous one
//! began.

mod deltas;
mod schedule;
mod worker;

use std::sync::Arc;
use std::sync::atomic::Ordering;

use self::schedule::AgeLimit;
use self::worker::PurgeWorker;
use super::EngineError;
use super::maintenance::Maintenance;
use super::shared::EngineShared;
use crate::store::keys::RECORDS_UNCHANGED_KEY;
use crate::store::{Batch, StoreError, Tree};

impl Maintenance {
    /// Starts purging outdated data at the given age. Call this once, before any write. Blocks on disk I/O.
    ///
    /// # Errors
    /// Fails if the disk fails.
    pub fn start_purging(&self, age_ms_max: u64) -> Result<(), EngineError> {
        let shared = &self.shared;
        let limit = AgeLimit { ms: age_ms_max };
        shared.log_capacity.lock().retention_ms_max = limit.retention_ms();
        let worker = PurgeWorker::load(Arc::clone(shared), limit)?;
        shared.env.spawn.spawn_worker_until("engine purge", &shared.stop_token, worker.run());
        Ok(())
    }

    /// Returns a time in milliseconds since the Unix epoch, or 0 if there is none yet. What this node had
    /// overwritten or removed before it is gone from its log and its database. Set-aside corrupt databases are not purged.
    #[must_use]
    pub fn purged_until_ms(&self) -> u64 {
        let until_ms = self.shared.purged_until_ms.load(Ordering::Relaxed);
        // A future time comes from a clock that has been set back since.
        if until_ms > self.shared.env.clock.wall_ms() { 0 } else { until_ms }
    }
}

impl EngineShared {
    /// Makes the next purge rewrite the database. Blocks on disk I/O.
    pub(super) fn require_database_purge(&self) -> Result<(), StoreError> {
        if self.needs_database_purge()? {
            return Ok(());
        }
        let mut batch = Batch::default();
        batch.remove(Tree::Meta, RECORDS_UNCHANGED_KEY);
        self.store.apply(batch)
    }

    fn needs_database_purge(&self) -> Result<bool, StoreError> {
        match self.store.get(Tree::Meta, &RECORDS_UNCHANGED_KEY) {
            Err(StoreError::Corrupt { .. }) => Ok(true),
            marker => Ok(marker?.is_none()),
        }
    }
}
