//! Nodes fail while Redis commits are in flight, and return when the region has moved on.

use super::plan_builder::PlanBuilder;
use super::{PlanSource, Scenario};
use crate::internal::plan::{
    Fault, MinorityPolicy, NetworkPartitionMode, NodeId, Plan, SimulationDetailLevel,
};

pub(super) const LATE_COMMITS: Scenario = Scenario {
    name: "redis-late-commits",
    description: "A node of five is partitioned during its commits, and returns while another restarts. No transaction \
                  may stay partial, and no lock may lose its next holder.",
    plan_source: PlanSource::Generated(|seed, level| {
        build_plan(seed, level, 5, |first, second, _| {
            vec![
                (0, 6_000, Fault::Partition { left: vec![first], cut: NetworkPartitionMode::Drop }),
                (4_000, 5_500, Fault::PowerLoss { node: second, torn: false }),
            ]
        })
    }),
};

pub(super) const MAJORITY_CRASH: Scenario = Scenario {
    name: "redis-majority-crash",
    description: "Three nodes lose power, and two of them return first. They must have every `SYNCED` Redis write.",
    plan_source: PlanSource::Generated(|seed, level| {
        build_plan(seed, level, 3, |first, second, third| {
            let crash = |node, until_ms| (0, until_ms, Fault::PowerLoss { node, torn: false });
            vec![crash(first, 9_000), crash(second, 500), crash(third, 500)]
        })
    }),
};

/// Faults, each with its start and end in milliseconds after the start of a round.
type Round = Vec<(u64, u64, Fault)>;

const REPLICAS_PER_REGION: u32 = 3;
const ROUND_COUNT: u16 = 3;
const ROUND_DURATION_MS: u64 = 19_000;

fn build_plan(
    seed: u64,
    level: SimulationDetailLevel,
    node_count: u16,
    round: fn(NodeId, NodeId, NodeId) -> Round,
) -> Plan {
    let mut builder = PlanBuilder::new("redis-commits", seed, level);
    builder.use_one_large_and_one_small_region(node_count, REPLICAS_PER_REGION);
    builder.cluster_shape_mut().minority = MinorityPolicy::Stop;
    // Every node then owns some keys.
    builder.cluster_shape_mut().partition_count = 16;
    builder.add_background_workload();
    for number in 0..ROUND_COUNT {
        let start_ms = 3_000 + u64::from(number) * ROUND_DURATION_MS;
        let first = builder.random_node_in_region(0);
        let next = |distance| NodeId((first.0 + distance) % node_count);
        for (from_ms, until_ms, fault) in round(first, next(1), next(2)) {
            builder
                .begin_step_at_ms(start_ms + from_ms)
                .ending_at_ms(start_ms + until_ms)
                .inject_fault(fault);
        }
    }
    builder.build()
}
