//! Determines which writes a node must have when it reports a session's state.

use std::collections::BTreeSet;

use super::{Oracle, RequestId, TrackedRequest, WritePersistence};
use crate::internal::plan::{Consistency, NodeId, SessionId};

impl Oracle {
    /// Returns the writes to a session that `node` itself applied before `from_us`, and must still have at
    /// `until_us`.
    pub(crate) fn local_writes_node_must_retain(
        &self,
        session: SessionId,
        node: NodeId,
        from_us: u64,
        until_us: u64,
    ) -> BTreeSet<RequestId> {
        let is_retained = |request: &&TrackedRequest| self.has_applied(node, request, (from_us, until_us));
        self.possibly_applied_writes(session).filter(is_retained).map(|request| request.id).collect()
    }

    /// Returns the acknowledged writes to a session that every replica must have at the end of the run.
    pub(crate) fn durable_writes(&self, session: SessionId) -> BTreeSet<RequestId> {
        self.possibly_applied_writes(session)
            .filter(|request| self.is_write_guaranteed_durable(request))
            .map(|request| request.id)
            .collect()
    }

    /// Returns whether a write was acknowledged and must have survived all faults so far.
    ///
    /// A `Synced` write is on the accepting node's disk when it is acknowledged, and a `Buffered` write is
    /// there after the sync interval. A quorum write has also reached a quorum of replicas, although they may
    /// not have synced it yet.
    pub(crate) fn is_write_guaranteed_durable(&self, request: &TrackedRequest) -> bool {
        let Some((coordinator, _)) = request.acknowledging_node_and_time() else { return false };
        if self.is_write_retained_by_node(request, coordinator, request.persistence())
            || self.is_write_preserved_by_handover(request, coordinator)
        {
            return true;
        }
        let regions = 0..self.plan().shape.regions.len();
        let mut regions = regions.filter(|region| match request.planned_operation.consistency {
            Consistency::LocalOne => false,
            Consistency::LocalQuorum => self.cluster_history().region_of_node(coordinator) == Some(*region),
            Consistency::EachQuorum | Consistency::All => true,
        });
        // The oracle does not know which replicas confirmed the write. It must survive if fewer nodes may
        // have lost it than must have had it.
        regions.any(|region| {
            let nodes_with_loss = self.cluster_history().nodes_possibly_in_region(region).filter(|node| {
                !self.is_write_retained_by_node(request, *node, WritePersistence::AwaitingCheckpoint)
            });
            nodes_with_loss.count()
                < self.required_confirmation_count(region, request.planned_operation.consistency)
        })
    }

    /// Returns whether a write must survive because `coordinator`, the node that accepted it, was drained
    /// afterward.
    ///
    /// A drain copies the node's data to the replicas in every region. The write must therefore survive if
    /// both of these are true:
    /// - The node still had the write when the drain completed.
    /// - At least one other replica has had no fault since then that could erase the write.
    fn is_write_preserved_by_handover(&self, request: &TrackedRequest, coordinator: NodeId) -> bool {
        let Some(applied_us) = request.completed_at_us else { return false };
        let nodes = self.cluster_history();
        let mut handover_times_us = nodes.handover_completion_times_us(coordinator).iter().copied();
        handover_times_us.any(|at_us| {
            // The handover is itself recorded as a data loss at `at_us`, so check up to just before that
            // time.
            let had_write = applied_us < at_us
                && nodes.must_retain_write(
                    coordinator,
                    request.persistence(),
                    (request.sent_at_us, applied_us),
                    at_us - 1,
                );
            let retains = |node| {
                nodes.must_retain_write(
                    node,
                    WritePersistence::AwaitingCheckpoint,
                    (at_us, at_us),
                    self.now_us,
                )
            };
            let survives_in = |region: usize| {
                let others = || nodes.nodes_possibly_in_region(region).filter(|node| *node != coordinator);
                let lost_count = others().filter(|node| !(retains(*node) && nodes.is_running(*node))).count();
                lost_count < self.replica_count_in_region(region).min(others().count())
            };
            had_write && (0..self.plan().shape.regions.len()).any(survives_in)
        })
    }

    /// Returns whether `node` is running and has had no fault that could have erased the write. Does not
    /// check whether the node received the write.
    fn is_write_retained_by_node(
        &self,
        request: &TrackedRequest,
        node: NodeId,
        persistence: WritePersistence,
    ) -> bool {
        let Some(applied_us) = request.completed_at_us else { return false };
        let is_retained = self.cluster_history().must_retain_write(
            node,
            persistence,
            (request.sent_at_us, applied_us),
            self.now_us,
        );
        is_retained && self.cluster_history().is_running(node)
    }

    /// Returns how many replicas in `region` must confirm a write before it is acknowledged at the
    /// consistency level `level`.
    fn required_confirmation_count(&self, region: usize, level: Consistency) -> usize {
        let replicas = self.replica_count_in_region(region);
        match level {
            Consistency::LocalOne => 1,
            Consistency::LocalQuorum | Consistency::EachQuorum => replicas / 2 + 1,
            Consistency::All => replicas,
        }
    }

    fn replica_count_in_region(&self, region: usize) -> usize {
        let shape = &self.plan().shape;
        let nodes = shape.regions.get(region).map_or(0, |region| region.initial_node_count);
        usize::from(nodes).min(shape.replicas_per_region as usize)
    }

    /// Returns the writes that a quorum read on `node` must see.
    ///
    /// A write must be seen if it was acknowledged before the read started, and the two quorums share a
    /// replica. It is exempt if any node in that replica's region may have lost it since.
    pub(crate) fn writes_visible_to_quorum(
        &self,
        read: &TrackedRequest,
        node: NodeId,
    ) -> BTreeSet<RequestId> {
        let mut seen = BTreeSet::new();
        let Some(region) = self.cluster_history().region_of_node(node) else { return seen };
        if read.planned_operation.consistency == Consistency::LocalOne {
            return seen;
        }
        for request in self.possibly_applied_writes(read.planned_operation.session) {
            let Some((coordinator, acknowledged_us)) = request.acknowledging_node_and_time() else {
                continue;
            };
            let overlap_region =
                match (request.planned_operation.consistency, read.planned_operation.consistency) {
                    (Consistency::LocalOne, _) | (_, Consistency::LocalOne) => None,
                    (Consistency::LocalQuorum, Consistency::LocalQuorum) => self
                        .cluster_history()
                        .region_of_node(coordinator)
                        .filter(|write_region| *write_region == region),
                    // A read of all replicas overlaps the write's quorum, whichever region that quorum is in.
                    (Consistency::LocalQuorum, _) => self.cluster_history().region_of_node(coordinator),
                    _ => Some(region),
                };
            let Some(region) = overlap_region.filter(|_| acknowledged_us < read.sent_at_us) else { continue };
            let until_us = read.completed_at_us.unwrap_or(self.now_us);
            let span_us = (request.sent_at_us, acknowledged_us);
            if self.cluster_history().nodes_possibly_in_region(region).all(|node| {
                self.cluster_history().must_retain_write(
                    node,
                    WritePersistence::AwaitingCheckpoint,
                    span_us,
                    until_us,
                )
            }) {
                seen.insert(request.id);
            }
        }
        seen
    }
}
