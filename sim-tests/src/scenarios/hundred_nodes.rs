//! The largest simulated cluster, with five regions of 20 nodes. A full-level simulation has only two nodes
//! per region, because it runs whole nodes with TLS on every connection, which is slow.

use super::plan_builder::PlanBuilder;
use super::{PlanSource, Scenario};
use crate::internal::plan::{Fault, Plan, SimRegionConfig, SimulationDetailLevel};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "hundred-nodes",
    description: "100 nodes in 5 regions (10 nodes at the full level) lose a zone and a node, and one region is \
               partitioned. All replicas must converge.",
    plan_source: PlanSource::Generated(build_plan),
};

fn build_plan(seed: u64, level: SimulationDetailLevel) -> Plan {
    let mut builder = PlanBuilder::new(SCENARIO.name, seed, level);
    let initial_node_count = if level == SimulationDetailLevel::Core { 20 } else { 2 };
    let shape = builder.cluster_shape_mut();
    shape.regions = ["eu", "us", "ap", "sa", "af"]
        .map(|name| SimRegionConfig { name: name.into(), initial_node_count })
        .into();
    (shape.partition_count, shape.replicas_per_region, shape.client_count) =
        (64, u32::from(initial_node_count.min(3)), 10);
    shape.clock_offsets_ms = shape
        .clock_offsets_ms
        .iter()
        .copied()
        .cycle()
        .take(usize::from(shape.initial_node_count()))
        .collect();
    builder.add_background_workload();
    let region = builder.random_region();
    let partition_mode = builder.random_network_partition_mode();
    builder
        .begin_step_at_random_time_s(10..20)
        .with_random_duration_s(10..20)
        .inject_fault(Fault::RegionCut { region, cut: partition_mode });
    let node = builder.random_node();
    builder
        .begin_step_at_random_time_s(15..30)
        .with_random_duration_s(5..15)
        .inject_fault(Fault::ZoneLoss { node });
    let node = builder.random_node();
    builder
        .begin_step_at_random_time_s(46..50)
        .with_random_duration_s(2..5)
        .inject_fault(Fault::PowerLoss { node, torn: true });
    builder.build()
}
