//! A record becomes corrupt on the only disk that still stores it.
//!
//! One node is powered off while short-lived sessions expire and the other nodes delete them. The node
//! restarts in isolation, so it deletes nothing. Then a bit flips in one of its records, which the node
//! detects when users read their sessions. No peer can repair the record. The node must not wait for a
//! repair, because its peers have already deleted the record.

use super::plan_builder::PlanBuilder;
use super::{PlanSource, Scenario};
use crate::internal::plan::{Action, Consistency, Fault, Plan, SimulationDetailLevel};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "damaged-when-all-others-dropped-it",
    description: "A record is corrupted after all other replicas have deleted it. The node must not wait for a \
               repair.",
    plan_source: PlanSource::Generated(build_plan),
};

const SESSION_LIFETIME_MS: u64 = 20_000;
const SESSION_COUNT: usize = 12;
const NODE_RESTART_AT_MS: u64 = 30_000;
const BIT_FLIP_AT_MS: u64 = 36_000;
const READS_START_MS: u64 = 46_000;
const NETWORK_PARTITION_END_MS: u64 = 50_000;

/// How many times each session is read, so that the reads reach every replica in the region.
const READS_PER_SESSION: u64 = 4;

fn build_plan(seed: u64, level: SimulationDetailLevel) -> Plan {
    let mut builder = PlanBuilder::new(SCENARIO.name, seed, level);
    let settings = builder.cluster_shape_mut();
    settings.absolute_timeout_ms = SESSION_LIFETIME_MS;
    settings.expired_session_retention_ms = 500;
    settings.sweep_interval_ms = 1_000;
    let node = builder.random_node();
    let node_region = builder.region_of(node);
    for _ in 0..SESSION_COUNT {
        let region = builder.random_region();
        let session = builder.create_session_in_region(region);
        let user = builder.random_client_in_region(region);
        let at_ms = builder.random_in_range(4_000..8_000);
        builder.begin_step_at_ms(at_ms).send_with_client_causal_token(
            user,
            session,
            Action::SetAttribute { attribute_index: 0 },
        );
        for read in 0..READS_PER_SESSION {
            let reader = builder.random_client_in_region(node_region);
            builder.begin_step_at_ms(READS_START_MS + 200 * read).send_with_consistency(
                reader,
                session,
                Action::Read,
                Consistency::LocalOne,
            );
        }
    }
    builder
        .begin_step_at_random_time_s(12..16)
        .ending_at_ms(NODE_RESTART_AT_MS)
        .inject_fault(Fault::PowerLoss { node, torn: false });
    let left = vec![node];
    let partition_mode = builder.random_network_partition_mode();
    builder
        .begin_step_at_ms(NODE_RESTART_AT_MS - 1_000)
        .ending_at_ms(NETWORK_PARTITION_END_MS)
        .inject_fault(Fault::Partition { left, cut: partition_mode });
    builder.begin_step_at_ms(BIT_FLIP_AT_MS).inject_fault(Fault::BitFlip { node });
    builder.build()
}
