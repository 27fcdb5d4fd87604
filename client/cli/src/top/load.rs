//! Computes request rates and latencies from the nodes' cumulative counters. This module is pure: it uses no
//! clock, randomness or I/O.

use std::collections::VecDeque;
use std::time::Duration;

use sojourn_client::cluster_types::{CallDurations, GetStatusResponse};
use sojourn_toolkit::cluster::NodeView;
use tokio::time::Instant;

/// The number of samples to keep. Rates are computed between the oldest and the newest sample.
const SAMPLES_MAX: usize = 6;

/// The method names that count as reads in a node's request statistics.
const READS: [&str; 2] = ["get", "batch_get"];

/// The status of all nodes at one point in time.
#[derive(Clone)]
pub(super) struct Sample {
    pub(super) at: Instant,
    pub(super) views: Vec<NodeView>,
}

/// A sliding window of the most recent cluster samples.
#[derive(Default)]
pub(super) struct History {
    samples: VecDeque<Sample>,
}

/// The recent request rates, traffic and CPU usage of a node or of the whole cluster.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Load {
    pub(super) reads: Calls,
    pub(super) writes: Calls,
    /// Failed requests per second.
    pub(super) errors: f64,
    /// Bytes sent to other regions per second.
    pub(super) wan_bytes: f64,
    /// The CPU utilization, as a fraction of the cores available to the node.
    pub(super) cpu: f64,
}

/// The rate and latency histogram of one kind of request, such as reads.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Calls {
    /// Requests per second.
    pub(super) rate: f64,
    counts: Vec<u64>,
    bounds_us: Vec<u64>,
}

impl Calls {
    fn add(&mut self, other: &Self) {
        self.rate += other.rate;
        self.counts.resize(self.counts.len().max(other.counts.len()), 0);
        self.counts.iter_mut().zip(&other.counts).for_each(|(mine, theirs)| *mine += theirs);
        if self.bounds_us.is_empty() {
            self.bounds_us.clone_from(&other.bounds_us);
        }
    }

    /// Returns the upper bound of the bucket that contains the 99th percentile latency, or `None` if there
    /// were no requests.
    pub(super) fn percentile_99(&self) -> Option<Duration> {
        let total: u64 = self.counts.iter().sum();
        let mut left = total - total / 100;
        let at = self.counts.iter().position(|count| {
            left = left.saturating_sub(*count);
            left == 0
        })?;
        // The last bucket has no upper bound, so use the bound of the previous bucket.
        let bound = self.bounds_us.get(at).or(self.bounds_us.last()).filter(|_| total > 0)?;
        Some(Duration::from_micros(*bound))
    }
}

impl Load {
    /// Adds another node's rates to these rates. The CPU utilization becomes the higher of the two values.
    pub(super) fn add(&mut self, other: &Self) {
        self.reads.add(&other.reads);
        self.writes.add(&other.writes);
        self.errors += other.errors;
        self.wan_bytes += other.wan_bytes;
        self.cpu = self.cpu.max(other.cpu);
    }

    fn between(before: &GetStatusResponse, after: &GetStatusResponse, time: Duration) -> Self {
        let seconds = time.as_secs_f64().max(1e-3);
        let calls = |is_meant: fn(&CallDurations) -> bool| {
            let mut calls = Calls { bounds_us: after.duration_bounds_us.clone(), ..Calls::default() };
            for now in after.calls.iter().filter(|calls| is_meant(calls)) {
                let same = |it: &&CallDurations| (&it.method, it.succeeded) == (&now.method, now.succeeded);
                let then = before.calls.iter().find(same).map_or(&[][..], |it| &it.counts);
                let then = then.iter().copied().chain(std::iter::repeat(0));
                calls.counts.resize(calls.counts.len().max(now.counts.len()), 0);
                for ((sum, now), then) in calls.counts.iter_mut().zip(&now.counts).zip(then) {
                    *sum += now.saturating_sub(then);
                }
            }
            calls.rate = calls.counts.iter().sum::<u64>() as f64 / seconds;
            calls
        };
        let grown = |of: fn(&GetStatusResponse) -> u64| of(after).saturating_sub(of(before)) as f64 / seconds;
        Self {
            reads: calls(|it| it.succeeded && READS.contains(&it.method.as_str())),
            writes: calls(|it| it.succeeded && !READS.contains(&it.method.as_str())),
            errors: calls(|it| !it.succeeded).rate,
            wan_bytes: grown(|status| status.wan_sent_bytes_total),
            cpu: grown(|status| status.cpu_us_total) / 1e6 / f64::from(after.cores.max(1)),
        }
    }
}

impl History {
    pub(super) fn add(&mut self, sample: Sample) {
        if self.samples.len() == SAMPLES_MAX {
            self.samples.pop_front();
        }
        self.samples.push_back(sample);
    }

    pub(super) fn last(&self) -> Option<&Sample> {
        self.samples.back()
    }

    /// Returns a node's load over the sample window, or `None` if the node did not respond or has only one
    /// sample since it started.
    pub(super) fn load(&self, node: &str) -> Option<Load> {
        let of = |sample: &Sample| {
            let view = sample.views.iter().find(|view| view.node.name == node)?;
            Some((sample.at, view.status.as_ref().ok()?.clone()))
        };
        let (at, after) = of(self.samples.back()?)?;
        // A restart resets the node's counters, so skip samples with a higher uptime than the newest one.
        let before =
            self.samples.iter().filter_map(of).find(|(_, before)| before.uptime_ms <= after.uptime_ms);
        let (since, before) = before.filter(|(since, _)| *since < at)?;
        Some(Load::between(&before, &after, at.duration_since(since)))
    }
}

#[cfg(test)]
pub(super) mod tests {
    use sojourn_toolkit::cluster::NodeEntry;
    use sojourn_toolkit::host;

    use super::*;

    /// Builds the view of a node that has been up for `seconds`, and has served 10 reads and 1 failed write
    /// per second.
    pub(in crate::top) fn view(name: &str, seconds: u64) -> NodeView {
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
        NodeView { node, is_voter: false, status: Ok(status) }
    }

    #[test]
    fn rates_are_those_of_the_last_seconds_and_a_restart_begins_anew() {
        let (start, mut history) = (host::now(), History::default());
        let sample = |second: u64, up: u64| Sample {
            at: start + Duration::from_secs(second),
            views: vec![view("eu-1", up)],
        };
        history.add(sample(0, 100));
        assert_eq!(history.load("eu-1"), None, "one sample tells no rate");
        (1..20).for_each(|second| history.add(sample(second, 100 + second)));
        let load = history.load("eu-1").unwrap();
        assert_eq!((load.reads.rate, load.writes.rate, load.errors, load.cpu), (10.0, 0.0, 1.0, 0.25));
        assert_eq!(load.reads.percentile_99(), Some(Duration::from_millis(1)));
        assert_eq!(load.writes.percentile_99(), None);
        history.add(sample(20, 1));
        assert_eq!(history.load("eu-1"), None, "what it counted before it restarted does not count");
        history.add(sample(21, 2));
        assert_eq!(history.load("eu-1").unwrap().reads.rate, 10.0);
        let mut both = load.clone();
        both.add(&load);
        assert_eq!((both.reads.rate, both.cpu), (20.0, 0.25));
        assert_eq!(both.reads.percentile_99(), load.reads.percentile_99());
    }
}
