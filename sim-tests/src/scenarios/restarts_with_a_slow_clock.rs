//! Nodes restart while their clocks are behind those of the other regions.
//!
//! The clocks differ by several seconds, which this scenario permits. A client in a fast region writes to a
//! session, and a client in the slow region writes right afterward. The second write gets a later timestamp,
//! which is ahead of its node's clock. That node then restarts, and accepts another write before its clock
//! has caught up. The new timestamp must still be later.

use super::plan_builder::PlanBuilder;
use super::{PlanSource, Scenario};
use crate::internal::plan::{Action, Fault, Plan, SimulationDetailLevel};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "restarts-with-a-slow-clock",
    description: "Nodes whose clocks are behind restart in turn. Their timestamps must keep increasing.",
    plan_source: PlanSource::Generated(build_plan),
};

const PERMITTED_CLOCK_OFFSET_MS: u64 = 8_000;
/// How far the first region's clocks are behind true time. The other regions' clocks are ahead by the same
/// amount.
const CLOCK_SKEW_MS: i64 = 3_000;
const FIRST_RESTART_MS: u64 = 6_000;
const RESTART_INTERVAL_MS: u64 = 5_000;
/// Clients write only during this many node restarts at the start of the rolling restart. That covers every
/// node with a slow clock, because those nodes restart first.
const RESTART_COUNT_WITH_CLIENT_WRITES: u64 = 3;
const WRITES_PER_RESTART: u64 = 20;
/// How long clients pause after a restart. At first, the node leaves writes to its neighbors, whose timestamps
/// would advance its clock.
const QUIET_AFTER_RESTART_MS: u64 = 600;

fn build_plan(seed: u64, level: SimulationDetailLevel) -> Plan {
    let mut builder = PlanBuilder::new(SCENARIO.name, seed, level);
    let slow_nodes: Vec<usize> = builder.nodes_in_region(0).map(|node| usize::from(node.0)).collect();
    let settings = builder.cluster_shape_mut();
    settings.clock_offset_ms_max = PERMITTED_CLOCK_OFFSET_MS;
    for (node, offset_ms) in settings.clock_offsets_ms.iter_mut().enumerate() {
        *offset_ms = if slow_nodes.contains(&node) { -CLOCK_SKEW_MS } else { CLOCK_SKEW_MS };
    }
    let turns = u64::from(settings.initial_node_count()) + 1;
    let rolling = builder
        .begin_step_at_ms(FIRST_RESTART_MS)
        .ending_at_ms(FIRST_RESTART_MS + turns * RESTART_INTERVAL_MS);
    rolling.inject_fault(Fault::RollingRestart);
    let session = builder.create_session_in_region(0);
    for turn in 0..RESTART_COUNT_WITH_CLIENT_WRITES {
        let restart_ms = FIRST_RESTART_MS + turn * RESTART_INTERVAL_MS;
        let fast_region = builder.random_other_region(0);
        let remote_write = Action::SetAttribute { attribute_index: 0 };
        let remote_client = builder.random_client_in_region(fast_region);
        builder.begin_step_at_ms(restart_ms - 800).send_with_client_causal_token(
            remote_client,
            session,
            remote_write,
        );
        // Requests go to the region's nodes in turn. Vary how many precede the restart, so that the next one
        // sometimes reaches the restarted node before another node's write has advanced its clock.
        let first_write_ms = restart_ms - 100 * builder.random_in_range(3..6);
        for write in 0..WRITES_PER_RESTART {
            let user = builder.random_client_in_region(0);
            let mut at_ms = first_write_ms + write * 100 + builder.random_in_range(0..100);
            if at_ms >= restart_ms {
                at_ms += QUIET_AFTER_RESTART_MS;
            }
            builder.begin_step_at_ms(at_ms).send_with_client_causal_token(
                user,
                session,
                Action::SetAttribute { attribute_index: 1 },
            );
        }
    }
    builder.build()
}
