//! A node is down for longer than its peers retain their logs.
//!
//! While the node is down, its peers accept writes and revoke a session that the node stores as live. Their
//! small logs no longer contain these writes when the node returns, so digest comparison must find them.
//! After convergence, the node must never serve the revoked session again.

use super::plan_builder::PlanBuilder;
use super::{PlanSource, Scenario};
use crate::internal::plan::{Action, Fault, Plan, SimulationDetailLevel};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "outage-longer-than-log",
    description: "A node is down for longer than its peers retain their logs. Anti-entropy must repair it \
               without resurrecting a session.",
    plan_source: PlanSource::Generated(build_plan),
};

fn build_plan(seed: u64, level: SimulationDetailLevel) -> Plan {
    let mut builder = PlanBuilder::new(SCENARIO.name, seed, level);
    builder.use_small_replication_logs();
    builder.cluster_shape_mut().checkpoint_interval_ms = 1_000;
    builder.cluster_shape_mut().expired_session_retention_ms = 1_000;
    builder.cluster_shape_mut().sweep_interval_ms = 1_000;
    let node = builder.random_node();
    let region = builder.random_region();
    let session = builder.create_session_in_region(region);
    let user = builder.random_client_in_region(region);
    builder.add_background_workload();
    builder
        .begin_step_at_random_time_s(6..10)
        .with_random_duration_s(35..45)
        .inject_fault(Fault::LongOutage { node });
    builder.begin_step_at_random_time_s(20..30).send_with_client_causal_token(user, session, Action::Revoke);
    builder.build()
}
