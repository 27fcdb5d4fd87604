//! The default cluster on which scenarios run.

use sojourn_node::env::{Rng, StdRng};

use crate::internal::plan::{
    LatencyRange, MinorityPolicy, SimClusterConfig, SimRegionConfig, SimulationDetailLevel,
};

/// The time limit for the replicas to converge after a scenario's faults end.
pub(super) const CONVERGENCE_TIMEOUT_MS: u64 = 60_000;

const REGION_NAMES: [&str; 3] = ["eu", "us", "ap"];
const NODES_PER_REGION: u16 = 3;
const PERMITTED_CLOCK_OFFSET_MS: u64 = 500;
const HOUR_MS: u64 = 3_600_000;

/// Returns a three-region cluster with random clock offsets. Each region has three nodes. A full-stack
/// simulation uses only two per region, because it is much slower.
pub(super) fn default_cluster_shape(rng: &mut StdRng, level: SimulationDetailLevel) -> SimClusterConfig {
    let initial_node_count = match level {
        SimulationDetailLevel::Core => NODES_PER_REGION,
        SimulationDetailLevel::FullStack => 2,
    };
    // Each clock is within half of the limit from true time, so any two clocks are within the limit.
    let half_offset_ms = (PERMITTED_CLOCK_OFFSET_MS / 2) as i64;
    SimClusterConfig {
        regions: REGION_NAMES
            .iter()
            .map(|name| SimRegionConfig { name: (*name).to_owned(), initial_node_count })
            .collect(),
        replicas_per_region: u32::from(initial_node_count),
        partition_count: 4,
        lan_latency: LatencyRange { latency_us_min: 100, latency_us_max: 500 },
        wan_latency: LatencyRange { latency_us_min: 20_000, latency_us_max: 60_000 },
        session_count: 0,
        client_count: 6,
        idle_timeout_ms: 30 * 60_000,
        absolute_timeout_ms: 12 * HOUR_MS,
        clock_offsets_ms: REGION_NAMES
            .iter()
            .flat_map(|_| 0..initial_node_count)
            .map(|_| rng.random_range(-half_offset_ms..=half_offset_ms))
            .collect(),
        clock_offset_ms_max: PERMITTED_CLOCK_OFFSET_MS,
        sync_interval_ms: 50,
        checkpoint_interval_ms: 2_000,
        sweep_interval_ms: 5_000,
        expired_session_retention_ms: 60_000,
        log_disk_bytes_max: 64 << 20,
        log_block_bytes_max: 16 << 10,
        cache_bytes_max: 64 << 20,
        peer_buffer_bytes_max: 16 << 20,
        fsync_latency: LatencyRange { latency_us_min: 100, latency_us_max: 2_000 },
        raft_entries_between_snapshots: None,
        transfer_chunk_bytes_max: None,
        log_age_ms_max: None,
        sessions_per_principal_max: None,
        first_node_bootstraps_alone: false,
        redis_web_users_per_region: 0,
        minority: MinorityPolicy::Serve,
        steady_load_interval_ms: None,
    }
}
