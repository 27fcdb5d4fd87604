//! The load generator: concurrent workers that send requests either at a fixed rate (an open loop) or as fast
//! as responses arrive (a closed loop).

mod recorder;
#[cfg(test)]
mod tests;
mod zipf;

use std::sync::Arc;
use std::sync::atomic::{AtomicU8, AtomicU64, Ordering};
use std::time::Duration;

use hdrhistogram::Histogram;
use rand::Rng;
use sojourn_toolkit::error::CliError;
use sojourn_toolkit::host;
use tokio::task::JoinSet;
use tokio::time::Instant;

use self::recorder::LatencyRecorder;
pub(crate) use self::recorder::new_latency_histogram;
pub(crate) use self::zipf::ZipfDistribution;
use crate::args::{BenchArgs, RequestMix};

/// How long to wait for in-flight requests after the measurement ends.
const IN_FLIGHT_DRAIN_TIMEOUT: Duration = Duration::from_secs(5);

/// The type of a benchmark request: a read, a write or a touch.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum OperationKind {
    /// Reads a session.
    Read,
    /// Writes one attribute.
    Write,
    /// Extends a session's idle timeout without changing its content.
    Touch,
}

/// One request that a load generator worker sends to the system under test.
#[derive(Clone, Copy, Debug)]
pub(crate) struct WorkloadOperation {
    /// Whether to read, write or touch the session.
    pub(crate) kind: OperationKind,
    /// The position of the request's session in the list of benchmark sessions.
    pub(crate) session_index: usize,
    /// The number of operations that the same worker sent before this one. Writes use it to vary the
    /// attribute and its value.
    pub(crate) sequence_number: u64,
}

/// The system that a workload sends its requests to, such as the cluster or the echo server.
pub(crate) trait WorkloadTarget: Send + Sync + 'static {
    /// Sends the request for `operation` and waits for the response.
    fn execute(&self, operation: WorkloadOperation) -> impl Future<Output = Result<(), String>> + Send;
}

/// The parameters of a load test: its concurrency, request rate, duration and request mix.
#[derive(Clone, Debug)]
pub(crate) struct Workload {
    /// The number of concurrent workers. Each worker has at most one request in flight.
    pub(crate) concurrency: u32,
    /// The fixed rate at which requests are sent, per second, regardless of responses (an open loop). With
    /// `None`, each worker sends its next request as soon as it has a response (a closed loop).
    pub(crate) open_loop_requests_per_s: Option<u32>,
    /// How long the workload runs before the measurement starts.
    pub(crate) warmup_duration: Duration,
    /// How long the measurement lasts, excluding the warm-up.
    pub(crate) measurement_duration: Duration,
    /// The relative weights of read, write and touch requests.
    pub(crate) request_mix: RequestMix,
    /// The distribution from which each request's session is drawn.
    pub(crate) session_distribution: Arc<ZipfDistribution>,
}

/// The raw results of running a workload.
#[derive(Debug)]
pub(crate) struct WorkloadMeasurement {
    /// The latencies of successful requests, in microseconds. If requests are sent at a fixed rate, latency
    /// counts from the scheduled send time, so it includes queuing.
    pub(crate) latency_histogram_us: Histogram<u64>,
    /// The number of failed requests.
    pub(crate) error_count: u64,
    /// The error message of the first failed request.
    pub(crate) first_error: Option<String>,
    /// The actual duration of the measurement.
    pub(crate) elapsed: Duration,
    /// The CPU time that the server used during the measurement, in microseconds.
    pub(crate) server_cpu_us: Option<u64>,
}

impl WorkloadMeasurement {
    /// Returns the number of successful requests per second.
    pub(crate) fn throughput_per_s(&self) -> f64 {
        self.latency_histogram_us.len() as f64 / self.elapsed.as_secs_f64().max(f64::MIN_POSITIVE)
    }

    /// Returns the server CPU time per request in microseconds, counting failed requests too.
    pub(crate) fn cpu_us_per_request(&self) -> Option<f64> {
        let requests = self.latency_histogram_us.len() + self.error_count;
        self.server_cpu_us.filter(|_| requests > 0).map(|cpu_us| cpu_us as f64 / requests as f64)
    }
}

const PHASE_WARMUP: u8 = 0;
const PHASE_MEASURING: u8 = 1;
const PHASE_FINISHED: u8 = 2;

/// The state shared by all workers of a running workload.
struct RunningWorkload<T> {
    workload: Workload,
    target: T,
    recorder: LatencyRecorder,
    measurement_phase: AtomicU8,
    started_at: Instant,
    /// The number of requests that have been assigned a send time so far, when the workload runs at a fixed
    /// rate. The next request's send time is computed from it.
    scheduled_request_count: AtomicU64,
}

impl Workload {
    /// Creates a workload with the concurrency, warm-up and duration in `args`. It has no fixed rate: each
    /// worker sends its next request as soon as it has a response.
    pub(crate) fn new(
        args: &BenchArgs,
        request_mix: RequestMix,
        session_distribution: Arc<ZipfDistribution>,
    ) -> Self {
        let BenchArgs { callers: concurrency, warmup: warmup_duration, .. } = *args;
        Self {
            concurrency,
            open_loop_requests_per_s: None,
            warmup_duration,
            measurement_duration: args.measurement_duration(),
            request_mix,
            session_distribution,
        }
    }

    /// Runs the workload against `target`. `read_cpu_us` returns the server's cumulative CPU time in
    /// microseconds.
    pub(crate) async fn run<T: WorkloadTarget>(
        &self,
        target: T,
        read_cpu_us: impl AsyncFn() -> Option<u64>,
    ) -> Result<WorkloadMeasurement, CliError> {
        let histogram_error = |error| CliError::Other(format!("cannot create a histogram: {error}"));
        let run = Arc::new(RunningWorkload {
            workload: self.clone(),
            target,
            recorder: LatencyRecorder::new().map_err(histogram_error)?,
            measurement_phase: AtomicU8::new(PHASE_WARMUP),
            started_at: host::now(),
            scheduled_request_count: AtomicU64::new(0),
        });
        let mut workers = JoinSet::new();
        for worker_index in 0..self.concurrency as usize {
            workers.spawn(run.clone().run_worker(worker_index));
        }
        tokio::time::sleep(self.warmup_duration).await;
        let cpu_before = read_cpu_us().await;
        run.measurement_phase.store(PHASE_MEASURING, Ordering::Relaxed);
        let measurement_start = host::now();
        tokio::time::sleep(self.measurement_duration).await;
        let elapsed = measurement_start.elapsed();
        run.measurement_phase.store(PHASE_FINISHED, Ordering::Relaxed);
        let cpu_after = read_cpu_us().await;
        let drained = async { while workers.join_next().await.is_some() {} };
        // Workers that are still waiting after the timeout are aborted when the `JoinSet` is dropped.
        let _ = tokio::time::timeout(IN_FLIGHT_DRAIN_TIMEOUT, drained).await;
        let recorded = run.recorder.merge_shards().map_err(histogram_error)?;
        Ok(WorkloadMeasurement {
            latency_histogram_us: recorded.latency_histogram_us,
            error_count: recorded.error_count,
            first_error: recorded.first_error,
            elapsed,
            server_cpu_us: cpu_before.zip(cpu_after).map(|(before, after)| after.saturating_sub(before)),
        })
    }

    fn random_operation(&self, rng: &mut impl Rng, sequence_number: u64) -> WorkloadOperation {
        let draw = rng.random_range(0..self.request_mix.total_weight().max(1));
        let reads = u64::from(self.request_mix.read_weight);
        let writes = u64::from(self.request_mix.write_weight);
        let kind = match draw {
            draw if draw < reads => OperationKind::Read,
            draw if draw < reads + writes => OperationKind::Write,
            _ => OperationKind::Touch,
        };
        WorkloadOperation { kind, session_index: self.session_distribution.sample(rng), sequence_number }
    }
}

impl<T: WorkloadTarget> RunningWorkload<T> {
    async fn run_worker(self: Arc<Self>, worker_index: usize) {
        let mut rng = host::new_rng();
        for number in 0.. {
            let scheduled_at = self.wait_for_next_send_time().await;
            if self.measurement_phase.load(Ordering::Relaxed) == PHASE_FINISHED {
                return;
            }
            let operation = self.workload.random_operation(&mut rng, number);
            let outcome = self.target.execute(operation).await;
            if self.measurement_phase.load(Ordering::Relaxed) == PHASE_MEASURING {
                self.recorder.record_outcome(worker_index, scheduled_at.elapsed(), outcome);
            } else if outcome.is_err() {
                // Yield, so that a target that fails every request immediately cannot starve the timer that
                // ends the phase.
                tokio::task::yield_now().await;
            }
        }
    }

    /// Waits until the next request should be sent, and returns its scheduled time.
    ///
    /// With a fixed request rate, the schedule does not depend on responses. If no worker is free, the
    /// request is sent late and the delay counts as latency. A slow server therefore cannot hide its delays
    /// (coordinated omission).
    async fn wait_for_next_send_time(&self) -> Instant {
        let Some(rate) = self.workload.open_loop_requests_per_s else { return host::now() };
        let number = self.scheduled_request_count.fetch_add(1, Ordering::Relaxed);
        let scheduled_at = self.started_at + Duration::from_secs_f64(number as f64 / f64::from(rate));
        tokio::time::sleep_until(scheduled_at).await;
        scheduled_at
    }
}
