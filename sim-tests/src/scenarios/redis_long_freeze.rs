//! A node must catch up before it serves a Redis read.
//!
//! A node serves Redis reads from its own copy only while the other nodes in its region grant it a lease.
//! After a short outage, they send the missed writes before the next lease. In this scenario, the node is
//! paused for longer than its peers retain their logs. It therefore needs a state transfer, and the leases
//! arrive long before the writes.

use super::plan_builder::PlanBuilder;
use super::{PlanSource, Scenario};
use crate::internal::plan::{Fault, NodeId, Plan, SimulationDetailLevel};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "redis-long-freeze",
    description: "A node is paused until it needs a state transfer. Its Redis reads must return the writes that \
               it missed.",
    plan_source: PlanSource::Generated(build_plan),
};

const NODE_COUNT: u16 = 3;
const NODE_PAUSE_COUNT: u64 = 2;
const NODE_PAUSE_INTERVAL_MS: u64 = 28_000;

fn build_plan(seed: u64, level: SimulationDetailLevel) -> Plan {
    let mut builder = PlanBuilder::new(SCENARIO.name, seed, level);
    builder.use_one_large_and_one_small_region(NODE_COUNT, u32::from(NODE_COUNT));
    builder.use_small_replication_logs();
    builder.cluster_shape_mut().checkpoint_interval_ms = 1_000;
    builder.add_background_workload();
    for number in 0..NODE_PAUSE_COUNT {
        let start_ms = 3_000 + number * NODE_PAUSE_INTERVAL_MS;
        let end_ms = start_ms + builder.random_in_range(20_000..23_000);
        let frozen = builder.random_node_in_region(0);
        builder.begin_step_at_ms(start_ms).ending_at_ms(end_ms).inject_fault(Fault::Pause { node: frozen });
        // Restart a neighbor to empty its send buffer, which could otherwise still deliver the missed writes.
        let neighbor = NodeId((frozen.0 + builder.random_in_range(1..3) as u16) % NODE_COUNT);
        let crash = Fault::PowerLoss { node: neighbor, torn: false };
        builder.begin_step_at_ms(end_ms - 3_000).ending_at_ms(end_ms - 2_000).inject_fault(crash);
    }
    builder.build()
}
