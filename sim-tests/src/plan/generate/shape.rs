//! Generates a random cluster topology and its settings.

use super::super::{LatencyRange, MinorityPolicy, SimClusterConfig, SimRegionConfig, SimulationDetailLevel};
use super::rng::PlanRng;

const REGION_NAMES: [&str; 4] = ["eu", "us", "ap", "sa"];
const LOG_BLOCK_BYTES_MIN: usize = 1 << 10;
const CLOCK_OFFSET_MS_MAX: u64 = 500;
const STEADY_LOAD_INTERVAL_MS: u64 = 3_000;
/// The region sizes at the full level, with their weights. Whole nodes are expensive to simulate, and only a region
/// of three or more has a majority without one of them.
const FULL_LEVEL_TOPOLOGIES: &[(&[u16], u64)] =
    &[(&[3, 3], 9), (&[3, 2, 2], 6), (&[2, 2, 2], 2), (&[4, 2], 1), (&[5, 2], 2)];

pub(super) fn generate_cluster_shape(
    rng: &mut PlanRng,
    level: SimulationDetailLevel,
    chaos_ms: u64,
) -> SimClusterConfig {
    let is_full_stack = level == SimulationDetailLevel::FullStack;
    let regions = pick_regions(rng, level);
    let nodes: u16 = regions.iter().map(|region| region.initial_node_count).sum();
    // Two clocks that are each off by at most half of the permitted offset stay within that offset of each
    // other.
    let offset_ms_max = (CLOCK_OFFSET_MS_MAX / 2) as i64;
    let offset_ms_max = if rng.gen_bool_with_percent_chance(20) { 0 } else { offset_ms_max };
    let clock_offsets_ms = (0..nodes).map(|_| rng.sample_uniform_signed(offset_ms_max)).collect();
    let log_block_bytes_max = if rng.gen_bool_with_percent_chance(40) {
        LOG_BLOCK_BYTES_MIN
    } else {
        rng.sample_log_uniform(1 << 10, 64 << 10) as usize
    };
    let small_log = rng.gen_bool_with_percent_chance(40);
    let log_blocks = if small_log { rng.sample_uniform(4, 8) } else { rng.sample_log_uniform(16, 4_096) };
    let (idle_timeout_ms, absolute_timeout_ms) = pick_idle_and_absolute_timeouts_ms(rng, chaos_ms);
    SimClusterConfig {
        replicas_per_region: pick_replicas_per_region(rng, &regions),
        regions,
        partition_count: match level {
            SimulationDetailLevel::Core => rng.pick_or(&[2, 4, 4, 8], 4),
            SimulationDetailLevel::FullStack => rng.pick_or(&[4, 8], 4),
        },
        lan_latency: pick_latency_range(rng, (20, 200), 8),
        wan_latency: pick_latency_range(rng, (4_000, 60_000), 3),
        session_count: rng.sample_uniform(6, 16) as u32,
        client_count: match level {
            SimulationDetailLevel::Core => rng.sample_uniform(3, 9) as u16,
            SimulationDetailLevel::FullStack => rng.sample_uniform(3, 6) as u16,
        },
        idle_timeout_ms,
        absolute_timeout_ms,
        clock_offsets_ms,
        clock_offset_ms_max: CLOCK_OFFSET_MS_MAX,
        sync_interval_ms: rng.sample_uniform(20, 100),
        checkpoint_interval_ms: rng.sample_log_uniform(300, 5_000),
        sweep_interval_ms: rng.sample_log_uniform(500, 8_000),
        expired_session_retention_ms: if rng.gen_bool_with_percent_chance(50) {
            rng.sample_log_uniform(200, 3_000)
        } else {
            60_000
        },
        log_disk_bytes_max: log_blocks * log_block_bytes_max as u64,
        log_block_bytes_max,
        cache_bytes_max: if rng.gen_bool_with_percent_chance(40) {
            rng.sample_log_uniform(2 << 10, 64 << 10) as usize
        } else {
            64 << 20
        },
        peer_buffer_bytes_max: match level {
            // The smallest buffers overflow if a peer stalls for a second.
            SimulationDetailLevel::Core => rng.pick_or(&[512, 4 << 10, 64 << 10, 16 << 20], 16 << 20),
            // The smallest value here is the minimum that the node's configuration accepts.
            SimulationDetailLevel::FullStack => {
                rng.pick_or(&[64 << 10, 256 << 10, 4 << 20, 16 << 20], 16 << 20)
            }
        },
        fsync_latency: pick_latency_range(rng, (50, 3_000), 8),
        raft_entries_between_snapshots: None,
        transfer_chunk_bytes_max: None,
        log_age_ms_max: None,
        sessions_per_principal_max: None,
        first_node_bootstraps_alone: false,
        redis_web_users_per_region: 0,
        minority: if is_full_stack && rng.gen_bool_with_percent_chance(85) {
            MinorityPolicy::Stop
        } else {
            MinorityPolicy::Serve
        },
        steady_load_interval_ms: is_full_stack.then_some(STEADY_LOAD_INTERVAL_MS),
    }
}

/// Shrinks the replication log to the minimum allowed size, so that the log overflows during a node's outage.
pub(super) fn use_smallest_replication_log(shape: &mut SimClusterConfig) {
    shape.log_block_bytes_max = LOG_BLOCK_BYTES_MIN;
    shape.log_disk_bytes_max = 4 * LOG_BLOCK_BYTES_MIN as u64;
}

fn pick_regions(rng: &mut PlanRng, level: SimulationDetailLevel) -> Vec<SimRegionConfig> {
    let mut initial_node_count = match level {
        SimulationDetailLevel::Core => {
            let regions = if rng.gen_bool_with_percent_chance(75) { 3 } else { rng.pick_or(&[2, 4], 3) };
            let mut initial_node_count = vec![2_u16; regions];
            let target_count = rng.sample_uniform(9, 15);
            while u64::from(initial_node_count.iter().sum::<u16>()) < target_count {
                let smallest_count = initial_node_count.iter().copied().min().unwrap_or_default();
                let index = rng.sample_uniform(0, regions as u64 - 1) as usize;
                // Keep the region sizes within two nodes of each other.
                if let Some(count) =
                    initial_node_count.get_mut(index).filter(|count| **count < smallest_count + 2)
                {
                    *count += 1;
                }
            }
            initial_node_count
        }
        SimulationDetailLevel::FullStack => {
            rng.pick_weighted(FULL_LEVEL_TOPOLOGIES).unwrap_or_default().to_vec()
        }
    };
    let index = rng.sample_uniform(0, 2) as usize;
    if level == SimulationDetailLevel::FullStack {
        // Vary which region bootstraps the cluster.
        let first = index % initial_node_count.len();
        initial_node_count.rotate_left(first);
    }
    initial_node_count
        .into_iter()
        .zip(REGION_NAMES)
        .map(|(initial_node_count, name)| SimRegionConfig { name: name.into(), initial_node_count })
        .collect()
}

fn pick_replicas_per_region(rng: &mut PlanRng, regions: &[SimRegionConfig]) -> u32 {
    let replica_count =
        if rng.gen_bool_with_percent_chance(70) { 3 } else { rng.sample_uniform(1, 2) as u32 };
    let largest = regions.iter().map(|region| u32::from(region.initial_node_count)).max().unwrap_or(1);
    replica_count.min(largest)
}

/// Picks a latency range whose minimum is between `min` and `max` microseconds, and whose maximum is up to
/// `ratio_max` times that minimum.
fn pick_latency_range(rng: &mut PlanRng, (min, max): (u64, u64), ratio_max: u64) -> LatencyRange {
    let latency_us_min = rng.sample_log_uniform(min, max);
    LatencyRange {
        latency_us_min,
        latency_us_max: rng.sample_uniform(latency_us_min, latency_us_min * ratio_max),
    }
}

/// Picks the idle and absolute timeouts of sessions, in that order.
fn pick_idle_and_absolute_timeouts_ms(rng: &mut PlanRng, chaos_ms: u64) -> (u64, u64) {
    const HOUR_MS: u64 = 3_600_000;
    let idle_ms = if rng.gen_bool_with_percent_chance(40) {
        rng.sample_uniform(2_000, 15_000)
    } else {
        rng.sample_log_uniform(60_000, HOUR_MS)
    };
    let absolute_ms = match rng.sample_uniform(1, 100) {
        1..=30 => rng.sample_uniform(chaos_ms / 2, chaos_ms),
        31..=45 => rng.sample_uniform(chaos_ms, chaos_ms * 2),
        _ => 12 * HOUR_MS,
    };
    (idle_ms.min(absolute_ms), absolute_ms)
}
