//! Computes request rates and latencies from the nodes' cumulative counters. This module is pure: it uses no
//! clock, randomness or I/O.

use std::collections::VecDeque;
use std::time::Duration;

use sojourn_client::cluster_types::{CallDurations, GetStatusResponse};
use sojourn_toolkit::cluster::NodeStatusView;
use tokio::time::Instant;

/// The number of recent status samples to keep. Rates are computed between the oldest and the newest sample.
const RETAINED_SAMPLES_MAX: usize = 6;

/// The method names that count as reads in a node's request statistics.
const READ_METHOD_NAMES: [&str; 2] = ["get", "batch_get"];

/// The status of all nodes at one point in time.
#[derive(Clone)]
pub(super) struct ClusterSample {
    pub(super) taken_at: Instant,
    pub(super) node_views: Vec<NodeStatusView>,
}

/// A sliding window of the most recent status samples of the cluster.
#[derive(Default)]
pub(super) struct SampleHistory {
    samples: VecDeque<ClusterSample>,
}

/// The recent request rates, traffic and CPU usage of a node or of the whole cluster.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct LoadStats {
    pub(super) read_histogram: RequestRateAndLatency,
    pub(super) write_histogram: RequestRateAndLatency,
    /// Failed requests per second.
    pub(super) errors_per_s: f64,
    /// Bytes sent to other regions per second.
    pub(super) wan_bytes_per_s: f64,
    /// The CPU utilization, as a fraction of the cores available to the node.
    pub(super) cpu_utilization: f64,
}

/// The rate and latency histogram of one kind of request, such as reads.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct RequestRateAndLatency {
    /// Requests per second.
    pub(super) requests_per_s: f64,
    latency_bucket_counts: Vec<u64>,
    latency_bucket_upper_bounds_us: Vec<u64>,
}

impl RequestRateAndLatency {
    fn merge(&mut self, other: &Self) {
        self.requests_per_s += other.requests_per_s;
        self.latency_bucket_counts
            .resize(self.latency_bucket_counts.len().max(other.latency_bucket_counts.len()), 0);
        self.latency_bucket_counts
            .iter_mut()
            .zip(&other.latency_bucket_counts)
            .for_each(|(total, count)| *total += count);
        if self.latency_bucket_upper_bounds_us.is_empty() {
            self.latency_bucket_upper_bounds_us.clone_from(&other.latency_bucket_upper_bounds_us);
        }
    }

    /// Returns the upper bound of the bucket that contains the 99th percentile latency, or `None` if there
    /// were no requests.
    pub(super) fn p99_latency(&self) -> Option<Duration> {
        let total: u64 = self.latency_bucket_counts.iter().sum();
        let mut remaining = total - total / 100;
        let bucket_index = self.latency_bucket_counts.iter().position(|count| {
            remaining = remaining.saturating_sub(*count);
            remaining == 0
        })?;
        // The last bucket has no upper bound, so use the bound of the previous bucket.
        let bound = self
            .latency_bucket_upper_bounds_us
            .get(bucket_index)
            .or(self.latency_bucket_upper_bounds_us.last())
            .filter(|_| total > 0)?;
        Some(Duration::from_micros(*bound))
    }
}

impl LoadStats {
    /// Adds another node's rates to these rates. The CPU utilization becomes the higher of the two values.
    pub(super) fn merge(&mut self, other: &Self) {
        self.read_histogram.merge(&other.read_histogram);
        self.write_histogram.merge(&other.write_histogram);
        self.errors_per_s += other.errors_per_s;
        self.wan_bytes_per_s += other.wan_bytes_per_s;
        self.cpu_utilization = self.cpu_utilization.max(other.cpu_utilization);
    }

    fn from_status_delta(before: &GetStatusResponse, after: &GetStatusResponse, interval: Duration) -> Self {
        let seconds = interval.as_secs_f64().max(1e-3);
        let calls = |is_included: fn(&CallDurations) -> bool| {
            let mut calls = RequestRateAndLatency {
                latency_bucket_upper_bounds_us: after.duration_bounds_us.clone(),
                ..RequestRateAndLatency::default()
            };
            for now in after.calls.iter().filter(|calls| is_included(calls)) {
                let same = |it: &&CallDurations| (&it.method, it.succeeded) == (&now.method, now.succeeded);
                let then = before.calls.iter().find(same).map_or(&[][..], |it| &it.counts);
                let then = then.iter().copied().chain(std::iter::repeat(0));
                calls
                    .latency_bucket_counts
                    .resize(calls.latency_bucket_counts.len().max(now.counts.len()), 0);
                for ((sum, now), then) in calls.latency_bucket_counts.iter_mut().zip(&now.counts).zip(then) {
                    *sum += now.saturating_sub(then);
                }
            }
            calls.requests_per_s = calls.latency_bucket_counts.iter().sum::<u64>() as f64 / seconds;
            calls
        };
        let rate_per_s = |counter: fn(&GetStatusResponse) -> u64| {
            counter(after).saturating_sub(counter(before)) as f64 / seconds
        };
        Self {
            read_histogram: calls(|it| it.succeeded && READ_METHOD_NAMES.contains(&it.method.as_str())),
            write_histogram: calls(|it| it.succeeded && !READ_METHOD_NAMES.contains(&it.method.as_str())),
            errors_per_s: calls(|it| !it.succeeded).requests_per_s,
            wan_bytes_per_s: rate_per_s(|status| status.wan_sent_bytes_total),
            cpu_utilization: rate_per_s(|status| status.cpu_us_total) / 1e6 / f64::from(after.cores.max(1)),
        }
    }
}

impl SampleHistory {
    pub(super) fn add_sample(&mut self, sample: ClusterSample) {
        if self.samples.len() == RETAINED_SAMPLES_MAX {
            self.samples.pop_front();
        }
        self.samples.push_back(sample);
    }

    pub(super) fn latest_sample(&self) -> Option<&ClusterSample> {
        self.samples.back()
    }

    /// Returns a node's request rates and resource usage over the retained samples. Returns `None` if the
    /// node is missing from the latest sample, or has only one sample since it started.
    pub(super) fn node_load(&self, node: &str) -> Option<LoadStats> {
        let status_in = |sample: &ClusterSample| {
            let view = sample.node_views.iter().find(|view| view.node.name == node)?;
            Some((sample.taken_at, view.status.as_ref().ok()?.clone()))
        };
        let (at, after) = status_in(self.samples.back()?)?;
        // A restart resets the node's counters, so skip samples with a higher uptime than the newest one.
        let before =
            self.samples.iter().filter_map(status_in).find(|(_, before)| before.uptime_ms <= after.uptime_ms);
        let (since, before) = before.filter(|(since, _)| *since < at)?;
        Some(LoadStats::from_status_delta(&before, &after, at.duration_since(since)))
    }
}

#[cfg(test)]
pub(super) mod tests {
    use sojourn_toolkit::cluster::NodeEntry;
    use sojourn_toolkit::host;

    use super::*;

    /// Builds the view of a node that has been up for `seconds`, and has served 10 reads and 1 failed write
    /// per second.
    pub(in crate::top) fn busy_node_view(name: &str, seconds: u64) -> NodeStatusView {
        let calls = |method: &str, succeeded, counts| CallDurations {
            method: method.into(),
            succeeded,
            counts,
            ..CallDurations::default()
        };
        let status = GetStatusResponse {
            ready: true,
            uptime_ms: Some(seconds * 1_000),
            live_sessions: Some(42),
            cpu_us_total: seconds * 500_000,
            cores: 2,
            duration_bounds_us: vec![100, 1_000],
            calls: vec![
                calls("get", true, vec![seconds * 9, seconds, 0]),
                calls("update", false, vec![seconds, 0, 0]),
            ],
            ..GetStatusResponse::default()
        };
        let node = NodeEntry { name: name.into(), region: "eu".into(), address: "127.0.0.1:7001".into() };
        NodeStatusView { node, is_voter: false, status: Ok(status) }
    }

    #[test]
    fn rates_cover_recent_samples_and_reset_after_restart() {
        let start = host::now();
        let mut history = SampleHistory::default();
        let sample = |second: u64, up: u64| ClusterSample {
            taken_at: start + Duration::from_secs(second),
            node_views: vec![busy_node_view("eu-1", up)],
        };
        history.add_sample(sample(0, 100));
        assert_eq!(history.node_load("eu-1"), None, "a single sample must not yield a rate");
        (1..20).for_each(|second| history.add_sample(sample(second, 100 + second)));
        let load = history.node_load("eu-1").unwrap();
        assert_eq!(
            (
                load.read_histogram.requests_per_s,
                load.write_histogram.requests_per_s,
                load.errors_per_s,
                load.cpu_utilization
            ),
            (10.0, 0.0, 1.0, 0.25)
        );
        assert_eq!(load.read_histogram.p99_latency(), Some(Duration::from_millis(1)));
        assert_eq!(load.write_histogram.p99_latency(), None);
        history.add_sample(sample(20, 1));
        assert_eq!(history.node_load("eu-1"), None, "samples from before a restart must be discarded");
        history.add_sample(sample(21, 2));
        assert_eq!(history.node_load("eu-1").unwrap().read_histogram.requests_per_s, 10.0);
        let mut both = load.clone();
        both.merge(&load);
        assert_eq!((both.read_histogram.requests_per_s, both.cpu_utilization), (20.0, 0.25));
        assert_eq!(both.read_histogram.p99_latency(), load.read_histogram.p99_latency());
    }
}
