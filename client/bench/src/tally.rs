//! Counts the successes, failures and latencies of one run of a load generator.

use std::collections::BTreeMap;
use std::time::Duration;

use hdrhistogram::Histogram;
use sojourn_toolkit::error::CliError;

use crate::workload::new_latency_histogram;

/// The names and quantiles of the percentiles that latency results report.
pub(crate) const PERCENTILES: [(&str, f64); 3] = [("p50", 0.5), ("p99", 0.99), ("p99.9", 0.999)];
/// The failure reason of a request that was still unanswered at the end of a run.
pub(crate) const NO_REPLY: &str = "unanswered at the end";
/// The failure reason of a request that was not sent, because the server had stopped reading.
pub(crate) const DROPPED_BY_CLIENT: &str = "dropped by the client under backpressure";
/// The failure reason of a request that the load generator was too slow to send.
pub(crate) const NOT_SENT_IN_TIME: &str = "not sent in time by the load generator";

/// The latencies of a set of requests.
#[derive(Debug)]
pub(crate) struct Latencies(Histogram<u64>);

impl Latencies {
    /// Creates an empty set.
    pub(crate) fn new() -> Result<Self, CliError> {
        let histogram = new_latency_histogram();
        histogram.map(Self).map_err(|error| CliError::Other(format!("cannot create a histogram: {error}")))
    }

    /// Records `count` requests with the same latency.
    pub(crate) fn record(&mut self, latency: Duration, count: u64) {
        if count > 0 {
            self.0.saturating_record_n(u64::try_from(latency.as_micros()).unwrap_or(u64::MAX), count);
        }
    }

    /// Returns the number of recorded requests.
    pub(crate) fn count(&self) -> u64 {
        self.0.len()
    }

    /// Returns the number of recorded requests that took at most `limit`.
    pub(crate) fn count_within(&self, limit: Duration) -> u64 {
        self.0.count_between(0, u64::try_from(limit.as_micros()).unwrap_or(u64::MAX))
    }

    /// Returns the latency at `quantile` in milliseconds.
    ///
    /// # Errors
    /// Fails if nothing was recorded, because a latency of 0 would look like a result.
    pub(crate) fn quantile_ms(&self, quantile: f64) -> Result<f64, CliError> {
        if self.0.is_empty() {
            return Err(CliError::Other("no request succeeded during the measurement".into()));
        }
        Ok(self.0.value_at_quantile(quantile) as f64 / 1e3)
    }

    /// Returns the latency at each of [`PERCENTILES`] in milliseconds. Fails if nothing was recorded.
    pub(crate) fn percentiles_ms(&self) -> Result<[f64; 3], CliError> {
        let [first, second, third] = PERCENTILES.map(|(_, quantile)| self.quantile_ms(quantile));
        Ok([first?, second?, third?])
    }
}

/// The outcomes of the requests in one run.
#[derive(Debug)]
pub(crate) struct Tally {
    /// The latencies of the requests that succeeded, excluding the warm-up.
    pub(crate) latencies: Latencies,
    /// The number of requests that succeeded, including the warm-up.
    pub(crate) success_count: u64,
    failure_counts_by_reason: BTreeMap<String, u64>,
}

impl Tally {
    /// Creates a tally with no requests.
    pub(crate) fn new() -> Result<Self, CliError> {
        Ok(Self { latencies: Latencies::new()?, success_count: 0, failure_counts_by_reason: BTreeMap::new() })
    }

    /// Records a successful request. `latency` is `None` during the warm-up.
    pub(crate) fn record_success(&mut self, latency: Option<Duration>) {
        self.success_count += 1;
        if let Some(latency) = latency {
            self.latencies.record(latency, 1);
        }
    }

    /// Records `count` requests that failed for `reason`.
    pub(crate) fn record_failures(&mut self, reason: &str, count: u64) {
        if let Some(total) = self.failure_counts_by_reason.get_mut(reason) {
            *total += count;
        } else if count > 0 {
            self.failure_counts_by_reason.insert(reason.to_owned(), count);
        }
    }

    /// Returns the number of failed requests, including the warm-up.
    pub(crate) fn failure_count(&self) -> u64 {
        self.failure_counts_by_reason.values().sum()
    }

    /// Returns the number of requests that failed for `reason`.
    pub(crate) fn failure_count_for(&self, reason: &str) -> u64 {
        self.failure_counts_by_reason.get(reason).copied().unwrap_or_default()
    }

    /// Lists the failures by reason, as in `3 TRYAGAIN, 1 no reply`. Returns `None` if there were none.
    pub(crate) fn describe_failures(&self) -> Option<String> {
        let counts = self.failure_counts_by_reason.iter().map(|(reason, count)| format!("{count} {reason}"));
        Some(counts.collect::<Vec<_>>().join(", ")).filter(|text| !text.is_empty())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quantiles_are_in_milliseconds_and_need_a_sample() {
        let mut latencies = Latencies::new().unwrap();
        latencies.record(Duration::from_secs(1), 0);
        assert!(latencies.quantile_ms(0.5).is_err());
        latencies.record(Duration::from_micros(250), 995);
        latencies.record(Duration::from_millis(2), 5);
        assert_eq!(latencies.percentiles_ms().unwrap(), [0.25, 0.25, 2.0]);
        assert_eq!(latencies.count_within(Duration::from_millis(1)), 995);
    }

    #[test]
    fn failures_are_grouped_by_reason() {
        let mut tally = Tally::new().unwrap();
        tally.record_failures("no reply", 0);
        assert_eq!(tally.describe_failures(), None);
        for reason in ["TRYAGAIN", "no reply", "TRYAGAIN"] {
            tally.record_failures(reason, 1);
        }
        assert_eq!(tally.describe_failures().unwrap(), "2 TRYAGAIN, 1 no reply");
        assert_eq!(tally.failure_count(), 3);
    }
}
