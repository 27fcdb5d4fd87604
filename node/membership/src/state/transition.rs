//! Tracks rebalancing, which is the transition from the serving layout to the newest layout.
//!
//! Reads stay on the old replicas until every node that the newest layout needs has reported that it has
//! synced. Another change during rebalancing creates a newer layout version, and all nodes must report again.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use sojourn_model::placement::{Layout, LayoutNode};
use sojourn_model::session::ReplicaId;

use super::ClusterState;
use crate::{ChangeOutcome, ChangeRejection, NodeState};

/// The previous assignment of partitions to nodes (layout), which keeps serving requests during rebalancing,
/// until the nodes have copied the data for the new assignment.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PreRebalanceLayout {
    /// The version number of the partition assignment that is still serving requests.
    pub version: u64,
    /// The nodes from which this partition assignment was computed. The list includes nodes that have been
    /// removed since then, although they no longer serve requests.
    pub nodes: Vec<LayoutNode>,
    /// The nodes that have finished copying the partitions that the rebalancing assigns to them.
    pub synced: BTreeSet<ReplicaId>,
}

impl ClusterState {
    pub(super) fn compute_layout(&self, version: u64, nodes: &[LayoutNode]) -> Layout {
        Layout::compute(version, self.partition_count, self.replicas_per_region, nodes)
    }

    pub(super) fn is_removed_or_unknown(&self, replica: ReplicaId) -> bool {
        self.nodes.get(&replica).is_none_or(|node| node.state == NodeState::Removed)
    }

    /// Returns the nodes that were removed from the cluster, but still appear in the old partition
    /// assignment, which serves requests until the rebalancing finishes. The set is empty if no rebalancing
    /// is in progress.
    pub(super) fn removed_nodes_in_old_layout(&self) -> BTreeSet<ReplicaId> {
        let nodes = self.serving.iter().flat_map(|serving| &serving.nodes).map(|node| node.replica);
        nodes.filter(|replica| self.is_removed_or_unknown(*replica)).collect()
    }

    /// Starts rebalancing the partitions after a membership change, or restarts a rebalancing that is in
    /// progress. Call this when the set of active nodes changes, or when a node that still serves partitions
    /// is removed. `before` lists the previously active nodes.
    pub(super) fn begin_rebalancing(&mut self, before: Vec<LayoutNode>) {
        // If rebalancing is already in progress, the same old layout keeps serving, but the sync reports are
        // discarded.
        let (version, nodes) = match self.serving.take() {
            Some(serving) => (serving.version, serving.nodes),
            None => (self.layout_version, before),
        };
        let mut serving = PreRebalanceLayout { version, nodes, synced: BTreeSet::new() };
        // Give the serving layout a new version too. Clients accept only newer layouts, and they must learn
        // that a node was removed.
        if serving.nodes.iter().any(|node| self.is_removed_or_unknown(node.replica)) {
            self.layout_version += 1;
            serving.version = self.layout_version;
        }
        self.layout_version += 1;
        self.serving = Some(serving);
    }

    /// Ends the rebalancing and switches to the new partition assignment, if every node has finished copying
    /// the data of its new partitions.
    pub(super) fn finish_rebalancing_if_synced(&mut self) {
        if self.serving.is_some() && self.layout().next.is_some_and(|next| next.unsynced.is_empty()) {
            self.serving = None;
        }
    }

    pub(super) fn record_partition_sync_complete(
        &mut self,
        replica: ReplicaId,
        layout_version: u64,
    ) -> Result<ChangeOutcome, ChangeRejection> {
        self.member_mut(replica)?;
        // Ignore a report for an older layout, because it does not prove that the node has synced the newest
        // one.
        if let Some(serving) = self.serving.as_mut().filter(|_| layout_version == self.layout_version) {
            serving.synced.insert(replica);
        }
        Ok(ChangeOutcome::Done)
    }
}
