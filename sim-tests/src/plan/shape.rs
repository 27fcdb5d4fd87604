//! The topology and settings of the cluster that a simulated run starts with.

use std::fmt;

use serde::{Deserialize, Serialize};

/// A node's index in the plan. The initial nodes come first, region by region, followed by the nodes that
/// faults add.
///
/// This is not the replica ID, which the cluster assigns.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct NodeId(pub u16);

/// Identifies a session in the simulator by its index in the plan. It is not the secret session ID that
/// clients send to nodes.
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
pub struct SimRegionConfig {
    /// The region's name, such as `eu`.
    pub name: String,
    /// The number of nodes that the region starts with.
    #[serde(rename = "nodes")]
    pub initial_node_count: u16,
}

/// A range of latencies in microseconds. Each latency, such as a message's one-way delay, is sampled
/// uniformly from it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct LatencyRange {
    /// The minimum latency, in microseconds.
    #[serde(rename = "us_min")]
    pub latency_us_min: u64,
    /// The maximum latency, in microseconds.
    #[serde(rename = "us_max")]
    pub latency_us_max: u64,
}

/// The initial topology and settings of a simulated cluster. Settings that are not listed here keep the
/// product's defaults.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SimClusterConfig {
    /// The cluster's regions. A region is identified by its index in this list.
    pub regions: Vec<SimRegionConfig>,
    /// The number of replicas that each partition has in each region.
    pub replicas_per_region: u32,
    /// The number of partitions, which is a power of two.
    pub partition_count: u32,
    /// The one-way latency within a region, both between nodes and from a client to a node.
    #[serde(rename = "lan")]
    pub lan_latency: LatencyRange,
    /// The one-way latency between regions.
    #[serde(rename = "wan")]
    pub wan_latency: LatencyRange,
    /// The number of sessions that the planned operations use.
    #[serde(rename = "sessions")]
    pub session_count: u32,
    /// The number of simulated clients. They are assigned to the regions round-robin.
    #[serde(rename = "clients")]
    pub client_count: u16,
    /// The idle timeout of sessions, in milliseconds.
    pub idle_timeout_ms: u64,
    /// The absolute timeout of sessions, in milliseconds.
    pub absolute_timeout_ms: u64,
    /// The offset of each initial node's wall clock from true time, in milliseconds. Each offset is at most
    /// half of `clock_offset_ms_max` in either direction. Nodes that join later have no offset.
    pub clock_offsets_ms: Vec<i64>,
    /// The maximum permitted offset between two nodes' clocks, in milliseconds.
    pub clock_offset_ms_max: u64,
    /// The interval at which nodes sync buffered writes to disk, in milliseconds (`engine.sync_interval_ms`).
    pub sync_interval_ms: u64,
    /// The interval at which nodes write changed records from memory to the database, in milliseconds
    /// (`engine.checkpoint_interval_ms`).
    pub checkpoint_interval_ms: u64,
    /// The interval at which nodes scan for expired sessions, in milliseconds (`engine.sweep_interval_ms`).
    pub sweep_interval_ms: u64,
    /// How long nodes keep an expired session's data before they delete it, in milliseconds
    /// (`engine.removal_margin_ms`).
    #[serde(rename = "removal_margin_ms")]
    pub expired_session_retention_ms: u64,
    /// The size limit of each node's replication log on disk (`engine.log_disk_bytes_max`). With a smaller
    /// log, the entries that an offline peer needs for catching up are deleted sooner.
    pub log_disk_bytes_max: u64,
    /// If set, the age at which nodes purge log entries and outdated data (`engine.log_age_ms_max`).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub log_age_ms_max: Option<u64>,
    /// The maximum size of one block of a node's replication log, in bytes (`engine.block_bytes_max`).
    #[serde(rename = "block_bytes_max")]
    pub log_block_bytes_max: usize,
    /// The size limit of each node's in-memory record cache (`engine.cache_bytes_max`). Small values force
    /// reads to go to disk.
    pub cache_bytes_max: usize,
    /// The maximum number of bytes that a node buffers for one peer (`replication.buffer_bytes_max`).
    #[serde(rename = "buffer_bytes_max")]
    pub peer_buffer_bytes_max: usize,
    /// The fsync latency of a healthy disk, in microseconds.
    #[serde(rename = "sync_us")]
    pub fsync_latency: LatencyRange,
    /// If set, the number of Raft log entries between snapshots (`membership.snapshot_entries`). Small values
    /// truncate the Raft log early.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[serde(rename = "snapshot_entries")]
    pub raft_entries_between_snapshots: Option<u64>,
    /// If set, the chunk size for copying records between replicas (`replication.transfer_chunk_bytes_max`).
    /// Small values make these transfers slow.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub transfer_chunk_bytes_max: Option<usize>,
    /// The maximum number of live sessions per user (principal), or `None` for no limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[serde(rename = "sessions_max")]
    pub sessions_per_principal_max: Option<u64>,
    /// Whether the first node bootstraps the cluster alone, with `bootstrap = true` and no seed nodes. If
    /// `false`, all nodes share one seed list, and their `founder` setting names the first node as the
    /// bootstrap node.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[serde(rename = "is_founder_alone")]
    pub first_node_bootstraps_alone: bool,
    /// The number of simulated web users per region whose sessions are stored through the Redis protocol. It
    /// is ignored if only the nodes' core logic is simulated.
    #[serde(default, skip_serializing_if = "is_zero")]
    #[serde(rename = "redis_browsers")]
    pub redis_web_users_per_region: u16,
    /// The nodes' `replication.minority` setting. Only the full level uses it.
    #[serde(default)]
    pub minority: MinorityPolicy,
    /// If set, each region of three or more nodes gets additional Redis and gRPC requests at this interval, in
    /// milliseconds. Only the full level uses it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub steady_load_interval_ms: Option<u64>,
}

/// What nodes do when they cannot reach a majority of their region, if it has three or more nodes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MinorityPolicy {
    /// They keep serving, at the risk of a split brain.
    #[default]
    Serve,
    /// They reject requests.
    Stop,
}

/// Returns whether the count is zero. Serde uses this to omit `redis_web_users_per_region` from a serialized
/// plan.
fn is_zero(browsers: &u16) -> bool {
    *browsers == 0
}

impl SimClusterConfig {
    /// Returns the number of nodes that the cluster starts with.
    #[must_use]
    pub fn initial_node_count(&self) -> u16 {
        self.regions.iter().map(|region| region.initial_node_count).sum()
    }

    /// Returns each initial node together with the index of its region.
    pub fn nodes_with_regions(&self) -> impl Iterator<Item = (NodeId, usize)> {
        let regions = self.regions.iter().enumerate();
        regions
            .flat_map(|(index, region)| (0..region.initial_node_count).map(move |_| index))
            .zip(0..)
            .map(|(region, number)| (NodeId(number), region))
    }

    /// Returns the region and availability zone indexes of an initial node. A region's nodes are assigned
    /// round-robin to three zones.
    #[must_use]
    pub fn region_and_zone_of_node(&self, node: NodeId) -> Option<(usize, usize)> {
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
        let zone = self.region_and_zone_of_node(node);
        self.nodes_with_regions()
            .map(|(candidate, _)| candidate)
            .filter(|candidate| self.region_and_zone_of_node(*candidate) == zone)
            .collect()
    }

    /// Returns how long a node keeps its copy of a partition after the partition has moved to another node
    /// (`replication.release_after_ms`). This is long enough for a healthy new replica to write the partition
    /// to disk.
    #[must_use]
    pub fn moved_partition_retention_ms(&self) -> u64 {
        self.checkpoint_interval_ms + self.sync_interval_ms + 1_000
    }

    pub(crate) fn steady_load_interval_in_region(&self, region: usize) -> Option<u64> {
        let node_count = self.regions.get(region)?.initial_node_count;
        self.steady_load_interval_ms.filter(|interval_ms| *interval_ms > 0 && node_count >= 3)
    }

    /// Returns the index of a client's region.
    #[must_use]
    pub fn region_of_client(&self, client: u16) -> usize {
        usize::from(client) % self.regions.len().max(1)
    }
}
