//! Polls revocation receipts and records which regions they report as applied, for invariant I13.

use std::collections::BTreeSet;

use sojourn_node::session::{Partition, VersionVector};

use super::node::RunningNode;
use super::operations::{ClientSessions, observed_state};
use super::world::World;
use crate::plan::{NodeId, SessionId};
use crate::record::{ObservedState, RunEvent};

/// How often an incomplete receipt is polled.
const RECEIPT_POLL_INTERVAL_US: u64 = 50_000;

/// A revocation whose receipt is being polled, and the regions already reported as having applied it.
struct PendingReceipt {
    session: SessionId,
    partition: Partition,
    vector: VersionVector,
    reported_regions: BTreeSet<String>,
}

impl World {
    /// Polls a node for the receipt of a revocation that it just accepted, until all regions have applied the
    /// revocation.
    pub(super) fn track_receipt(
        &mut self,
        process: (NodeId, u64),
        session: SessionId,
        vector: VersionVector,
    ) {
        let partition = self.sessions.partition(session);
        let reported_regions = BTreeSet::new();
        self.poll_receipt(process, PendingReceipt { session, partition, vector, reported_regions });
    }

    fn poll_receipt(&mut self, process: (NodeId, u64), mut receipt: PendingReceipt) {
        let Some(running) = self.running_node(process) else { return };
        let wanted = running.context.engine.receipt_vector(receipt.partition, receipt.vector.clone());
        let regions = running.coverage(receipt.partition, &wanted);
        let is_lost = receipt.is_revocation_lost(running);
        let is_complete = regions.values().all(|region| region.complete);
        let applied = regions.into_iter().filter(|(_, region)| region.complete && !is_lost);
        for (region, _) in applied.collect::<Vec<_>>() {
            if receipt.reported_regions.insert(region.clone()) {
                self.record_region_applied(process, &receipt, &region);
            }
        }
        if !is_complete {
            self.schedule_on_node(process, RECEIPT_POLL_INTERVAL_US, move |world| {
                world.poll_receipt(process, receipt)
            });
        }
    }

    /// Records that the receipt reports `region` as applied. Probes that region's replicas at the same
    /// instant, to verify the claim.
    fn record_region_applied(&mut self, process: (NodeId, u64), receipt: &PendingReceipt, region: &str) {
        let session = receipt.session;
        let nodes = self.replicas_in_region(process.0, receipt.partition, region);
        let reporter = process.0;
        self.record(RunEvent::ReceiptIssued {
            node: reporter,
            session,
            region: region.to_owned(),
            replicas: nodes.clone(),
        });
        for node in nodes {
            self.probe_session(node, session);
        }
    }
}

impl PendingReceipt {
    /// Returns whether the revocation was lost: the node skipped its entry because no replica had it, and the
    /// session is still live.
    fn is_revocation_lost(&self, running: &RunningNode) -> bool {
        let engine = &running.context.engine;
        let Some(Some(record)) = engine.try_read(ClientSessions::key(self.session)) else { return false };
        let now_ms = running.context.env.clock.wall_ms();
        engine.count_missing(self.partition, &self.vector) == 0
            && matches!(observed_state(&record.state, now_ms), ObservedState::Live(_))
    }
}
