//! Describes plans, faults and events as text.

use crate::compat::convert::Released;
use crate::compat::plan::{Fault, NodeId, Plan, SimClusterConfig};
use crate::compat::record::RunEvent;
use crate::internal::prose as current;
pub use crate::internal::prose::{describe_runs_ended_by_clock_fault, format_count, format_duration_ms};

/// The names of a cluster's regions and nodes.
#[derive(Clone, Debug)]
pub struct ClusterNames(pub(super) current::ClusterNames);

impl ClusterNames {
    /// Names the initial nodes of a cluster.
    pub fn new(shape: &SimClusterConfig) -> Self {
        Self(current::ClusterNames::new(&shape.widen()))
    }

    /// Returns the node with this name.
    pub fn find_node_id(&self, name: &str) -> Option<NodeId> {
        self.0.find_node_id(name)
    }

    /// Returns the index of the region with this name.
    pub fn find_region_index(&self, name: &str) -> Option<u16> {
        self.0.find_region_index(name)
    }

    /// Returns the names of the initial nodes.
    pub fn initial_node_names(&self) -> &[String] {
        self.0.initial_node_names()
    }

    /// Lists the names of `nodes`.
    pub fn join_node_names(&self, nodes: &[NodeId]) -> String {
        self.0.join_node_names(nodes)
    }

    /// Returns a node's name.
    pub fn node_name(&self, node: NodeId) -> String {
        self.0.node_name(node)
    }

    /// Returns a region's name.
    pub fn region_name(&self, region: impl Into<usize>) -> String {
        self.0.region_name(region)
    }

    /// Returns the names of all regions.
    pub fn region_names(&self) -> &[String] {
        self.0.region_names()
    }
}

/// Describes a fault in one clause.
pub fn describe_fault(fault: &Fault, names: &ClusterNames) -> String {
    current::describe_fault(&fault.widen(), &names.0)
}

/// Describes a plan's cluster, workload and faults.
pub fn describe_plan(plan: &Plan) -> Vec<String> {
    current::describe_plan(&plan.widen())
}

/// Formats one line of a timeline.
pub fn format_event_line(at_us: u64, event: &RunEvent, plan: &Plan, names: &ClusterNames) -> String {
    current::format_event_line(at_us, &event.widen(), &plan.widen(), &names.0)
}

/// Replaces the node numbers in `text` with names.
pub fn substitute_node_names(text: &str, names: &ClusterNames) -> String {
    current::substitute_node_names(text, &names.0)
}
