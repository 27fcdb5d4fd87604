//! Writes wait for a replica that is receiving a state transfer.
//!
//! A node is down for longer than its peers retain their logs, so it needs a transfer, which arrives in small
//! chunks over slow links. Meanwhile, clients write and wait for all replicas. The node cannot apply these
//! writes individually while it lacks the earlier ones. It must confirm them once a transfer has delivered
//! them, so that every waiting request succeeds.

use super::plan_builder::PlanBuilder;
use super::{PlanSource, Scenario};
use crate::internal::plan::{Action, Fault, LatencyRange, Plan, SimulationDetailLevel};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "waits-for-a-transfer",
    description: "Writes wait for a replica that is receiving a state transfer. All of them must succeed.",
    plan_source: PlanSource::Generated(build_plan),
};

/// The time limit for the replicas to converge after the faults end. By then, every write with consistency
/// level `ALL` must have been confirmed.
const CONVERGENCE_TIMEOUT_MS: u64 = 15_000;
const WRITE_TIMEOUT_MS: u64 = 40_000;
const NODE_RESTART_AT_MS: u64 = 45_000;
const SESSION_COUNT: usize = 100;
const WRITES_WITH_CONSISTENCY_ALL: u64 = 40;

fn build_plan(seed: u64, level: SimulationDetailLevel) -> Plan {
    let mut builder = PlanBuilder::new(SCENARIO.name, seed, level);
    builder.use_small_replication_logs();
    let settings = builder.cluster_shape_mut();
    (settings.partition_count, settings.client_count) = (1, 18);
    settings.transfer_chunk_bytes_max = Some(4 << 10);
    settings.checkpoint_interval_ms = 1_000;
    settings.lan_latency = LatencyRange { latency_us_min: 20_000, latency_us_max: 60_000 };
    let node = builder.random_node();
    let sessions: Vec<_> = (0..SESSION_COUNT).map(|_| builder.create_session_in_random_region()).collect();
    builder.add_background_workload();
    builder
        .begin_step_at_random_time_s(6..10)
        .ending_at_ms(NODE_RESTART_AT_MS)
        .inject_fault(Fault::LongOutage { node });
    for number in 0..WRITES_WITH_CONSISTENCY_ALL {
        let session = sessions[number as usize];
        let region = builder.random_region();
        let user = builder.random_client_in_region(region);
        let set = Action::SetAttribute { attribute_index: (number % 2) as u8 };
        let at_ms = NODE_RESTART_AT_MS + builder.random_in_range(0..5_000);
        builder.begin_step_at_ms(at_ms).send_and_await_all_replicas(user, session, set, WRITE_TIMEOUT_MS);
    }
    Plan { converge_ms_max: CONVERGENCE_TIMEOUT_MS, ..builder.build() }
}
