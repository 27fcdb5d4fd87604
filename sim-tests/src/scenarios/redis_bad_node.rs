//! One node of three is slow, half-connected, isolated, long absent or wrong about the time.
//!
//! The region must behave like a single Redis server throughout, and its other nodes must serve again within 2 s.

use super::plan_builder::PlanBuilder;
use super::{PlanSource, Scenario};
use crate::internal::plan::{Fault, MinorityPolicy, NodeId, Plan, SimulationDetailLevel};

pub(super) const SLOW_LINK: Scenario = Scenario {
    name: "redis-slow-link",
    description: "One node's peer traffic is delayed by 350 ms. It must become unready, and the others must serve.",
    plan_source: PlanSource::Generated(|seed, level| {
        build_plan(seed, level, |_, node| vec![Fault::SlowLink { node, by_ms: 350 }])
    }),
};

pub(super) const BLOCKED_PORT: Scenario = Scenario {
    name: "redis-blocked-port",
    description: "One node's inbound peer port is blocked. It must become unready, and the others must serve.",
    plan_source: PlanSource::Generated(|seed, level| {
        build_plan(seed, level, |_, node| vec![Fault::BlockedPort { node }])
    }),
};

pub(super) const BLOCKED_FIRST_NODE: Scenario = Scenario {
    name: "redis-blocked-first-node",
    description: "A blocked port silences all links of a node. It must become unready, although a minority may serve.",
    plan_source: PlanSource::Generated(|seed, level| {
        build_plan(seed, level, |builder, _| {
            builder.cluster_shape_mut().minority = MinorityPolicy::Serve;
            // The others dial the node that bootstrapped the cluster.
            vec![Fault::BlockedPort { node: NodeId(0) }]
        })
    }),
};

pub(super) const ISOLATED_NODE: Scenario = Scenario {
    name: "redis-isolated-node",
    description: "One node reaches only its clients. It must become unready, and return no stale value.",
    plan_source: PlanSource::Generated(|seed, level| {
        build_plan(seed, level, |builder, node| {
            vec![Fault::Partition { left: vec![node], cut: builder.random_network_partition_mode() }]
        })
    }),
};

pub(super) const CUT_LINK: Scenario = Scenario {
    name: "redis-cut-link",
    description: "One link in a region is cut, in one or both directions. Locks and counters must stay exact.",
    plan_source: PlanSource::Generated(|seed, level| {
        build_plan(seed, level, |builder, from| {
            let to = neighbor(from);
            let reverse = builder.pick_either_at_random(None, Some(Fault::OneWay { from: to, to: from }));
            [Fault::OneWay { from, to }].into_iter().chain(reverse).collect()
        })
    }),
};

pub(super) const SKEWED_CLOCKS: Scenario = Scenario {
    name: "redis-skewed-clocks",
    description: "One clock is 300 ms ahead, and another 300 ms behind. Reads must return every acknowledged write.",
    plan_source: PlanSource::Generated(|seed, level| {
        build_plan(seed, level, |builder, node| {
            builder.cluster_shape_mut().clock_offsets_ms.fill(0);
            vec![
                Fault::ClockStep { node, by_ms: 300 },
                Fault::ClockStep { node: neighbor(node), by_ms: -300 },
            ]
        })
    }),
};

pub(super) const LONG_ABSENCE: Scenario = Scenario {
    name: "redis-long-absence",
    description: "One node returns after 120 days. The keys that were deleted meanwhile must stay deleted.",
    plan_source: PlanSource::Generated(|seed, level| {
        build_plan(seed, level, |builder, node| {
            // Otherwise, the deletes would still be in the logs.
            builder.use_small_replication_logs();
            vec![Fault::LongAbsence { node }]
        })
    }),
};

const NODE_COUNT: u16 = 3;

fn neighbor(node: NodeId) -> NodeId {
    NodeId((node.0 + 1) % NODE_COUNT)
}

fn build_plan(
    seed: u64,
    level: SimulationDetailLevel,
    faults: fn(&mut PlanBuilder, NodeId) -> Vec<Fault>,
) -> Plan {
    let mut builder = PlanBuilder::new("redis-bad-node", seed, level);
    builder.use_one_large_and_one_small_region(NODE_COUNT, u32::from(NODE_COUNT));
    builder.add_short_dense_workload();
    let node = builder.random_node_in_region(0);
    let start_ms = builder.random_in_range(2_000..3_000);
    for fault in faults(&mut builder, node) {
        builder.begin_step_at_ms(start_ms).ending_at_ms(start_ms + 8_000).inject_fault(fault);
    }
    builder.build()
}
