//! Links stall one at a time, and recover in a different order.
//!
//! A stalled link holds its messages until it recovers. Both orders are random, so the cluster passes through
//! many partially connected states. Afterward, all replicas must converge, and new requests must succeed
//! everywhere.

use super::plan_builder::PlanBuilder;
use super::{PlanSource, Scenario};
use crate::internal::plan::{Fault, Plan, SimulationDetailLevel};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "swizzle-clog",
    description: "Links stall one by one and recover in a different order. All replicas must converge.",
    plan_source: PlanSource::Generated(build_plan),
};

/// The network links stall one after another at this interval, and later recover at the same interval.
const LINK_STALL_OR_RECOVERY_INTERVAL_MS: u64 = 1_500;
const FIRST_LINK_STALL_AT_MS: u64 = 8_000;
const FIRST_LINK_RECOVERY_AT_MS: u64 = 32_000;

fn build_plan(seed: u64, level: SimulationDetailLevel) -> Plan {
    let mut builder = PlanBuilder::new(SCENARIO.name, seed, level);
    builder.add_background_workload();
    let senders = builder.shuffled_nodes();
    let receivers = builder.shuffled_nodes();
    let links: Vec<_> = senders.into_iter().zip(receivers).filter(|(from, to)| from != to).collect();
    let mut recovery_order: Vec<u64> = (0..links.len() as u64).collect();
    for last in (1..recovery_order.len()).rev() {
        let other = builder.random_in_range(0..last as u64 + 1) as usize;
        recovery_order.swap(last, other);
    }
    for (turn, ((from, to), heal)) in (0..).zip(links.into_iter().zip(recovery_order)) {
        let clogged =
            builder.begin_step_at_ms(FIRST_LINK_STALL_AT_MS + turn * LINK_STALL_OR_RECOVERY_INTERVAL_MS);
        clogged
            .ending_at_ms(FIRST_LINK_RECOVERY_AT_MS + heal * LINK_STALL_OR_RECOVERY_INTERVAL_MS)
            .inject_fault(Fault::Clog { from, to });
    }
    builder.build()
}
