//! Generates a random plan from a seed.
//!
//! The generator uses swarm testing: each seed decides which fault classes are enabled, and how frequent each
//! one is ("Swarm Testing", Groce et al., ISSTA 2012).
//!
//! Tests fail unless the plans contain every session, directory and token RPC, every other RPC that changes
//! the cluster, and every Redis command that writes. OIDC logouts run only at the core level. Tokens, change
//! feeds, Redis clients, access rules and admission races run only at the full level.
//!
//! `--plan-version` does not detect changes to the Redis workload. Version 6 generates the current plans
//! without admission races, and saved plans from version 4 onward still run.

mod admission;
mod fault_parameters;
mod faults;
mod operations;
mod race_actions;
mod races;
mod redis;
mod redis_commits;
mod request_mix;
mod reservations;
mod rng;
mod shape;

pub(crate) use self::admission::generate_admission_races;
pub use self::admission::{ALL_WORKLOADS_SCENARIO, PLAN_VERSION_WITHOUT_ADMISSION, has_admission_workload};
pub(crate) use self::redis::REDIS_SCENARIO_PREFIX;
pub use self::redis::{generate_redis_tasks, has_redis_workload};
use self::rng::{PlanRng, RngStream};
use super::{FaultClass, PLAN_VERSION, Plan, SimulationDetailLevel};

/// Generates a random simulation plan (cluster, workload and faults) from `seed`. `level` selects whether
/// whole nodes or only their core logic will be simulated.
///
/// The cluster, faults and operations each use a separate random number generator, so changing how one is
/// generated does not shift the random numbers of the others.
#[must_use]
pub fn generate_simulation_plan(seed: u64, level: SimulationDetailLevel) -> Plan {
    let mut rng = PlanRng::new(PLAN_VERSION, seed, level, RngStream::ClusterShape);
    let (chaos_duration_ms, converge_ms_max) = match level {
        SimulationDetailLevel::Core => (rng.sample_uniform(8_000, 26_000), 30_000),
        SimulationDetailLevel::FullStack => (rng.sample_uniform(60_000, 75_000), 60_000),
    };
    let mut shape = shape::generate_cluster_shape(&mut rng, level, chaos_duration_ms);
    shape.log_age_ms_max =
        rng.gen_bool_with_percent_chance(15).then(|| rng.sample_log_uniform(2_000, 20_000));
    let mut rng = PlanRng::new(PLAN_VERSION, seed, level, RngStream::Faults);
    let faults = faults::generate_faults(&mut rng, level, &shape, chaos_duration_ms);
    if faults.iter().any(|planned| planned.fault.class() == FaultClass::LongOutage) {
        shape::use_smallest_replication_log(&mut shape);
    }
    let mut rng = PlanRng::new(PLAN_VERSION, seed, level, RngStream::SessionPolicy);
    shape.sessions_per_principal_max = rng.gen_bool_with_percent_chance(15).then(|| rng.sample_uniform(1, 3));
    let mut rng = PlanRng::new(PLAN_VERSION, seed, level, RngStream::Operations);
    let operations = operations::generate_operations(&mut rng, level, &shape, chaos_duration_ms);
    let scenario = None;
    let mut plan = Plan {
        version: PLAN_VERSION,
        seed,
        level,
        scenario,
        shape,
        chaos_duration_ms,
        converge_ms_max,
        operations,
        faults,
    };
    add_login_races(&mut plan, 0);
    plan
}

/// Adds sessions on which logins and logouts race. Each `batch` adds different ones, with their own clients.
pub(crate) fn add_login_races(plan: &mut Plan, batch: u64) {
    races::add_races(
        plan,
        PlanRng::new(PLAN_VERSION, plan.seed ^ (batch << 32), plan.level, RngStream::Races),
    );
}

#[cfg(test)]
mod tests;
