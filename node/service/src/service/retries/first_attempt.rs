//! Lets the first attempt of an overwrite skip its claim, and makes its retries do without one.
//!
//! The first attempt needs a lease, and attributes that nobody has written since the client's read. A node that has
//! missed a retry therefore either has no lease, or has caught up and sees the retry's write.
//!
//! If no replica reports the first attempt to a retry, the record decides, because the node that applied it
//! may have restarted or handed over the partition.
//!
//! The retry then applies the write if the attributes are unchanged. It only touches the session if they have
//! the requested values and its conditions are met, and otherwise fails with `TIMED_OUT`.

use std::time::Duration;

use bytes::Bytes;
use sojourn_model::internal::attempts::{AttributesSinceRead, compare_attributes};
use sojourn_model::session::{Dot, Origin, Session, SessionIdSecretHash};
use sojourn_replication::Consistency;
use sojourn_storage::engine::Engine;

use super::RetryDetector;
use super::keyed_write::KeyedWrite;
use super::keyed_write::MarkedOverwrite;
use super::table::AppliedWrite;
use super::verdict::Verdict;
use crate::coordinator::RequestedSession;

/// This node's claim on a first attempt, which no other node knows. A retry that asks meanwhile must wait.
pub(in crate::service) struct LocalClaim<'a> {
    detector: &'a RetryDetector,
    write: &'a KeyedWrite,
    expires_at: Duration,
}

impl RetryDetector {
    /// Returns a claim if `write` may be applied without asking other nodes. That must not wait for anything.
    pub(in crate::service) fn try_claim_locally<'a>(
        &'a self,
        write: &'a KeyedWrite,
    ) -> Option<LocalClaim<'a>> {
        let overwrite = write.marked_overwrite.as_ref().filter(|it| !it.is_retry)?;
        let engine = &self.coordinator.engine;
        let now = self.now();
        // Nodes of earlier releases take a retry for another request.
        if !engine.is_upgrade_finalized() {
            return None;
        }
        let expires_at = if sojourn_model::injected_bug!(FirstAttemptNeedsNoLease) {
            Duration::MAX
        } else {
            let leases = self.replication.partition_owners_and_leases(now);
            leases.may_read_locally(write.partition, now).then(|| leases.read_lease_expires_at())?
        };
        let claim = {
            let mut table = self.table(write.partition);
            let is_new = !table.knows(write.request_hash) && table.try_add_own_claim(write.request_hash);
            is_new.then(|| LocalClaim { detector: self, write, expires_at })?
        };
        let record = engine.try_read_record_from_cache(write.key)??;
        (self.compare(write, overwrite, &record) == AttributesSinceRead::Unchanged).then_some(claim)
    }

    /// Reconsiders the granted claim of a marked retry, whose first attempt may be in no report.
    pub(super) async fn rule_out_first_attempt(&self, write: &KeyedWrite) -> Verdict {
        let Some(overwrite) = write.marked_overwrite.as_ref().filter(|it| it.is_retry) else {
            return Verdict::Granted;
        };
        let coordinator = &self.coordinator;
        let shown = SessionIdSecretHash::FOR_UNROTATED_ID;
        let target = RequestedSession { key: write.key, partition: write.partition, shown };
        // Without a quorum, this replica is the only one that serves.
        let _ = coordinator
            .merge_state_from_replicas(target, Consistency::LocalQuorum, coordinator.default_deadline())
            .await;
        let Ok(record) = coordinator.engine.read(write.key).await else { return Verdict::InDoubt };
        match record.map(|record| self.compare(write, overwrite, &record.state)) {
            None | Some(AttributesSinceRead::Unchanged) => Verdict::Granted,
            Some(AttributesSinceRead::AsRequested) => Verdict::Applied(AppliedWrite { dot: None }),
            Some(AttributesSinceRead::Changed) => Verdict::InDoubt,
        }
    }

    fn compare(
        &self,
        write: &KeyedWrite,
        overwrite: &MarkedOverwrite,
        record: &Bytes,
    ) -> AttributesSinceRead {
        let Ok(session) = Session::decode(record, &self.coordinator.decode_limits) else {
            return AttributesSinceRead::Changed;
        };
        // Tokens have only the total of the retired origins' writes. The read has seen them all if it has seen as many.
        let retired = self.coordinator.engine.maintenance().retired_origins(write.partition);
        let is_retired = |origin: Origin| origin == Origin::RETIRED || retired.contains(origin);
        let read_of_retired = overwrite.read.dots.iter().filter(|(origin, _)| is_retired(**origin));
        let has_read_retired =
            read_of_retired.fold(0, |sum, (_, seq)| seq.saturating_add(sum)) >= retired.total_log_entries();
        let precedes_read = |dot: Dot| {
            dot.seq <= overwrite.read.get(&dot.origin)
                || dot.origin.is_from_another_cluster()
                || has_read_retired && retired.contains(dot.origin)
        };
        match compare_attributes(&session, &overwrite.update.changes, precedes_read) {
            // Another request may have written the same values, and made the conditions fail.
            AttributesSinceRead::AsRequested if !overwrite.are_conditions_met(&session) => {
                AttributesSinceRead::Changed
            }
            comparison => comparison,
        }
    }
}

impl LocalClaim<'_> {
    /// Runs `attempt`, whose write fails if the lease of this claim has expired by its commit.
    pub(in crate::service) fn run<T>(&self, attempt: impl FnOnce() -> T) -> T {
        Engine::run_under_claim(self.expires_at, attempt)
    }
}

impl Drop for LocalClaim<'_> {
    fn drop(&mut self) {
        self.detector.table(self.write.partition).remove_own_claim(self.write.request_hash);
    }
}
