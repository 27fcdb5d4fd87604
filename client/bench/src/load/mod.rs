//! The load generator: concurrent workers that send requests to a target, in a closed or an open loop.

mod keys;
mod recorder;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::sync::atomic::{AtomicU8, AtomicU64, Ordering};
use std::time::Duration;

use hdrhistogram::Histogram;
use rand::Rng;
use sojourn_toolkit::error::CliError;
use sojourn_toolkit::host;
use tokio::task::JoinSet;
use tokio::time::Instant;

pub(crate) use self::keys::Zipf;
use self::recorder::Recorder;
pub(crate) use self::recorder::histogram;
use crate::args::{BenchArgs, Mix};

/// How long to wait for in-flight requests after the measurement ends.
const DRAIN_MAX: Duration = Duration::from_secs(5);

/// The type of request that an operation sends.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Kind {
    /// Reads a session.
    Read,
    /// Writes one attribute.
    Write,
    /// Extends a session's idle deadline.
    Touch,
}

/// One request that a worker sends to the target.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Operation {
    /// Whether to read, write or touch the session.
    pub(crate) kind: Kind,
    /// The index of the session to use.
    pub(crate) session: usize,
    /// The worker's count of earlier operations. Writes use it to vary the attribute and its value.
    pub(crate) number: u64,
}

/// The system that a workload sends its requests to, such as the cluster or the echo server.
pub(crate) trait Target: Send + Sync + 'static {
    /// Sends the request for `operation` and waits for the response.
    fn call(&self, operation: Operation) -> impl Future<Output = Result<(), String>> + Send;
}

/// The parameters of a load test: its concurrency, request rate, duration and request mix.
#[derive(Clone, Debug)]
pub(crate) struct Load {
    /// The number of concurrent workers. Each worker has at most one request in flight.
    pub(crate) callers: u32,
    /// The requests per second of an open loop. `None` selects a closed loop, in which each worker sends its
    /// next request as soon as it has a response.
    pub(crate) rate: Option<u32>,
    /// How long the workload runs before the measurement starts.
    pub(crate) warmup: Duration,
    /// How long the measurement lasts, excluding the warm-up.
    pub(crate) measured: Duration,
    /// The proportions of reads, writes and touches.
    pub(crate) mix: Mix,
    /// The distribution from which each request's session is drawn.
    pub(crate) keys: Arc<Zipf>,
}

/// The raw results of running a workload.
#[derive(Debug)]
pub(crate) struct Measured {
    /// The latencies of successful requests, in microseconds. In an open loop, latency counts from the
    /// scheduled send time.
    pub(crate) latency_us: Histogram<u64>,
    /// The number of failed requests.
    pub(crate) errors: u64,
    /// The error message of the first failed request.
    pub(crate) first_error: Option<String>,
    /// The actual duration of the measurement.
    pub(crate) elapsed: Duration,
    /// The CPU time that the server used during the measurement, in microseconds.
    pub(crate) cpu_us: Option<u64>,
}

impl Measured {
    /// Returns the number of successful requests per second.
    pub(crate) fn rate(&self) -> f64 {
        self.latency_us.len() as f64 / self.elapsed.as_secs_f64().max(f64::MIN_POSITIVE)
    }

    /// Returns the server CPU time per request in microseconds, counting failed requests too.
    pub(crate) fn cpu_us_per_call(&self) -> Option<f64> {
        let calls = self.latency_us.len() + self.errors;
        self.cpu_us.filter(|_| calls > 0).map(|cpu_us| cpu_us as f64 / calls as f64)
    }
}

const WARMUP: u8 = 0;
const MEASURE: u8 = 1;
const END: u8 = 2;

/// The state shared by all workers of a running workload.
struct Run<T> {
    load: Load,
    target: T,
    recorder: Recorder,
    phase: AtomicU8,
    started: Instant,
    /// The number of requests that workers have claimed from the open-loop schedule.
    taken: AtomicU64,
}

impl Load {
    /// Creates a closed-loop workload with the concurrency, warm-up and duration in `args`.
    pub(crate) fn new(args: &BenchArgs, mix: Mix, keys: Arc<Zipf>) -> Self {
        let BenchArgs { callers, warmup, seconds, .. } = *args;
        Self { callers, rate: None, warmup, measured: Duration::from_secs(seconds), mix, keys }
    }

    /// Runs the workload against `target`. `read_cpu_us` returns the server's cumulative CPU time in
    /// microseconds.
    pub(crate) async fn run<T: Target>(
        &self,
        target: T,
        cpu_us: impl AsyncFn() -> Option<u64>,
    ) -> Result<Measured, CliError> {
        let impossible = |error| CliError::Failed(format!("cannot create a histogram: {error}"));
        let run = Arc::new(Run {
            load: self.clone(),
            target,
            recorder: Recorder::new().map_err(impossible)?,
            phase: AtomicU8::new(WARMUP),
            started: host::now(),
            taken: AtomicU64::new(0),
        });
        let mut callers = JoinSet::new();
        for caller in 0..self.callers as usize {
            callers.spawn(run.clone().caller(caller));
        }
        tokio::time::sleep(self.warmup).await;
        let cpu_before = cpu_us().await;
        run.phase.store(MEASURE, Ordering::Relaxed);
        let begun = host::now();
        tokio::time::sleep(self.measured).await;
        let elapsed = begun.elapsed();
        run.phase.store(END, Ordering::Relaxed);
        let cpu_after = cpu_us().await;
        let drained = async { while callers.join_next().await.is_some() {} };
        // Workers that are still waiting after the timeout are aborted when the `JoinSet` is dropped.
        let _ = tokio::time::timeout(DRAIN_MAX, drained).await;
        let recorded = run.recorder.take().map_err(impossible)?;
        Ok(Measured {
            latency_us: recorded.latency_us,
            errors: recorded.errors,
            first_error: recorded.first_error,
            elapsed,
            cpu_us: cpu_before.zip(cpu_after).map(|(before, after)| after.saturating_sub(before)),
        })
    }

    fn operation(&self, rng: &mut impl Rng, number: u64) -> Operation {
        let draw = rng.random_range(0..self.mix.total().max(1));
        let (reads, writes) = (u64::from(self.mix.reads), u64::from(self.mix.writes));
        let kind = match draw {
            draw if draw < reads => Kind::Read,
            draw if draw < reads + writes => Kind::Write,
            _ => Kind::Touch,
        };
        Operation { kind, session: self.keys.draw(rng), number }
    }
}

impl<T: Target> Run<T> {
    async fn caller(self: Arc<Self>, caller: usize) {
        let mut rng = host::random();
        for number in 0.. {
            let due = self.due().await;
            if self.phase.load(Ordering::Relaxed) == END {
                return;
            }
            let operation = self.load.operation(&mut rng, number);
            let outcome = self.target.call(operation).await;
            if self.phase.load(Ordering::Relaxed) == MEASURE {
                self.recorder.record(caller, due.elapsed(), outcome);
            } else if outcome.is_err() {
                // Yield, so that a target that fails every request immediately cannot starve the timer that
                // ends the phase.
                tokio::task::yield_now().await;
            }
        }
    }

    /// Waits until the next request should be sent, and returns its scheduled time.
    ///
    /// An open loop's schedule does not depend on responses. If no worker is free, the request is sent late
    /// and the delay counts as latency, which avoids coordinated omission.
    async fn due(&self) -> Instant {
        let Some(rate) = self.load.rate else { return host::now() };
        let number = self.taken.fetch_add(1, Ordering::Relaxed);
        let due = self.started + Duration::from_secs_f64(number as f64 / f64::from(rate));
        tokio::time::sleep_until(due).await;
        due
    }
}
