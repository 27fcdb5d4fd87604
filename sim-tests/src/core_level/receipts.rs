//! Polls revocation receipts, which list the regions that have applied a revocation. Invariant I13 checks
//! that no receipt lists a region too early.

use std::collections::BTreeSet;

use sojourn_node::session::{Partition, VersionVector};

use super::SimulatedWorld;
use super::node::RunningNode;
use super::operations::{ClientSessionTracker, to_observed_state};
use crate::internal::plan::{NodeId, SessionId};
use crate::internal::record::{ObservedSessionState, RunEvent};

/// How often the simulator asks a node which regions have applied a revocation, until all regions have.
const REVOCATION_POLL_INTERVAL_US: u64 = 50_000;

/// A session revocation that some regions have not applied yet. The simulator polls the node that accepted it
/// for each region's progress.
struct PropagatingRevocation {
    session: SessionId,
    partition: Partition,
    revocation_version_vector: VersionVector,
    regions_reported_as_applied: BTreeSet<String>,
}

impl SimulatedWorld {
    /// Starts polling the node that accepted a revocation, to learn which regions have applied it. Polling
    /// continues until all regions have.
    pub(super) fn start_polling_revocation_progress(
        &mut self,
        process: (NodeId, u64),
        session: SessionId,
        revocation_version_vector: VersionVector,
    ) {
        let partition = self.client_sessions.partition_of_session(session);
        let regions_reported_as_applied = BTreeSet::new();
        self.poll_revocation_progress(
            process,
            PropagatingRevocation {
                session,
                partition,
                revocation_version_vector,
                regions_reported_as_applied,
            },
        );
    }

    fn poll_revocation_progress(&mut self, process: (NodeId, u64), mut receipt: PropagatingRevocation) {
        let Some(running) = self.running_node(process) else { return };
        let wanted = running
            .context
            .engine
            .maintenance()
            .make_logout_vector_comparable(receipt.partition, receipt.revocation_version_vector.clone());
        let regions = running.replication_status_by_region(receipt.partition, &wanted);
        let is_lost = receipt.is_revocation_lost(running);
        let is_complete = regions.values().all(|region| region.complete);
        let applied = regions.into_iter().filter(|(_, region)| region.complete && !is_lost);
        for (region, _) in applied.collect::<Vec<_>>() {
            if receipt.regions_reported_as_applied.insert(region.clone()) {
                self.record_revocation_applied_in_region(process, &receipt, &region);
            }
        }
        if !is_complete {
            self.schedule_on_node(process, REVOCATION_POLL_INTERVAL_US, move |world| {
                world.poll_revocation_progress(process, receipt)
            });
        }
    }

    /// Records a node's claim that `region` has applied a revocation. Also reads the session on that region's
    /// replicas at the same instant, so that the claim can be verified.
    fn record_revocation_applied_in_region(
        &mut self,
        process: (NodeId, u64),
        receipt: &PropagatingRevocation,
        region: &str,
    ) {
        let session = receipt.session;
        let nodes = self.replicas_in_region(process.0, receipt.partition, region);
        let reporter = process.0;
        self.record_event(RunEvent::RevocationConfirmedInRegion {
            node: reporter,
            session,
            region: region.to_owned(),
            replicas: nodes.clone(),
        });
        for node in nodes {
            self.record_session_state_on_node(node, session);
        }
    }
}

impl PropagatingRevocation {
    /// Returns whether the revocation was lost before it could be replicated. This is the case if the node
    /// has no missing writes left to fetch, but the session is still live. A node gives up on a write that no
    /// replica has.
    fn is_revocation_lost(&self, running: &RunningNode) -> bool {
        let engine = &running.context.engine;
        let Some(Some(record)) = engine.read_if_in_memory(ClientSessionTracker::session_key(self.session))
        else {
            return false;
        };
        let now_ms = running.context.env.clock.wall_ms();
        engine.count_missing_entries(self.partition, &self.revocation_version_vector) == 0
            && matches!(to_observed_state(&record.state, now_ms), ObservedSessionState::Live(_))
    }
}
