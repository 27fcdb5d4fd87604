//! The log's size limit, and the write rate from which its retention is estimated.

use std::time::Duration;

use crate::engine::EngineConfig;

/// The write rate is averaged over one to two such periods.
const RATE_PERIOD: Duration = Duration::from_secs(300);

#[derive(Clone, Copy)]
pub(super) struct RateSample {
    pub(super) at: Duration,
    pub(super) written_bytes: u64,
}

pub(in crate::engine) struct LogCapacity {
    pub(in crate::engine) retention_ms_max: u64,
    pub(super) limit_bytes: u64,
    pub(super) may_grow: bool,
    older_sample: RateSample,
    newer_sample: RateSample,
}

impl LogCapacity {
    pub(in crate::engine) fn new(config: &EngineConfig, now: Duration) -> Self {
        let sample = RateSample { at: now, written_bytes: 0 };
        Self {
            retention_ms_max: u64::MAX,
            limit_bytes: config.log_disk_bytes_max,
            may_grow: false,
            older_sample: sample,
            newer_sample: sample,
        }
    }

    pub(in crate::engine) fn limit_bytes(&self) -> u64 {
        self.limit_bytes
    }

    pub(super) fn add_sample(&mut self, sample: RateSample) {
        if sample.at.saturating_sub(self.newer_sample.at) >= RATE_PERIOD {
            self.older_sample = std::mem::replace(&mut self.newer_sample, sample);
        }
    }

    pub(super) fn retention_ms(&self, now: RateSample) -> u64 {
        let elapsed_ms = now.at.saturating_sub(self.older_sample.at).as_millis();
        let written_bytes = now.written_bytes.saturating_sub(self.older_sample.written_bytes);
        let by_size = (u128::from(self.limit_bytes) * elapsed_ms).checked_div(written_bytes.into());
        by_size.and_then(|ms| u64::try_from(ms).ok()).unwrap_or(u64::MAX).min(self.retention_ms_max)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retention_follows_the_recent_rate() {
        let mut capacity = LogCapacity::new(&EngineConfig::default(), Duration::ZERO);
        capacity.retention_ms_max = 9_000_000;
        let sample = |periods| RateSample { at: RATE_PERIOD * periods, written_bytes: 128 << 20 };
        assert_eq!(capacity.retention_ms(sample(1)), 600_000);
        capacity.add_sample(sample(1));
        capacity.add_sample(sample(2));
        assert_eq!(capacity.retention_ms(sample(2)), 9_000_000);
    }
}
