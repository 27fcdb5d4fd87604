//! Exponential retry backoff with full jitter (Brooker, "Exponential Backoff and Jitter", AWS Architecture
//! Blog, 2015).

use std::time::Duration;

/// Returns the delay before a retry. `attempt` is 1 for the first retry, and `jitter` is a random number in
/// `[0, 1)`.
pub(crate) fn jittered_delay(attempt: u32, base_ms: u32, max_ms: u32, jitter: f64) -> Duration {
    let doubled = u64::from(base_ms) << attempt.saturating_sub(1).min(20);
    let ceiling_us = doubled.min(u64::from(max_ms)) * 1_000;
    // Wait at least half the base delay, so that a retry is never immediate.
    let floor_us = u64::from(base_ms) * 500;
    let spread_us = ceiling_us.saturating_sub(floor_us) as f64 * jitter.clamp(0.0, 1.0);
    Duration::from_micros(floor_us.min(ceiling_us) + spread_us as u64)
}

#[cfg(test)]
mod tests {
    use super::jittered_delay;

    #[test]
    fn delay_doubles_up_to_maximum() {
        let ceilings: Vec<u128> =
            (1..=8).map(|attempt| jittered_delay(attempt, 10, 500, 1.0).as_millis()).collect();
        assert_eq!(ceilings, [10, 20, 40, 80, 160, 320, 500, 500]);
    }

    #[test]
    fn jitter_stays_between_half_base_and_ceiling() {
        for attempt in [1, 3, 40, u32::MAX] {
            for unit in [0.0, 0.3, 0.999] {
                let pause = jittered_delay(attempt, 10, 500, unit).as_micros();
                assert!((5_000..=500_000).contains(&pause), "{attempt} {unit} gave {pause} us");
            }
        }
    }
}
