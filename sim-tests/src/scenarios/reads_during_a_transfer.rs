//! Clients read from a replica while it receives a state transfer.
//!
//! A node is away for longer than its peers retain their logs, so it needs a transfer, which arrives in small
//! chunks over slow links. When the node returns, its neighbors are partitioned from the cluster and have
//! stale data, because another region continued to write. Clients read from the node during the transfer, and
//! then from its stale neighbors. Because of the causal tokens, no read may return older data than its client
//! has already seen.

use super::plan_builder::PlanBuilder;
use super::{PlanSource, Scenario};
use crate::internal::plan::{Action, Fault, LatencyRange, NetworkPartitionMode, Plan, SimulationDetailLevel};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "reads-during-a-transfer",
    description: "Users read from a node during a state transfer. With a causal token, reads at other nodes \
               must not return older data.",
    plan_source: PlanSource::Generated(build_plan),
};

const SESSION_COUNT: usize = 100;
const SESSIONS_READ_DURING_TRANSFER: usize = 12;
const NETWORK_PARTITION_START_MS: u64 = 6_500;
/// When writes to the other sessions start to push the earlier writes out of the logs.
const LOG_OVERFLOW_START_MS: u64 = 15_000;
const NODE_RESTART_AT_MS: u64 = 45_000;

fn build_plan(seed: u64, level: SimulationDetailLevel) -> Plan {
    let mut builder = PlanBuilder::new(SCENARIO.name, seed, level);
    builder.use_small_replication_logs();
    let settings = builder.cluster_shape_mut();
    (settings.partition_count, settings.client_count) = (1, 18);
    settings.transfer_chunk_bytes_max = Some(4 << 10);
    settings.peer_buffer_bytes_max = 4 << 10;
    settings.lan_latency = LatencyRange { latency_us_min: 20_000, latency_us_max: 60_000 };
    let down_node = builder.random_node();
    let reader_region = builder.region_of(down_node);
    let left = builder.nodes_in_region(reader_region).filter(|node| *node != down_node).collect();
    let writer_region = builder.random_other_region(reader_region);
    let sessions: Vec<_> =
        (0..SESSION_COUNT).map(|_| builder.create_session_in_region(writer_region)).collect();
    // Only the other region writes. A write at the absent node would be in every token that the node issues, and
    // would keep its neighbors from responding at all.
    for (number, session) in (0..200).zip(sessions[SESSIONS_READ_DURING_TRANSFER..].iter().cycle()) {
        let writer = builder.random_client_in_region(writer_region);
        let set = Action::SetAttribute { attribute_index: 2 };
        builder
            .begin_step_at_ms(LOG_OVERFLOW_START_MS + number * 100)
            .send_with_client_causal_token(writer, *session, set);
    }
    // A restarted node serves only after its transfer, but a partitioned one serves throughout.
    let partition = Fault::Partition { left: vec![down_node], cut: NetworkPartitionMode::Drop };
    let outage = builder.pick_either_at_random(partition, Fault::LongOutage { node: down_node });
    builder.begin_step_at_ms(6_000).ending_at_ms(NODE_RESTART_AT_MS).inject_fault(outage);
    builder
        .begin_step_at_ms(NODE_RESTART_AT_MS)
        .ending_at_ms(52_000)
        .inject_fault(Fault::Delay { extra_ms: 200 });
    let partition_mode = builder.random_network_partition_mode();
    builder
        .begin_step_at_ms(NETWORK_PARTITION_START_MS)
        .ending_at_ms(59_000)
        .inject_fault(Fault::Partition { left, cut: partition_mode });
    for session in &sessions[..SESSIONS_READ_DURING_TRANSFER] {
        let writer = builder.random_client_in_region(writer_region);
        let reader = builder.random_client_in_region(reader_region);
        let set = Action::SetAttribute { attribute_index: builder.random_in_range(0..2) as u8 };
        let at_ms = builder.random_in_range(NETWORK_PARTITION_START_MS + 500..LOG_OVERFLOW_START_MS);
        builder.begin_step_at_ms(at_ms).send_with_client_causal_token(writer, *session, set);
        let mut at_ms = NODE_RESTART_AT_MS + builder.random_in_range(0..200);
        while at_ms < NODE_RESTART_AT_MS + 6_000 {
            builder.begin_step_at_ms(at_ms).send_with_client_causal_token(reader, *session, Action::Read);
            at_ms += 200;
        }
    }
    builder.build()
}
