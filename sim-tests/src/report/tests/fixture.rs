//! Synthetic runs for the report tests, with nine nodes in three regions, many kinds of faults, and every
//! kind of request result.

use std::collections::BTreeMap;

use crate::internal::plan::{
    Action, CausalTokenChoice, Consistency, Durability, Fault, LatencyRange, MinorityPolicy,
    NetworkPartitionMode, NodeId, Plan, PlannedFault, PlannedOperation, SessionId, SessionIdChoice,
    SimClusterConfig, SimRegionConfig, SimulationDetailLevel,
};
use crate::internal::record::{
    DiskLoss, NodeSample, NodeState, ObservedSessionContent, ObservedSessionState, RecordedSimulationPhase,
    RequestCounts, RequestRejectionReason, RequestResult, RunEvent, RunOutcome, SessionIdVersion, Violation,
};

const CHAOS_START_MS: u64 = 2_000;
const HEAL_START_MS: u64 = 32_000;
const RUN_END_MS: u64 = 40_000;

fn three_node_region(name: &str) -> SimRegionConfig {
    SimRegionConfig { name: name.into(), initial_node_count: 3 }
}

fn latency_from(latency_us_min: u64) -> LatencyRange {
    LatencyRange { latency_us_min, latency_us_max: latency_us_min * 2 }
}

fn example_shape() -> SimClusterConfig {
    SimClusterConfig {
        regions: vec![
            three_node_region("frankfurt"),
            three_node_region("virginia"),
            three_node_region("tokyo"),
        ],
        replicas_per_region: 2,
        partition_count: 16,
        lan_latency: latency_from(300),
        wan_latency: latency_from(40_000),
        session_count: 8,
        client_count: 6,
        idle_timeout_ms: 20_000,
        absolute_timeout_ms: 60_000,
        clock_offsets_ms: vec![0, 120, -80, 0, 0, 200, 0, 0, -40],
        clock_offset_ms_max: 500,
        sync_interval_ms: 50,
        checkpoint_interval_ms: 1_000,
        sweep_interval_ms: 1_000,
        expired_session_retention_ms: 500,
        log_disk_bytes_max: 1 << 20,
        log_block_bytes_max: 4_096,
        cache_bytes_max: 1 << 16,
        peer_buffer_bytes_max: 1 << 16,
        fsync_latency: latency_from(800),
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

fn example_faults() -> Vec<PlannedFault> {
    let fault = |start_at_ms, lasts_ms, fault| PlannedFault { start_at_ms, lasts_ms, fault };
    vec![
        fault(1_500, 6_000, Fault::RegionCut { region: 2, cut: NetworkPartitionMode::Drop }),
        fault(3_000, 2_500, Fault::PowerLoss { node: NodeId(1), torn: true }),
        fault(5_000, 3_000, Fault::Clog { from: NodeId(0), to: NodeId(3) }),
        fault(6_000, 9_000, Fault::ClockStep { node: NodeId(4), by_ms: 21_600_000 }),
        fault(
            9_500,
            4_000,
            Fault::Partition { left: vec![NodeId(0), NodeId(3), NodeId(6)], cut: NetworkPartitionMode::Hold },
        ),
        fault(12_000, 6_000, Fault::OneWay { from: NodeId(7), to: NodeId(2) }),
        fault(14_000, 3_500, Fault::Pause { node: NodeId(7) }),
        fault(16_000, 8_000, Fault::Delay { extra_ms: 250 }),
        fault(18_000, 200, Fault::Reset { a: NodeId(2), b: NodeId(8) }),
        fault(19_000, 4_000, Fault::WipedNode { node: NodeId(5) }),
        fault(21_000, 1_000, Fault::AddNode { region: 1 }),
        fault(24_000, 3_000, Fault::Poison { node: NodeId(8) }),
        fault(25_000, 2_000, Fault::Pause { node: NodeId(5) }),
    ]
}

fn example_operations() -> Vec<PlannedOperation> {
    let actions = [
        Action::Create,
        Action::SetAttribute { attribute_index: 1 },
        Action::Read,
        Action::AddToCounter { amount: 2 },
        Action::Login { principal: 1 },
        Action::Touch,
        Action::AddSetMember { member: 3 },
        Action::Revoke,
    ];
    let levels = [Consistency::LocalOne, Consistency::LocalQuorum, Consistency::EachQuorum, Consistency::All];
    let operation = |number: u64| PlannedOperation {
        at_ms: 200 + number * 440 + number * number * 97 % 310,
        client_index: (number * 5 % 6) as u16,
        session: SessionId((number * 3 % 8) as u32),
        action: actions[(number / 4 % 8) as usize],
        consistency: levels[(number % 4) as usize],
        durability: if number.is_multiple_of(3) { Durability::Synced } else { Durability::Buffered },
        causal_token: if number.is_multiple_of(5) {
            CausalTokenChoice::NewestFromAnyClient
        } else {
            CausalTokenChoice::NewestFromThisClient
        },
        session_id_choice: SessionIdChoice::Newest,
        is_sent_twice: number.is_multiple_of(11),
        timeout_ms: 2_000,
    };
    (0..66).map(operation).collect()
}

pub(super) fn example_plan() -> Plan {
    Plan {
        version: 1,
        seed: 4_711,
        level: SimulationDetailLevel::Core,
        scenario: None,
        shape: example_shape(),
        chaos_duration_ms: 30_000,
        converge_ms_max: 8_000,
        operations: example_operations(),
        faults: example_faults(),
    }
}

/// Events with their times in microseconds. They can be added in any order, and are sorted when the outcome
/// is built.
struct TimelineBuilder(Vec<(u64, RunEvent)>);

impl TimelineBuilder {
    fn add_event(&mut self, at_ms: u64, event: RunEvent) {
        self.0.push((at_ms * 1_000, event));
    }

    fn add_node_state(&mut self, at_ms: u64, node: u16, state: NodeState) {
        self.add_event(at_ms, RunEvent::NodeStateChanged { node: NodeId(node), state });
    }
}

/// Returns the latency in milliseconds and the result for the request with the given number.
fn example_response(number: usize, node: NodeId) -> (u64, Option<RequestResult>) {
    let content = ObservedSessionContent {
        attributes: BTreeMap::from([("a1".into(), "v9".into())]),
        counter: 4,
        ..ObservedSessionContent::default()
    };
    match number % 13 {
        5 => (60, Some(RequestResult::Rejected(RequestRejectionReason::Unavailable))),
        7 => (2_000, Some(RequestResult::OutcomeUnknown)),
        9 => (900, Some(RequestResult::AppliedButUnconfirmed { node })),
        11 => (40, Some(RequestResult::Rejected(RequestRejectionReason::ReplicaBehindCausalToken))),
        12 if number > 50 => (0, None),
        4 | 10 => (45, Some(RequestResult::Read { node, observed: ObservedSessionState::Live(content) })),
        _ => (90, Some(RequestResult::Acknowledged { node })),
    }
}

fn add_requests(timeline: &mut TimelineBuilder, plan: &Plan) {
    for (number, planned) in plan.operations.iter().enumerate() {
        let at_ms = CHAOS_START_MS + planned.at_ms;
        let node = NodeId(planned.client_index % 3 * 3);
        let (after_ms, result) = example_response(number, node);
        timeline.add_event(
            at_ms,
            RunEvent::RequestSent {
                operation_index: number,
                is_retry: false,
                presented_id: SessionIdVersion::Original,
            },
        );
        if let Some(result) = result {
            timeline.add_event(
                at_ms + after_ms,
                RunEvent::RequestCompleted { operation_index: number, is_retry: false, result },
            );
        }
    }
    for number in 0..9 {
        let operation_index = plan.operations.len() + number;
        let at_ms = 34_500 + number as u64 * 200;
        let result = RequestResult::Acknowledged { node: NodeId(number as u16) };
        timeline.add_event(
            at_ms,
            RunEvent::RequestSent {
                operation_index,
                is_retry: false,
                presented_id: SessionIdVersion::Original,
            },
        );
        timeline
            .add_event(at_ms + 80, RunEvent::RequestCompleted { operation_index, is_retry: false, result });
    }
}

fn add_fault_events(timeline: &mut TimelineBuilder, plan: &Plan) {
    for (fault_index, planned) in plan.faults.iter().enumerate().take(12) {
        let class = planned.fault.class();
        let at_ms = CHAOS_START_MS + planned.start_at_ms;
        timeline.add_event(at_ms, RunEvent::FaultStarted { fault_index, class });
        if fault_index != 8 {
            timeline.add_event(at_ms + 130, RunEvent::FaultTookEffect { fault_index, class });
        }
        timeline.add_event(at_ms + planned.lasts_ms, RunEvent::FaultEnded { fault_index, class });
    }
}

fn add_node_events(timeline: &mut TimelineBuilder) {
    use NodeState::{Down, Exited, Paused, Unready, Up};
    for node in 0..9 {
        timeline.add_node_state(200 + u64::from(node) * 90, node, Unready);
        timeline.add_node_state(1_200 + u64::from(node) * 60, node, Up);
    }
    let changes = [
        (5_000, 1, Down),
        (7_500, 1, Unready),
        (8_300, 1, Up),
        (8_200, 4, Unready),
        (17_300, 4, Up),
        (16_000, 7, Paused),
        (19_500, 7, Up),
        (21_000, 5, Down),
        (25_000, 5, Exited),
        (23_050, 9, Unready),
        (24_100, 9, Up),
        (29_000, 2, NodeState::Removed),
    ];
    for (at_ms, node, state) in changes {
        timeline.add_node_state(at_ms, node, state);
    }
    timeline.add_event(5_000, RunEvent::DiskDataLost { node: NodeId(1), loss: DiskLoss::UnsyncedWrites });
    timeline.add_event(21_000, RunEvent::DiskDataLost { node: NodeId(5), loss: DiskLoss::WholeDisk });
    for number in 0..5 {
        timeline.add_event(26_200 + number * 10, RunEvent::InvalidEntryRejected { node: NodeId(8) });
    }
}

fn add_samples(timeline: &mut TimelineBuilder, partitions: u16) {
    for at_ms in (1_000..RUN_END_MS).step_by(250) {
        for node in 0..9_u16 {
            let digest = |partition: u16| {
                let region = u128::from(node / 3);
                let is_isolated =
                    (3_500..10_500 + u64::from(partition) * 120).contains(&at_ms) && region == 2;
                let is_partitioned = (11_500..16_500).contains(&at_ms) && partition.is_multiple_of(3);
                let is_lagging = at_ms > 21_000
                    && at_ms < 33_500 + u64::from(partition) * 90
                    && node == 7
                    && partition % 2 == 1;
                let node_variant = if is_partitioned { u128::from(node % 3) } else { 0 };
                u128::from(partition)
                    + 100 * u128::from(is_isolated)
                    + 1_000 * node_variant
                    + 5_000 * u128::from(is_lagging)
            };
            let clock_offset_ms = match node {
                4 if (8_000..17_000).contains(&at_ms) => 21_600_000,
                5 => 200 + i64::try_from(at_ms).unwrap() / 300,
                _ => 0,
            };
            let sample = NodeSample {
                digests_by_partition: (0..partitions)
                    .map(|partition| (partition, digest(partition)))
                    .collect(),
                clock_offset_ms,
                ..NodeSample::default()
            };
            timeline.add_event(at_ms, RunEvent::NodeStateSampled { node: NodeId(node), sample });
            let observed_session_state = ObservedSessionState::Revoked;
            timeline.add_event(
                at_ms,
                RunEvent::SessionProbed {
                    node: NodeId(node),
                    session: SessionId(3),
                    observed_session_state,
                    state_hash: 7,
                },
            );
        }
    }
}

fn build_outcome(mut timeline: TimelineBuilder) -> RunOutcome {
    timeline.0.sort_by_key(|(at_us, _)| *at_us);
    RunOutcome {
        violation: None,
        ended_early_on_future_timestamps: false,
        trace_hash: 0x0123_4567_89ab_cdef_0011_2233_4455_6677,
        event_count: timeline.0.len() as u64,
        simulated_duration_us: RUN_END_MS * 1_000,
        request_counts: RequestCounts { succeeded_count: 57, rejected_count: 9, unknown_outcome_count: 5 },
        redis_request_counts: Default::default(),
        started_fault_count: example_faults().len() as u64,
        had_effect_by_fault_class: example_faults()
            .iter()
            .map(|planned| (planned.fault.class(), true))
            .collect(),
        timeline: timeline.0,
    }
}

fn add_phases(timeline: &mut TimelineBuilder) {
    let phases = [
        (CHAOS_START_MS, RecordedSimulationPhase::Chaos),
        (HEAL_START_MS, RecordedSimulationPhase::Heal),
        (34_300, RecordedSimulationPhase::LivenessCheck),
        (36_600, RecordedSimulationPhase::ReplicaComparison),
    ];
    for (at_ms, phase) in phases {
        timeline.add_event(at_ms, RunEvent::PhaseStarted(phase));
    }
}

pub(super) fn passing_outcome() -> RunOutcome {
    let plan = example_plan();
    let mut timeline = TimelineBuilder(Vec::new());
    add_phases(&mut timeline);
    add_node_events(&mut timeline);
    add_fault_events(&mut timeline, &plan);
    add_requests(&mut timeline, &plan);
    add_samples(&mut timeline, 16);
    build_outcome(timeline)
}

pub(super) fn failing_outcome() -> RunOutcome {
    let mut outcome = passing_outcome();
    let at_us = 31_250_000;
    outcome.timeline.retain(|(other_us, _)| *other_us <= at_us);
    outcome.simulated_duration_us = at_us;
    let detail = "node 7 shows session 3 as live, but its revocation (request 28) was acknowledged by node 0 \
                  at 14.823 s and the heal was long ago";
    outcome.violation = Some(Violation { invariant: "I6", at_us, detail: detail.into() });
    outcome
}

/// Returns a run with 30,000 requests, in which the nodes change state constantly.
pub(super) fn huge_run() -> (Plan, RunOutcome) {
    let mut plan = example_plan();
    let mut timeline = TimelineBuilder(Vec::new());
    plan.shape.partition_count = 64;
    plan.operations = (0..30_000).map(|number| example_operations()[number % 66]).collect();
    for number in 0..30_000_usize {
        let at_ms = CHAOS_START_MS + number as u64;
        let result = example_response(number, NodeId(3)).1.unwrap_or(RequestResult::OutcomeUnknown);
        timeline.add_event(
            at_ms,
            RunEvent::RequestSent {
                operation_index: number,
                is_retry: false,
                presented_id: SessionIdVersion::Original,
            },
        );
        timeline.add_event(
            at_ms + 5,
            RunEvent::RequestCompleted { operation_index: number, is_retry: false, result },
        );
        let state = if number % 2 == 0 { NodeState::Up } else { NodeState::Unready };
        timeline.add_node_state(at_ms, (number / 2 % 9) as u16, state);
        timeline.add_event(at_ms, RunEvent::InvalidEntryRejected { node: NodeId((number % 9) as u16) });
        if number % 10 == 0 {
            let digest =
                |partition: u16| u128::from(partition * 7 + (number / 10 % 4) as u16 * (partition % 5));
            let digests_by_partition = (0..64).map(|partition| (partition, digest(partition))).collect();
            let sample = NodeSample { digests_by_partition, ..NodeSample::default() };
            timeline.add_event(
                at_ms,
                RunEvent::NodeStateSampled { node: NodeId((number / 10 % 9) as u16), sample },
            );
        }
    }
    add_phases(&mut timeline);
    add_fault_events(&mut timeline, &plan);
    (plan, build_outcome(timeline))
}
