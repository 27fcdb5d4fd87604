//! Records and shards are dropped once they seem unused. None that is still needed may be among them.

use super::plan_builder::PlanBuilder;
use super::{PlanSource, Scenario};
use crate::internal::plan::{Fault, Plan, SimulationDetailLevel};

pub(crate) const WEEKS: Scenario = Scenario {
    name: "redis-weeks",
    description: "Two weeks pass with outages, an old disk snapshot, restores and erasures. Expired sessions must be \
                  collected, lists must stay exact, and nothing may come back.",
    plan_source: PlanSource::Generated(|seed, level| build_plan(WEEKS.name, 0, seed, level)),
};

pub(crate) const SHRINKING_SETS: Scenario = Scenario {
    name: "redis-shrinking-sets",
    description: "One region detaches the empty shards of sets while another adds to them. No member may be lost.",
    plan_source: PlanSource::Generated(|seed, level| build_plan(SHRINKING_SETS.name, 3, seed, level)),
};

/// With more nodes than replicas, no node of the first region has a whole session list.
const NODE_COUNT: u16 = 4;
const REPLICAS_PER_REGION: u32 = 3;

fn build_plan(name: &str, web_users_per_region: u16, seed: u64, level: SimulationDetailLevel) -> Plan {
    let mut builder = PlanBuilder::new(name, seed, level);
    builder.use_one_large_and_one_small_region(NODE_COUNT, REPLICAS_PER_REGION);
    builder.cluster_shape_mut().redis_web_users_per_region = web_users_per_region;
    builder.add_background_workload();
    // The delay widens the races between the regions.
    builder.begin_step_at_ms(0).with_random_duration_s(50..59).inject_fault(Fault::Delay { extra_ms: 100 });
    builder.build()
}
