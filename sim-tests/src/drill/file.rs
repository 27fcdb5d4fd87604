//! The schema, defaults and validation of a drill file.

use serde::Deserialize;
use toml::Spanned;

use super::durations::{DurationMs, LatencySpec};
use super::error::DrillError;
use super::fields::RawFaultTable;
use crate::internal::plan::{
    Consistency, Durability, LatencyRange, MinorityPolicy, SimClusterConfig, SimRegionConfig,
    SimulationDetailLevel,
};

/// The contents of a drill file: the TOML description of a cluster, a workload and the faults to simulate.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct ChaosDrillFile {
    #[serde(default = "default_drill_name")]
    pub(super) name: String,
    #[serde(default = "default_simulation_detail_level")]
    #[serde(rename = "level")]
    pub(super) simulation_detail_level: SimulationDetailLevel,
    /// How long the workload runs. All faults must end within this time.
    #[serde(default = "default_drill_duration")]
    #[serde(rename = "lasts")]
    pub(super) workload_duration: DurationMs,
    /// The time limit for the replicas to converge after the workload ends.
    #[serde(default = "default_drill_duration")]
    #[serde(rename = "converges_within")]
    pub(super) convergence_timeout: DurationMs,
    /// The cluster's regions, from the file's `[[region]]` tables.
    #[serde(default)]
    region: Vec<RegionConfig>,
    replicas_per_region: Option<u32>,
    #[serde(default)]
    minority: MinorityPolicy,
    #[serde(default)]
    latency: LinkLatency,
    /// The session timeouts, from the `[session]` table.
    #[serde(default)]
    #[serde(rename = "session")]
    session_timeouts: SessionTimeouts,
    #[serde(default)]
    pub(super) workload: WorkloadConfig,
    /// The file's unparsed `[[fault]]` tables.
    #[serde(default)]
    #[serde(rename = "fault")]
    pub(super) fault_toml_tables: Vec<Spanned<RawFaultTable>>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct RegionConfig {
    name: String,
    /// The number of nodes in the region.
    #[serde(rename = "nodes")]
    node_count: u16,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct LinkLatency {
    within_region: LatencySpec,
    between_regions: LatencySpec,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct SessionTimeouts {
    idle_timeout: DurationMs,
    absolute_timeout: DurationMs,
}

/// The `[workload]` table, which describes the simulated users' requests.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(super) struct WorkloadConfig {
    /// The number of clients, which are spread evenly over the regions.
    pub(super) clients: u16,
    /// The number of simulated users. Each user has one session at a time.
    pub(super) sessions: u32,
    /// The combined number of requests per second from all simulated users.
    pub(super) calls_per_second: f64,
    /// The percentage of a user's requests that go through a randomly chosen client, possibly in another
    /// region, instead of the user's usual client.
    #[serde(rename = "roaming_percent")]
    pub(super) requests_via_random_client_percent: u8,
    pub(super) consistency: Consistency,
    pub(super) durability: Durability,
    /// The timeout of each request.
    pub(super) call_timeout: DurationMs,
    #[serde(rename = "mix")]
    pub(super) action_weights: ActionWeights,
}

/// The relative frequency of each kind of request in the workload.
#[derive(Clone, Copy, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(super) struct ActionWeights {
    pub(super) read: u32,
    /// The relative frequency of requests that set a session attribute.
    #[serde(rename = "set")]
    pub(super) set_attribute: u32,
    /// The relative frequency of requests that remove a session attribute.
    #[serde(rename = "remove")]
    pub(super) remove_attribute: u32,
    /// The relative frequency of requests that increment a session counter.
    #[serde(rename = "add")]
    pub(super) add_to_counter: u32,
    pub(super) add_member: u32,
    pub(super) remove_member: u32,
    pub(super) login: u32,
    pub(super) touch: u32,
    pub(super) revoke: u32,
}

impl Default for LinkLatency {
    fn default() -> Self {
        Self {
            within_region: LatencySpec(LatencyRange { latency_us_min: 200, latency_us_max: 500 }),
            between_regions: LatencySpec(LatencyRange { latency_us_min: 40_000, latency_us_max: 50_000 }),
        }
    }
}

impl Default for SessionTimeouts {
    fn default() -> Self {
        Self { idle_timeout: DurationMs(30 * 60_000), absolute_timeout: DurationMs(12 * 3_600_000) }
    }
}

impl Default for WorkloadConfig {
    fn default() -> Self {
        Self {
            clients: 6,
            sessions: 12,
            calls_per_second: 4.0,
            requests_via_random_client_percent: 10,
            consistency: Consistency::LocalOne,
            durability: Durability::Synced,
            call_timeout: DurationMs(3_000),
            action_weights: ActionWeights {
                read: 70,
                set_attribute: 15,
                touch: 10,
                login: 3,
                revoke: 2,
                ..ActionWeights::default()
            },
        }
    }
}

fn default_drill_name() -> String {
    "drill".to_owned()
}

fn default_simulation_detail_level() -> SimulationDetailLevel {
    SimulationDetailLevel::FullStack
}

fn default_drill_duration() -> DurationMs {
    DurationMs(60_000)
}

fn ensure_valid(condition: bool, detail: &str) -> Result<(), DrillError> {
    if condition { Ok(()) } else { Err(DrillError::without_line_number(detail)) }
}

impl ChaosDrillFile {
    /// Checks that the regions, durations, timeouts and workload are within their allowed ranges.
    pub(super) fn validate(&self) -> Result<(), DrillError> {
        let names: Vec<&str> = self.region.iter().map(|region| region.name.as_str()).collect();
        ensure_valid(
            !names.is_empty(),
            "the drill has no regions; add at least one [[region]] with `name` and `nodes`",
        )?;
        ensure_valid(names.len() <= 16, "at most 16 regions are allowed")?;
        for (index, region) in self.region.iter().enumerate() {
            let region_label = format!("region {:?}", region.name);
            ensure_valid(!region.name.is_empty(), "a region's `name` must not be empty")?;
            ensure_valid(
                !names[..index].contains(&region.name.as_str()),
                &format!("{region_label} is defined twice"),
            )?;
            ensure_valid(
                (1..=32).contains(&region.node_count),
                &format!("{region_label}: `nodes` must be from 1 to 32"),
            )?;
        }
        ensure_valid(
            (1_000..=86_400_000).contains(&self.workload_duration.0),
            "`lasts` must be from 1s to 24h",
        )?;
        ensure_valid(self.convergence_timeout.0 > 0, "`converges_within` must be positive")?;
        let replicas = self.replicas_per_region.unwrap_or(1);
        ensure_valid((1..=16).contains(&replicas), "`replicas_per_region` must be from 1 to 16")?;
        let idle_ms = self.session_timeouts.idle_timeout.0;
        let absolute_ms = self.session_timeouts.absolute_timeout.0;
        ensure_valid(idle_ms >= 1_000, "`session.idle_timeout` must be at least 1s")?;
        ensure_valid(idle_ms <= absolute_ms, "`session.idle_timeout` must not exceed `absolute_timeout`")?;
        self.workload.validate(self.workload_duration.0)
    }

    /// Builds the topology and settings of the simulated cluster. The session count starts at zero, and the
    /// workload generator increases it.
    pub(super) fn cluster_shape(&self) -> SimClusterConfig {
        let largest = self.region.iter().map(|region| u32::from(region.node_count)).max().unwrap_or(1);
        let regions = self.region.iter().map(|region| SimRegionConfig {
            name: region.name.clone(),
            initial_node_count: region.node_count,
        });
        let nodes: u16 = self.region.iter().map(|region| region.node_count).sum();
        SimClusterConfig {
            regions: regions.collect(),
            replicas_per_region: self.replicas_per_region.unwrap_or(3).min(largest),
            partition_count: 8,
            lan_latency: self.latency.within_region.0,
            wan_latency: self.latency.between_regions.0,
            session_count: 0,
            client_count: self.workload.clients,
            idle_timeout_ms: self.session_timeouts.idle_timeout.0,
            absolute_timeout_ms: self.session_timeouts.absolute_timeout.0,
            clock_offsets_ms: vec![0; usize::from(nodes)],
            clock_offset_ms_max: 500,
            sync_interval_ms: 100,
            checkpoint_interval_ms: 5_000,
            sweep_interval_ms: 600_000,
            expired_session_retention_ms: 60_000,
            log_disk_bytes_max: 256 << 20,
            log_block_bytes_max: 64 << 10,
            cache_bytes_max: 256 << 20,
            peer_buffer_bytes_max: 16 << 20,
            fsync_latency: LatencyRange { latency_us_min: 200, latency_us_max: 2_000 },
            raft_entries_between_snapshots: None,
            transfer_chunk_bytes_max: None,
            log_age_ms_max: None,
            sessions_per_principal_max: None,
            first_node_bootstraps_alone: false,
            redis_web_users_per_region: 0,
            minority: self.minority,
            steady_load_interval_ms: None,
        }
    }
}

impl WorkloadConfig {
    fn validate(&self, lasts_ms: u64) -> Result<(), DrillError> {
        ensure_valid((1..=1_000).contains(&self.clients), "`workload.clients` must be from 1 to 1000")?;
        ensure_valid((1..=10_000).contains(&self.sessions), "`workload.sessions` must be from 1 to 10000")?;
        let rate = self.calls_per_second;
        ensure_valid(
            rate > 0.0 && rate <= 10_000.0,
            "`workload.calls_per_second` must be greater than 0 and at most 10000",
        )?;
        let request_count = rate * lasts_ms as f64 / 1e3;
        ensure_valid(
            request_count <= 1e6,
            "`workload.calls_per_second` times `lasts` must not exceed 1,000,000 requests",
        )?;
        ensure_valid(
            self.requests_via_random_client_percent <= 100,
            "`workload.roaming_percent` must be from 0 to 100",
        )?;
        ensure_valid(self.call_timeout.0 > 0, "`workload.call_timeout` must be positive")?;
        ensure_valid(
            self.action_weights.weights_in_field_order().iter().any(|share| *share > 0),
            "at least one weight in `workload.mix` must be greater than 0",
        )
    }
}

impl ActionWeights {
    /// Returns the request weights as an array, in the order in which the struct declares its fields.
    pub(super) fn weights_in_field_order(self) -> [u32; 9] {
        let Self {
            read,
            set_attribute,
            remove_attribute,
            add_to_counter,
            add_member,
            remove_member,
            login,
            touch,
            revoke,
        } = self;
        [
            read,
            set_attribute,
            remove_attribute,
            add_to_counter,
            add_member,
            remove_member,
            login,
            touch,
            revoke,
        ]
    }
}
