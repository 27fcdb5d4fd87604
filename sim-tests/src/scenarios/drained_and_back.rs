//! Nodes hand over their partitions, delete them, and later receive them again.
//!
//! Each region has one replica of each partition. A node is drained for long enough to delete the data that
//! it handed over, and then returns to service. It must fetch all of that data again, and continue its
//! sequence numbers where they left off.
//!
//! Later, the node is drained again together with a node of another region, and both return to service. The
//! other node is paused, which prolongs the rebalancing. Meanwhile, users write to the first node's region.
//! The first node must keep the writes for the partitions that it is about to regain, because the users read
//! them right after the rebalancing.

use super::plan_builder::PlanBuilder;
use super::{PlanSource, Scenario};
use crate::internal::plan::{Action, Consistency, Fault, Plan, SimulationDetailLevel};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "drained-and-back",
    description: "Nodes are drained, delete the data that they handed over, and return to service. They must \
               serve every write.",
    plan_source: PlanSource::Generated(build_plan),
};

const SESSION_COUNT: usize = 16;
/// The time at which the scenario's paused node resumes. Rebalancing cannot finish until then.
const PAUSED_NODE_RESUMES_AT_MS: u64 = 40_000;

fn build_plan(seed: u64, level: SimulationDetailLevel) -> Plan {
    let mut builder = PlanBuilder::new(SCENARIO.name, seed, level);
    let settings = builder.cluster_shape_mut();
    (settings.replicas_per_region, settings.partition_count) = (1, 8);
    // Frequent checkpoints make a node delete its data soon after the handover.
    settings.checkpoint_interval_ms = 300;
    let region = builder.random_region();
    let node = builder.random_node_in_region(region);
    let remote_region = builder.random_other_region(region);
    let remote_node = builder.random_node_in_region(remote_region);
    let sessions: Vec<_> = (0..SESSION_COUNT).map(|_| builder.create_session_in_region(region)).collect();
    builder.add_background_workload();
    builder
        .begin_step_at_random_time_s(6..8)
        .with_random_duration_s(9..12)
        .inject_fault(Fault::DrainNode { node });
    for drained in [node, remote_node] {
        builder
            .begin_step_at_random_time_s(30..31)
            .ending_at_ms(33_000)
            .inject_fault(Fault::DrainNode { node: drained });
    }
    builder
        .begin_step_at_ms(32_800)
        .ending_at_ms(PAUSED_NODE_RESUMES_AT_MS)
        .inject_fault(Fault::Pause { node: remote_node });
    for session in sessions {
        let user = builder.random_client_in_region(region);
        let written_ms = builder.random_in_range(34_000..PAUSED_NODE_RESUMES_AT_MS - 500);
        let set = Action::SetAttribute { attribute_index: builder.random_in_range(0..2) as u8 };
        builder.begin_step_at_ms(written_ms).send_with_consistency(
            user,
            session,
            set,
            Consistency::LocalQuorum,
        );
        let mut read_ms = PAUSED_NODE_RESUMES_AT_MS + builder.random_in_range(0..100);
        while read_ms < PAUSED_NODE_RESUMES_AT_MS + 2_500 {
            builder.begin_step_at_ms(read_ms).send_with_consistency(
                user,
                session,
                Action::Read,
                Consistency::LocalQuorum,
            );
            read_ms += 100;
        }
    }
    builder.build()
}
