//! End-to-end tests of core-level runs.

use super::*;
use crate::internal::plan::{
    Action, CausalTokenChoice, Consistency, Durability, Fault, LatencyRange, MinorityPolicy,
    NetworkPartitionMode, NodeId, PLAN_VERSION, PlannedFault, PlannedOperation, SessionId, SessionIdChoice,
    SimClusterConfig, SimRegionConfig, SimulationDetailLevel,
};
use crate::internal::record::RunOutcome;

fn three_region_shape() -> SimClusterConfig {
    let region = |name: &str| SimRegionConfig { name: name.into(), initial_node_count: 3 };
    SimClusterConfig {
        regions: ["eu", "us", "ap"].map(region).to_vec(),
        replicas_per_region: 3,
        partition_count: 4,
        lan_latency: LatencyRange { latency_us_min: 100, latency_us_max: 400 },
        wan_latency: LatencyRange { latency_us_min: 20_000, latency_us_max: 60_000 },
        session_count: 6,
        client_count: 6,
        idle_timeout_ms: 1_800_000,
        absolute_timeout_ms: 43_200_000,
        clock_offsets_ms: vec![0, 20, -30, 100, 0, 0, -100, 5, 7],
        clock_offset_ms_max: 500,
        sync_interval_ms: 50,
        checkpoint_interval_ms: 1_000,
        sweep_interval_ms: 2_000,
        expired_session_retention_ms: 60_000,
        log_disk_bytes_max: 1 << 20,
        log_block_bytes_max: 4 << 10,
        cache_bytes_max: 16 << 20,
        peer_buffer_bytes_max: 1 << 20,
        fsync_latency: LatencyRange { latency_us_min: 200, latency_us_max: 2_000 },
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

fn planned_operation(number: u64) -> PlannedOperation {
    let actions = [
        Action::SetAttribute { attribute_index: 1 },
        Action::Read,
        Action::AddToCounter { amount: 3 },
        Action::AddSetMember { member: 1 },
        Action::Touch,
        Action::Login { principal: 1 },
        Action::RemoveSetMember { member: 1 },
        Action::SetAttribute { attribute_index: 2 },
    ];
    let is_create = number < 6;
    PlannedOperation {
        at_ms: if is_create { 10 * number } else { 200 * number },
        client_index: (number % 6) as u16,
        session: SessionId((number % 6) as u32),
        action: if is_create { Action::Create } else { actions[(number % 8) as usize] },
        consistency: if number.is_multiple_of(3) { Consistency::LocalQuorum } else { Consistency::LocalOne },
        durability: if number.is_multiple_of(2) { Durability::Synced } else { Durability::Buffered },
        causal_token: if number.is_multiple_of(5) {
            CausalTokenChoice::NewestFromThisClient
        } else {
            CausalTokenChoice::None
        },
        session_id_choice: SessionIdChoice::Newest,
        is_sent_twice: number.is_multiple_of(7),
        timeout_ms: 2_000,
    }
}

fn plan_with_faults(seed: u64) -> Plan {
    let fault = |start_at_ms, lasts_ms, fault| PlannedFault { start_at_ms, lasts_ms, fault };
    Plan {
        version: PLAN_VERSION,
        seed,
        level: SimulationDetailLevel::Core,
        scenario: None,
        shape: three_region_shape(),
        chaos_duration_ms: 13_000,
        converge_ms_max: 30_000,
        operations: (0..60).map(planned_operation).collect(),
        faults: vec![
            fault(2_000, 4_000, Fault::RegionCut { region: 1, cut: NetworkPartitionMode::Drop }),
            fault(4_000, 2_000, Fault::PowerLoss { node: NodeId(0), torn: true }),
            fault(7_000, 3_000, Fault::Pause { node: NodeId(5) }),
        ],
    }
}

fn run_plan(plan: &Plan) -> RunOutcome {
    run(plan, Recorder::new(plan, false)).unwrap()
}

#[test]
fn invariants_hold_under_region_partition_power_loss_and_pause() {
    let plan = plan_with_faults(1);
    let outcome = run_plan(&plan);
    assert_eq!(outcome.violation, None);
    assert!(outcome.request_counts.succeeded_count > 50, "{:?}", outcome.request_counts);
    assert!(
        outcome.had_effect_by_fault_class.values().all(|observed| *observed),
        "{:?}",
        outcome.had_effect_by_fault_class
    );
    assert_eq!(outcome.had_effect_by_fault_class.len(), 3);
}

#[test]
fn same_seed_produces_same_trace() {
    let one = run_plan(&plan_with_faults(1));
    let again = run_plan(&plan_with_faults(1));
    let other = run_plan(&plan_with_faults(2));
    assert_eq!(one.trace_hash, again.trace_hash);
    assert_ne!(one.trace_hash, other.trace_hash);
}
