//! The seeded random number generator that is used to generate plans.

use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};

use super::super::SimulationDetailLevel;

/// Later plan versions draw the same random numbers as this one. A change to one part of the generator then leaves
/// the other plans, and the seeds in `detecting-plans.toml`, as they are.
const LAST_RESEEDED_VERSION: u32 = 5;

/// Selects an independent stream of random numbers. Each part of a plan has its own stream.
#[derive(Clone, Copy, Debug)]
pub(super) enum RngStream {
    ClusterShape,
    Faults,
    Operations,
    SessionPolicy,
    RedisWorkload,
    Races,
    Admission,
}

/// A deterministic random number generator, with helpers for the distributions that plans use.
pub(super) struct PlanRng(StdRng);

impl PlanRng {
    pub(super) fn new(version: u32, seed: u64, level: SimulationDetailLevel, stream: RngStream) -> Self {
        let mut bytes = [0; 32];
        bytes[..8].copy_from_slice(&seed.to_le_bytes());
        bytes[8..12].copy_from_slice(&version.min(LAST_RESEEDED_VERSION).to_le_bytes());
        bytes[12] = match level {
            SimulationDetailLevel::Core => 1,
            SimulationDetailLevel::FullStack => 2,
        };
        bytes[13] = match stream {
            RngStream::ClusterShape => 1,
            RngStream::Faults => 2,
            RngStream::Operations => 3,
            RngStream::SessionPolicy => 4,
            RngStream::RedisWorkload => 5,
            RngStream::Races => 6,
            RngStream::Admission => 7,
        };
        Self(StdRng::from_seed(bytes))
    }

    /// Returns a uniformly distributed number from `min` to `max`, inclusive.
    pub(super) fn sample_uniform(&mut self, min: u64, max: u64) -> u64 {
        self.0.random_range(min..=max.max(min))
    }

    /// Returns a log-uniformly distributed number from `min` to `max`, so every order of magnitude is equally
    /// likely.
    pub(super) fn sample_log_uniform(&mut self, min: u64, max: u64) -> u64 {
        let low = min.max(1) as f64;
        let high = max.max(min).max(1) as f64;
        let sample = (low.ln() + (high.ln() - low.ln()) * self.0.random::<f64>()).exp();
        (sample.round() as u64).clamp(min, max.max(min))
    }

    /// Returns true with a probability of `percent` percent.
    pub(super) fn gen_bool_with_percent_chance(&mut self, percent: u64) -> bool {
        self.sample_uniform(1, 100) <= percent
    }

    /// Returns a uniformly distributed number from `-max` to `max`, inclusive.
    pub(super) fn sample_uniform_signed(&mut self, max: i64) -> i64 {
        self.0.random_range(-max..=max)
    }

    /// Picks a random item, or returns `None` if `items` is empty.
    pub(super) fn pick<T: Copy>(&mut self, items: &[T]) -> Option<T> {
        let last = items.len().checked_sub(1)?;
        items.get(self.sample_uniform(0, last as u64) as usize).copied()
    }

    /// Picks a random item, or returns `default` if `items` is empty.
    pub(super) fn pick_or<T: Copy>(&mut self, items: &[T], default: T) -> T {
        self.pick(items).unwrap_or(default)
    }

    /// Picks an item with a probability proportional to its weight, or returns `None` if all weights are
    /// zero.
    pub(super) fn pick_weighted<T: Copy>(&mut self, items: &[(T, u64)]) -> Option<T> {
        let sum: u64 = items.iter().map(|(_, weight)| weight).sum();
        let mut remaining = self.sample_uniform(1, sum.max(1));
        items.iter().find_map(|&(value, weight)| {
            if weight >= remaining {
                return Some(value);
            }
            remaining -= weight;
            None
        })
    }
}
