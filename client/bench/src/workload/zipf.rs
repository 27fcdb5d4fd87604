//! The Zipf distribution that chooses the session for each operation.

use rand::Rng;

/// A Zipf distribution: rank k (starting at 1) has a probability proportional to 1/k^exponent. Sampling uses
/// a binary search over the cumulative weights.
#[derive(Clone, Debug)]
pub(crate) struct ZipfDistribution {
    cumulative_weights: Vec<f64>,
}

impl ZipfDistribution {
    /// Creates a distribution over `ranks` items (at least one). A higher `exponent` favors the first items
    /// more, and 0 gives a uniform distribution.
    pub(crate) fn new(ranks: usize, exponent: f64) -> Self {
        let mut sum = 0.0;
        let weight = |rank: usize| {
            sum += (rank as f64).powf(-exponent);
            sum
        };
        Self { cumulative_weights: (1..=ranks.max(1)).map(weight).collect() }
    }

    /// Returns the zero-based index of a random item. Index 0 is the most likely.
    pub(crate) fn sample(&self, rng: &mut impl Rng) -> usize {
        let total = self.cumulative_weights.last().copied().unwrap_or(0.0);
        let point = rng.random::<f64>() * total;
        self.cumulative_weights.partition_point(|sum| *sum <= point).min(self.cumulative_weights.len() - 1)
    }
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng;
    use rand::rngs::StdRng;

    use super::*;

    fn sample_counts_by_rank(exponent: f64) -> Vec<u32> {
        let zipf = ZipfDistribution::new(10, exponent);
        let mut rng = StdRng::seed_from_u64(1);
        let mut counts = vec![0; 10];
        for _ in 0..100_000 {
            counts[zipf.sample(&mut rng)] += 1;
        }
        counts
    }

    #[test]
    fn exponent_0_is_uniform() {
        assert!(sample_counts_by_rank(0.0).iter().all(|count| (9_500..10_500).contains(count)));
    }

    #[test]
    fn exponent_1_makes_second_rank_half_as_likely_as_first() {
        let counts = sample_counts_by_rank(1.0);
        // The tenth harmonic number is 2.929.
        assert!((33_500..34_800).contains(&counts[0]), "{counts:?}");
        assert!((16_600..17_600).contains(&counts[1]), "{counts:?}");
    }
}
