//! Determines which writes a read or probe must reflect.

use std::collections::BTreeSet;

use super::{Call, CallId, Custody, Oracle};
use crate::plan::{Consistency, NodeId, SessionId};

impl Oracle {
    /// Returns the writes to a session that `node` itself applied before `from_us`, and must still have at
    /// `until_us`.
    pub(crate) fn made_at(
        &self,
        session: SessionId,
        node: NodeId,
        from_us: u64,
        until_us: u64,
    ) -> BTreeSet<CallId> {
        let is_kept = |call: &&Call| {
            call.made().is_some_and(|(made_at, made_us)| {
                made_at == node
                    && made_us < from_us
                    && self.nodes().keeps(node, call.custody(), (call.invoked_us, made_us), until_us)
            })
        };
        self.effects(session).filter(is_kept).map(|call| call.id).collect()
    }

    /// Returns the acknowledged writes to a session that every replica must have at the end of the run.
    pub(crate) fn survivors(&self, session: SessionId) -> BTreeSet<CallId> {
        self.effects(session).filter(|call| self.must_survive(call)).map(|call| call.id).collect()
    }

    /// Returns whether a write was acknowledged and must have survived all faults so far.
    ///
    /// A `Synced` write is on the coordinator's disk when it is acknowledged, and a `Buffered` write is there
    /// after the sync interval. A quorum write has also reached a quorum of replicas, either in their logs or
    /// as part of a record that is checkpointed later.
    pub(crate) fn must_survive(&self, call: &Call) -> bool {
        let Some((coordinator, _)) = call.acknowledged() else { return false };
        if self.keeps_for_good(call, coordinator, call.custody()) || self.is_handed_over(call, coordinator) {
            return true;
        }
        let regions = 0..self.plan().shape.regions.len();
        let mut regions = regions.filter(|region| match call.planned.consistency {
            Consistency::LocalOne => false,
            Consistency::LocalQuorum => self.nodes().region(coordinator) == Some(*region),
            Consistency::EachQuorum | Consistency::All => true,
        });
        // The oracle does not know which replicas confirmed the write. It must survive if fewer nodes may
        // have lost it than must have had it.
        regions.any(|region| {
            let losers = self
                .nodes()
                .of_region(region)
                .filter(|node| !self.keeps_for_good(call, *node, Custody::Taken));
            losers.count() < self.holders_min(region, call.planned.consistency)
        })
    }

    /// Returns whether the coordinator handed a write over while draining, and some replica must have kept
    /// the write since.
    ///
    /// A node reports a completed handover only once every replica in every region has all of its data.
    fn is_handed_over(&self, call: &Call, coordinator: NodeId) -> bool {
        let Some(made_us) = call.answered_us else { return false };
        let nodes = self.nodes();
        let mut handed_over_us = nodes.handed_over_us(coordinator).iter().copied();
        handed_over_us.any(|at_us| {
            // The handover is itself recorded as a data loss at `at_us`, so check up to just before that
            // time.
            let had = made_us < at_us
                && nodes.keeps(coordinator, call.custody(), (call.invoked_us, made_us), at_us - 1);
            let keeps = |node| nodes.keeps(node, Custody::Taken, (at_us, at_us), self.now_us);
            let is_kept_in = |region: usize| {
                let others = || nodes.of_region(region).filter(|node| *node != coordinator);
                let losers = others().filter(|node| !(keeps(*node) && nodes.runs(*node))).count();
                losers < self.replicas(region).min(others().count())
            };
            had && (0..self.plan().shape.regions.len()).any(is_kept_in)
        })
    }

    /// Returns whether `node` is running, and cannot have lost the write if it ever had it.
    fn keeps_for_good(&self, call: &Call, node: NodeId, custody: Custody) -> bool {
        let Some(made_us) = call.answered_us else { return false };
        let kept = self.nodes().keeps(node, custody, (call.invoked_us, made_us), self.now_us);
        kept && self.nodes().runs(node)
    }

    /// Returns the minimum number of a region's replicas that have a write once it is acknowledged at
    /// `level`.
    fn holders_min(&self, region: usize, level: Consistency) -> usize {
        let replicas = self.replicas(region);
        match level {
            Consistency::LocalOne => 1,
            Consistency::LocalQuorum | Consistency::EachQuorum => replicas / 2 + 1,
            Consistency::All => replicas,
        }
    }

    fn replicas(&self, region: usize) -> usize {
        let shape = &self.plan().shape;
        let nodes = shape.regions.get(region).map_or(0, |region| region.nodes);
        usize::from(nodes).min(shape.replicas_per_region as usize)
    }

    /// Returns the writes that a quorum read on `node` must see.
    ///
    /// These are the writes that were acknowledged before the read by a quorum that overlaps the read's
    /// quorum. A write is excluded if any node in the overlapping region may have lost it since.
    pub(crate) fn seen_by_quorum(&self, read: &Call, node: NodeId) -> BTreeSet<CallId> {
        let mut seen = BTreeSet::new();
        let Some(region) = self.nodes().region(node) else { return seen };
        if read.planned.consistency == Consistency::LocalOne {
            return seen;
        }
        for call in self.effects(read.planned.session) {
            let Some((coordinator, acknowledged_us)) = call.acknowledged() else { continue };
            let meets = match (call.planned.consistency, read.planned.consistency) {
                (Consistency::LocalOne, _) | (_, Consistency::LocalOne) => None,
                (Consistency::LocalQuorum, Consistency::LocalQuorum) => {
                    self.nodes().region(coordinator).filter(|of| *of == region)
                }
                // A read of all replicas overlaps the write's quorum, whichever region that quorum is in.
                (Consistency::LocalQuorum, _) => self.nodes().region(coordinator),
                _ => Some(region),
            };
            let Some(region) = meets.filter(|_| acknowledged_us < read.invoked_us) else { continue };
            let until_us = read.answered_us.unwrap_or(self.now_us);
            let span_us = (call.invoked_us, acknowledged_us);
            if self
                .nodes()
                .of_region(region)
                .all(|node| self.nodes().keeps(node, Custody::Taken, span_us, until_us))
            {
                seen.insert(call.id);
            }
        }
        seen
    }
}
