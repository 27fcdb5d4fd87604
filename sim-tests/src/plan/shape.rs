//! The cluster that a run starts with.

use std::fmt;

use serde::{Deserialize, Serialize};

/// A node's index in the plan. The initial nodes come first, region by region, followed by the nodes that
/// faults add.
///
/// This is not the replica ID, which the cluster assigns.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct NodeId(pub u16);

/// A session's index in the plan. Nodes never see this number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct SessionId(pub u32);

impl fmt::Display for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "node {}", self.0)
    }
}

impl fmt::Display for SessionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "session {}", self.0)
    }
}

/// The name and initial size of a region.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RegionShape {
    /// The region's name, such as `eu`.
    pub name: String,
    /// The number of nodes that the region starts with.
    pub nodes: u16,
}

/// A range of latencies in microseconds. Each latency, such as a message's one-way delay, is sampled
/// uniformly from it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct LatencyRange {
    /// The minimum latency, in microseconds.
    pub us_min: u64,
    /// The maximum latency, in microseconds.
    pub us_max: u64,
}

/// The initial topology and settings of a simulated cluster. Settings that are not listed here keep the
/// product's defaults.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ClusterShape {
    /// The cluster's regions. A region is identified by its index in this list.
    pub regions: Vec<RegionShape>,
    /// The number of replicas that each partition has in each region.
    pub replicas_per_region: u32,
    /// The number of partitions, which is a power of two.
    pub partition_count: u32,
    /// The one-way latency within a region, both between nodes and from a client to a node.
    pub lan: LatencyRange,
    /// The one-way latency between regions.
    pub wan: LatencyRange,
    /// The number of sessions that the planned operations use.
    pub sessions: u32,
    /// The number of clients. Client `c` is in region `c % regions`.
    pub clients: u16,
    /// The idle timeout of sessions, in milliseconds.
    pub idle_timeout_ms: u64,
    /// The absolute timeout of sessions, in milliseconds.
    pub absolute_timeout_ms: u64,
    /// The offset of each initial node's wall clock from true time, in milliseconds. It is at most half of
    /// `clock_offset_ms_max` in either direction. Nodes that are added later have no offset.
    pub clock_offsets_ms: Vec<i64>,
    /// The maximum permitted offset between two nodes' clocks, in milliseconds.
    pub clock_offset_ms_max: u64,
    /// The nodes' `engine.sync_interval_ms` setting.
    pub sync_interval_ms: u64,
    /// The nodes' `engine.checkpoint_interval_ms` setting.
    pub checkpoint_interval_ms: u64,
    /// The nodes' `engine.sweep_interval_ms` setting.
    pub sweep_interval_ms: u64,
    /// The nodes' `engine.removal_margin_ms` setting.
    pub removal_margin_ms: u64,
    /// The nodes' `engine.log_disk_bytes_max` setting, which limits how long an outage the replication log
    /// can cover.
    pub log_disk_bytes_max: u64,
    /// The nodes' `engine.block_bytes_max` setting.
    pub block_bytes_max: usize,
    /// The nodes' `engine.cache_bytes_max` setting. Small values force reads to go to disk.
    pub cache_bytes_max: usize,
    /// The nodes' `replication.buffer_bytes_max` setting.
    pub buffer_bytes_max: usize,
    /// The fsync latency of a healthy disk, in microseconds.
    pub sync_us: LatencyRange,
    /// Overrides the nodes' `membership.snapshot_entries` setting. Small values truncate the Raft log early.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub snapshot_entries: Option<u64>,
    /// Overrides the nodes' `replication.transfer_chunk_bytes_max` setting. Small values make transfers slow.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub transfer_chunk_bytes_max: Option<usize>,
    /// The policy's limit on live sessions per principal, or `None` for no limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sessions_max: Option<u64>,
    /// Whether the first node bootstraps the cluster with `bootstrap = true` and no seeds, as in older
    /// configurations. Otherwise, all nodes name it as their `founder` and use the same seeds.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_founder_alone: bool,
    /// The number of browsers per region whose applications store sessions over the Redis protocol. Only the
    /// full level simulates them.
    #[serde(default, skip_serializing_if = "is_none")]
    pub redis_browsers: u16,
}

/// Returns whether a plan has no Redis browsers, in which case serialization omits the field.
fn is_none(browsers: &u16) -> bool {
    *browsers == 0
}

impl ClusterShape {
    /// Returns the number of nodes that the cluster starts with.
    #[must_use]
    pub fn node_count(&self) -> u16 {
        self.regions.iter().map(|region| region.nodes).sum()
    }

    /// Returns each initial node together with the index of its region.
    pub fn nodes_with_regions(&self) -> impl Iterator<Item = (NodeId, usize)> {
        let regions = self.regions.iter().enumerate();
        regions
            .flat_map(|(index, region)| (0..region.nodes).map(move |_| index))
            .zip(0..)
            .map(|(region, number)| (NodeId(number), region))
    }

    /// Returns the region and availability zone indexes of an initial node. A region's nodes are assigned
    /// round-robin to three zones.
    #[must_use]
    pub fn zone_of(&self, node: NodeId) -> Option<(usize, usize)> {
        let (_, region) = self.nodes_with_regions().find(|(candidate, _)| *candidate == node)?;
        Some((
            region,
            self.nodes_with_regions()
                .filter(|(candidate, candidate_region)| *candidate_region == region && *candidate < node)
                .count()
                % 3,
        ))
    }

    /// Returns all nodes in the same availability zone as `node`, including `node` itself.
    #[must_use]
    pub fn nodes_in_same_zone(&self, node: NodeId) -> Vec<NodeId> {
        let zone = self.zone_of(node);
        self.nodes_with_regions()
            .map(|(candidate, _)| candidate)
            .filter(|candidate| self.zone_of(*candidate) == zone)
            .collect()
    }

    /// Returns the value for `replication.release_after_ms`. It exceeds the time that a healthy node needs to
    /// persist everything it has in memory.
    #[must_use]
    pub fn release_after_ms(&self) -> u64 {
        self.checkpoint_interval_ms + self.sync_interval_ms + 1_000
    }

    /// Returns the index of a client's region.
    #[must_use]
    pub fn region_of_client(&self, client: u16) -> usize {
        usize::from(client) % self.regions.len().max(1)
    }
}
