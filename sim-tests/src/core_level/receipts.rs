//! Polls revocation receipts and records which regions they report as applied, for invariant I13.

use std::collections::BTreeSet;

use sojourn_node::session::{Partition, VersionVector};

use super::node::Running;
use super::operations::{Sessions, shown};
use super::world::World;
use crate::plan::{NodeId, SessionId};
use crate::record::{Happening, Shown};

/// How often an incomplete receipt is polled.
const LOOK_AGAIN_US: u64 = 50_000;

/// A revocation whose receipt is being polled, and the regions already reported as having applied it.
struct Receipt {
    session: SessionId,
    partition: Partition,
    vector: VersionVector,
    told: BTreeSet<String>,
}

impl World {
    /// Polls a node for the receipt of a revocation that it just accepted, until all regions have applied the
    /// revocation.
    pub(super) fn follow_receipt(&mut self, at: (NodeId, u64), session: SessionId, vector: VersionVector) {
        let (partition, told) = (self.sessions.partition(session), BTreeSet::new());
        self.look_at_receipt(at, Receipt { session, partition, vector, told });
    }

    fn look_at_receipt(&mut self, at: (NodeId, u64), mut receipt: Receipt) {
        let Some(run) = self.running(at) else { return };
        let wanted = run.shared.engine.receipt_vector(receipt.partition, receipt.vector.clone());
        let regions = run.coverage(receipt.partition, &wanted);
        let is_lost = receipt.is_lost(run);
        let is_over = regions.values().all(|region| region.complete);
        let applied = regions.into_iter().filter(|(_, region)| region.complete && !is_lost);
        for (region, _) in applied.collect::<Vec<_>>() {
            if receipt.told.insert(region.clone()) {
                self.tell_applied(at, &receipt, &region);
            }
        }
        if !is_over {
            self.after_us_at(at, LOOK_AGAIN_US, move |world| world.look_at_receipt(at, receipt));
        }
    }

    /// Records that the receipt reports `region` as applied. Probes that region's replicas at the same
    /// instant, to verify the claim.
    fn tell_applied(&mut self, at: (NodeId, u64), receipt: &Receipt, region: &str) {
        let session = receipt.session;
        let nodes = self.replicas(at.0, receipt.partition, region);
        let by = at.0;
        self.record(Happening::Applied {
            node: by,
            session,
            region: region.to_owned(),
            replicas: nodes.clone(),
        });
        for node in nodes {
            self.probe(node, session);
        }
    }
}

impl Receipt {
    /// Returns whether the revocation was lost: the node skipped its entry because no replica had it, and the
    /// session is still live.
    fn is_lost(&self, run: &Running) -> bool {
        let engine = &run.shared.engine;
        let Some(Some(record)) = engine.try_read(Sessions::key(self.session)) else { return false };
        let now_ms = run.shared.env.clock.wall_ms();
        engine.lacking(self.partition, &self.vector) == 0
            && matches!(shown(&record.state, now_ms), Shown::Live(_))
    }
}
