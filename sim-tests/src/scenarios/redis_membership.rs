//! A node joins, drains or shuts down while its region has another fault.

use super::plan_builder::PlanBuilder;
use super::{PlanSource, Scenario};
use crate::internal::plan::{Fault, NodeId, Plan, SimulationDetailLevel};

/// From seed 564738314 of plan version 6.
pub(super) const JOIN_THROUGH_SLOW_SEED: Scenario = Scenario {
    name: "redis-join-through-slow-seed",
    description: "A node joins through a seed that has not applied the join yet. Its region must admit it.",
    plan_source: PlanSource::Generated(|seed, level| {
        let mut builder = new_builder(seed, level, [1, 2, 1]);
        // Seeds are tried in alphabetical order, and this one is not the Raft leader.
        builder
            .begin_step_at_ms(3_000)
            .ending_at_ms(7_000)
            .inject_fault(Fault::SlowDisk { node: NodeId(3), by_ms: 500 });
        builder.begin_step_at_ms(3_500).ending_at_ms(4_000).inject_fault(Fault::AddNode { region: 1 });
        builder.build()
    }),
};

/// From seed 564738310 of plan version 6.
pub(super) const JOIN_WITHOUT_RAFT: Scenario = Scenario {
    name: "redis-join-without-raft",
    description: "A node joins two others. One fails, and Raft cannot reach the other. The two that run must serve.",
    plan_source: PlanSource::Generated(|seed, level| {
        let mut builder = new_builder(seed, level, [2, 2, 1]);
        let [leader, uninformed, failing] = [0, 3, 2].map(NodeId);
        cut_link(&mut builder, leader, uninformed);
        // Otherwise, that neighbor's leases would reveal the new layout.
        cut_link(&mut builder, failing, uninformed);
        builder.begin_step_at_ms(3_000).ending_at_ms(3_500).inject_fault(Fault::AddNode { region: 1 });
        builder
            .begin_step_at_ms(9_000)
            .ending_at_ms(FAULTS_END_MS)
            .inject_fault(Fault::Pause { node: failing });
        builder.build()
    }),
};

pub(super) const DRAIN_ACROSS_CUT_LINK: Scenario = Scenario {
    name: "redis-drain-across-cut-link",
    description: "One end of a cut link is evicted, and the other is drained. The evicted node must serve again.",
    plan_source: PlanSource::Generated(drain_across_cut_link),
};

/// From seed 4009661754.
pub(super) const SHUTDOWN_ACROSS_CUT_LINK: Scenario = Scenario {
    name: "redis-shutdown-across-cut-link",
    description: "A node waits for its clients during a shutdown, and loses a link. The link's other end must serve.",
    plan_source: PlanSource::Generated(|seed, level| {
        let mut builder = new_builder(seed, level, [3, 1, 1]);
        // If the reports blame both ends equally, the region keeps the lower replica ID, which the founder has.
        let [stopping, healthy] = [0, builder.pick_either_at_random(1, 2)].map(NodeId);
        builder
            .begin_step_at_ms(3_000)
            .ending_at_ms(FAULTS_END_MS)
            .inject_fault(Fault::NodesMoved { nodes: vec![stopping] });
        builder
            .begin_step_at_ms(3_050)
            .ending_at_ms(FAULTS_END_MS)
            .inject_fault(Fault::OneWay { from: healthy, to: stopping });
        builder.build()
    }),
};

const FAULTS_END_MS: u64 = 16_000;

fn drain_across_cut_link(seed: u64, level: SimulationDetailLevel) -> Plan {
    let mut builder = new_builder(seed, level, [3, 1, 1]);
    cut_link(&mut builder, NodeId(1), NodeId(2));
    let node = builder.pick_either_at_random(NodeId(1), NodeId(2));
    builder.begin_step_at_ms(5_000).ending_at_ms(FAULTS_END_MS).inject_fault(Fault::DrainNode { node });
    builder.build()
}

fn cut_link(builder: &mut PlanBuilder, a: NodeId, b: NodeId) {
    for (from, to) in [(a, b), (b, a)] {
        builder.begin_step_at_ms(2_000).ending_at_ms(FAULTS_END_MS).inject_fault(Fault::OneWay { from, to });
    }
}

fn new_builder(seed: u64, level: SimulationDetailLevel, region_sizes: [u16; 3]) -> PlanBuilder {
    let mut builder = PlanBuilder::new("redis-membership", seed, level);
    let shape = builder.cluster_shape_mut();
    shape.regions.iter_mut().zip(region_sizes).for_each(|(region, size)| region.initial_node_count = size);
    shape.clock_offsets_ms.truncate(usize::from(shape.initial_node_count()));
    builder.add_short_dense_workload();
    builder
}
