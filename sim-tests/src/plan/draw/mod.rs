//! Generates a random plan from a seed.
//!
//! The generator uses swarm testing: each seed decides which fault classes are enabled, and how frequent each
//! one is ("Swarm Testing", Groce et al., ISSTA 2012).

mod action;
mod dice;
mod fault;
mod faults;
mod operations;
mod redis;
mod shape;
mod taken;

use self::dice::{Dice, Stream};
pub use self::redis::{has_redis_workload, redis_steps};
use super::{FaultClass, Level, PLAN_VERSION, Plan};

/// Generates the random plan for a seed and simulation level.
///
/// The cluster shape, faults and operations each have their own random number generator, so a change to how
/// one of them is generated does not shift the random numbers of the others.
#[must_use]
pub fn draw(seed: u64, level: Level) -> Plan {
    let mut dice = Dice::new(PLAN_VERSION, seed, level, Stream::Shape);
    let (chaos_ms, converge_ms_max) = match level {
        Level::Core => (dice.between(8_000, 26_000), 30_000),
        Level::Full => (dice.between(60_000, 75_000), 60_000),
    };
    let mut shape = shape::draw(&mut dice, level, chaos_ms);
    let mut dice = Dice::new(PLAN_VERSION, seed, level, Stream::Faults);
    let faults = faults::draw(&mut dice, level, &shape, chaos_ms);
    if faults.iter().any(|planned| planned.fault.class() == FaultClass::LongOutage) {
        shape::shorten_log(&mut shape);
    }
    let mut dice = Dice::new(PLAN_VERSION, seed, level, Stream::Policy);
    shape.sessions_max = dice.percent(15).then(|| dice.between(1, 3));
    let mut dice = Dice::new(PLAN_VERSION, seed, level, Stream::Operations);
    let operations = operations::draw(&mut dice, level, &shape, chaos_ms);
    let scenario = None;
    Plan {
        version: PLAN_VERSION,
        seed,
        level,
        scenario,
        shape,
        chaos_ms,
        converge_ms_max,
        operations,
        faults,
    }
}

#[cfg(test)]
mod tests;
