//! Display names for the nodes and regions of a plan.

use crate::internal::plan::{NodeId, SimClusterConfig};

/// The display names of a cluster's nodes and regions. For example, the second node of region `eu` is `eu-2`.
/// A node that joins during the run is named by its number instead, such as `node 9`.
#[derive(Clone, Debug)]
pub struct ClusterNames {
    node_names: Vec<String>,
    region_names: Vec<String>,
}

impl ClusterNames {
    /// Derives the node and region names from the simulated cluster's topology.
    #[must_use]
    pub fn new(shape: &SimClusterConfig) -> Self {
        let numbered =
            |name: &str, nodes: u16| (1..=nodes).map(|number| format!("{name}-{number}")).collect();
        let nodes = shape
            .regions
            .iter()
            .flat_map(|region| -> Vec<String> { numbered(&region.name, region.initial_node_count) });
        Self {
            node_names: nodes.collect(),
            region_names: shape.regions.iter().map(|region| region.name.clone()).collect(),
        }
    }

    /// Returns a node's name, such as `eu-2`. For a node that joined during the run, returns `node N`.
    #[must_use]
    pub fn node_name(&self, id: NodeId) -> String {
        self.node_names.get(usize::from(id.0)).cloned().unwrap_or_else(|| id.to_string())
    }

    /// Returns the names of the given nodes, separated by commas.
    #[must_use]
    pub fn join_node_names(&self, ids: &[NodeId]) -> String {
        ids.iter().map(|id| self.node_name(*id)).collect::<Vec<_>>().join(", ")
    }

    /// Returns a region's name, or `region N` if the index is out of range.
    #[must_use]
    pub fn region_name(&self, index: impl Into<usize>) -> String {
        let index = index.into();
        self.region_names.get(index).cloned().unwrap_or_else(|| format!("region {index}"))
    }

    /// Returns the ID of the node that is called `name`.
    #[must_use]
    pub fn find_node_id(&self, name: &str) -> Option<NodeId> {
        let index = self.node_names.iter().position(|node| node == name)?;
        u16::try_from(index).ok().map(NodeId)
    }

    /// Returns the index of the region that is called `name`.
    #[must_use]
    pub fn find_region_index(&self, name: &str) -> Option<u16> {
        let index = self.region_names.iter().position(|region| region == name)?;
        u16::try_from(index).ok()
    }

    /// Returns the names of the nodes that the cluster starts with, ordered by node ID.
    #[must_use]
    pub fn initial_node_names(&self) -> &[String] {
        &self.node_names
    }

    /// Returns the names of all regions, ordered by index.
    #[must_use]
    pub fn region_names(&self) -> &[String] {
        &self.region_names
    }
}
