//! One node in each region runs out of disk space, one region at a time.
//!
//! A node with a full disk must acknowledge no writes and report that it is not ready, so that its neighbors
//! serve the requests. When space is available again, the node restarts from the data that it had synced, and
//! catches up.

use super::plan_builder::PlanBuilder;
use super::{PlanSource, Scenario};
use crate::internal::plan::{Fault, NodeId, Plan, SimulationDetailLevel};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "disk-full",
    description: "One node in each region runs out of disk space in turn. It must acknowledge no writes, and \
               catch up later.",
    plan_source: PlanSource::Generated(build_plan),
};

fn build_plan(seed: u64, level: SimulationDetailLevel) -> Plan {
    let mut builder = PlanBuilder::new(SCENARIO.name, seed, level);
    builder.add_background_workload();
    let mut first_node = 0;
    let regions: Vec<u16> =
        builder.cluster_shape_mut().regions.iter().map(|region| region.initial_node_count).collect();
    for (turn, nodes) in (0..).zip(regions) {
        let node = NodeId(first_node + builder.random_in_range(0..u64::from(nodes)) as u16);
        first_node += nodes;
        let from_s = 8 + 15 * turn;
        builder
            .begin_step_at_random_time_s(from_s..from_s + 4)
            .with_random_duration_s(5..10)
            .inject_fault(Fault::DiskFull { node });
    }
    builder.build()
}
