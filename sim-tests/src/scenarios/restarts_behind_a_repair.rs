//! A replica restarts after read repair has put it ahead of the rest of its region.
//!
//! In each round, the links from one region to a node stall, and a user writes in the first region. A client
//! in the second region immediately reads from all replicas. Then that region is partitioned and loses power, so
//! one replica may restart with the repaired record, and cannot fetch the log entry for the write. Another client
//! reads from each replica in turn. Because of its causal token, no replica may return older data than that
//! client has already seen.

use super::plan_builder::PlanBuilder;
use super::{PlanSource, Scenario};
use crate::internal::plan::{Action, Consistency, Fault, NetworkPartitionMode, Plan, SimulationDetailLevel};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "restarts-behind-a-repair",
    description: "Read repair puts one replica ahead, and it restarts. With a causal token, later reads must \
               not return older data.",
    plan_source: PlanSource::Generated(build_plan),
};

const NODE_RESTART_COUNT: u64 = 4;

/// How many reads follow each restart. It is enough for the reads to reach every replica in the region
/// several times.
const READS_PER_RESTART: u64 = 12;

fn build_plan(seed: u64, level: SimulationDetailLevel) -> Plan {
    let mut builder = PlanBuilder::new(SCENARIO.name, seed, level);
    builder.cluster_shape_mut().checkpoint_interval_ms = 100;
    let home_region = builder.random_region();
    let remote_region = builder.random_other_region(home_region);
    let session = builder.create_session_in_region(home_region);
    for round in 0..NODE_RESTART_COUNT {
        let begin_ms = 4_000 + round * 14_000;
        // In some round, the stalled node is the one that relays the write within its region.
        let receivers: Vec<_> = builder.nodes_in_region(remote_region).collect();
        let to = receivers[round as usize % receivers.len()];
        for from in builder.nodes_in_region(home_region).collect::<Vec<_>>() {
            builder
                .begin_step_at_ms(begin_ms)
                .ending_at_ms(begin_ms + 3_500)
                .inject_fault(Fault::Clog { from, to });
        }
        let writer = builder.random_client_in_region(home_region);
        let repair_client = builder.random_client_in_region(remote_region);
        let set = Action::SetAttribute { attribute_index: (round % 2) as u8 };
        let at_ms = begin_ms + 200 + builder.random_in_range(0..50);
        builder.begin_step_at_ms(at_ms).send_with_consistency(writer, session, set, Consistency::LocalQuorum);
        let repair_read_ms = at_ms + builder.random_in_range(60..120);
        builder.begin_step_at_ms(repair_read_ms).send_with_consistency(
            repair_client,
            session,
            Action::Read,
            Consistency::All,
        );
        let down_ms = repair_read_ms + builder.random_in_range(250..500);
        // A node that can reach the writer catches up before it serves, which would hide a forgotten repair.
        let partition = Fault::RegionCut { region: remote_region, cut: NetworkPartitionMode::Drop };
        builder.begin_step_at_ms(down_ms - 100).ending_at_ms(down_ms + 9_000).inject_fault(partition);
        let power_loss = Fault::RegionPowerLoss { region: remote_region };
        builder.begin_step_at_ms(down_ms).ending_at_ms(down_ms + 200).inject_fault(power_loss);
        let reader = builder.random_client_in_region(remote_region);
        // Until its nodes stop waiting for their peers, the client would fail over to another region.
        for read in 0..READS_PER_RESTART {
            builder.begin_step_at_ms(down_ms + 6_000 + read * 200).send_with_client_causal_token(
                reader,
                session,
                Action::Read,
            );
        }
    }
    builder.build()
}
