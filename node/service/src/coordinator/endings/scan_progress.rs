//! Reports to the engine when the markers of Redis logouts are no longer needed.
//!
//! A marker ends the keys to which its session was concurrently renamed. A scan that begins while all replicas have
//! each other's writes gives those keys their own tombstones. Each node scans only some partitions, so all must report.

use std::collections::BTreeSet;

use sojourn_base::status::Failure;
use sojourn_membership::NodeState;
use sojourn_model::internal::scan_progress::{changes_to_report_scan, scanned_by_all_since_ms};
use sojourn_model::session::{ReplicaId, Session, SessionLimits};

use super::Endings;
use crate::service::INTERNAL_NAMESPACE;

/// The proof that all replicas have each other's writes is up to an hour old. The second hour covers clock skew.
const PROOF_AGE_MS_MAX: u64 = 2 * 3_600_000;

impl Endings<'_> {
    pub(super) async fn report_complete_scan(self, started_ms: u64) -> Result<(), Failure> {
        // A crash must not lose a tombstone that the report vouches for.
        self.engine.wait_until_log_synced().await?;
        let key = self.coordinator.principals_and_policies.scan_progress_key;
        let record = self.coordinator.load_global_record(key).await?;
        let changes = changes_to_report_scan(
            record.as_ref(),
            self.coordinator.router.local_replica(),
            started_ms,
            &self.scanning_nodes(),
        );
        let limits = SessionLimits::for_policies_and_principals().without_size_limits();
        self.coordinator
            .upsert_permanent_record(
                INTERNAL_NAMESPACE,
                key,
                changes,
                limits,
                self.coordinator.default_deadline(),
            )
            .await
    }

    pub(super) fn apply_scan_progress(self, record: &Session) {
        let since_ms =
            scanned_by_all_since_ms(record, &self.scanning_nodes()).min(self.coordinator.env.clock.wall_ms());
        self.engine.maintenance().mark_renamed_keys_ended_until(since_ms.saturating_sub(PROOF_AGE_MS_MAX));
    }

    fn scanning_nodes(self) -> BTreeSet<ReplicaId> {
        let membership = self.coordinator.router.membership();
        let nodes = membership.nodes.values();
        let scanning =
            nodes.filter(|node| node.state == NodeState::Active || membership.serves_traffic(node.replica));
        scanning.map(|node| node.replica).collect()
    }
}
