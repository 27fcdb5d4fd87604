//! Nodes join while the Raft log is compacted frequently.
//!
//! Disks are slow, and each node takes a Raft snapshot every few log entries. Nodes join one at a time, while
//! others lose power to force leader changes. If a leader has just purged the entries that a new node needs,
//! it must send its snapshot instead. Otherwise, the new node's log would have a gap.

use super::plan_builder::PlanBuilder;
use super::{PlanSource, Scenario};
use crate::internal::plan::{Fault, NodeId, Plan, SimulationDetailLevel};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "newcomers-and-a-short-log",
    description: "Nodes join while disks are slow and the Raft log is compacted often. All must agree on the \
               membership (use --level full).",
    plan_source: PlanSource::Generated(build_plan),
};

const JOINING_NODE_COUNT: u64 = 4;

fn build_plan(seed: u64, level: SimulationDetailLevel) -> Plan {
    let mut builder = PlanBuilder::new(SCENARIO.name, seed, level);
    let entries = builder.random_in_range(2..6);
    builder.cluster_shape_mut().raft_entries_between_snapshots = Some(entries);
    let nodes = builder.cluster_shape_mut().initial_node_count();
    builder.add_background_workload();
    for node in (0..nodes).map(NodeId) {
        let by_ms = builder.random_in_range(5..60);
        builder.begin_step_at_ms(4_000).ending_at_ms(58_000).inject_fault(Fault::SlowDisk { node, by_ms });
    }
    for newcomer in 0..JOINING_NODE_COUNT {
        let region = builder.random_region();
        let at_ms = 6_000 + newcomer * 11_000;
        builder.begin_step_at_ms(at_ms).with_random_duration_s(8..10).inject_fault(Fault::AddNode { region });
        let node = builder.random_node();
        builder
            .begin_step_at_ms(at_ms + 5_000)
            .with_random_duration_s(1..3)
            .inject_fault(Fault::PowerLoss { node, torn: false });
    }
    builder.build()
}
