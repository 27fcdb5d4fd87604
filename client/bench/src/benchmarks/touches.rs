//! Measures the cross-region traffic per touch (a request that extends a session's idle timeout), with and
//! without coalescing. With coalescing, a node replicates at most one touch of a session per 1/20 of its idle
//! timeout.

use std::sync::atomic::{AtomicU8, AtomicU64, Ordering};
use std::time::Duration;

use futures::{TryStreamExt, stream};
use rand::Rng;
use sojourn_client::SessionId;
use sojourn_toolkit::error::CliError;
use sojourn_toolkit::host;

use super::cross_region::CrossRegionBenchmarks;
use crate::report::BenchReport;
use crate::sessions::{BENCH_NAMESPACE, SessionShape};

/// The number of concurrently active sessions.
const SESSION_COUNT: u32 = 2_000;
/// The mean time between two requests for the same session, in milliseconds.
const REQUEST_INTERVAL_MS_MEAN: u64 = 400;
const REQUEST_INTERVAL_MS_MIN: u64 = 200;
const REQUEST_INTERVAL_MS_MAX: u64 = 600;
/// On average, one request in this many is a read. The others only extend the session's idle timeout.
const TOTAL_REQUESTS_PER_READ: u32 = 10;
/// An idle timeout that is so short that every touch (a request that extends the timeout) is replicated. A
/// node skips a touch only within 1/20 of the timeout (150 ms) after the previous one. The benchmark's
/// touches are at least 200 ms apart.
const SHORT_IDLE_TIMEOUT_MS: u64 = 3_000;
/// A session idle timeout that is long enough for nodes to skip replicating most timeout extensions
/// (touches). Its ratio to the request interval matches a 30-minute timeout and a click every 10 seconds.
const LONG_IDLE_TIMEOUT_MS: u64 = REQUEST_INTERVAL_MS_MEAN * 180;
/// The time over which the benchmark spreads the creation of its sessions, so that replication traffic is
/// even. It equals the minimum interval at which a node replicates a session's extended expiry time: 1/20 of
/// the idle timeout.
const RAMP_UP_DURATION: Duration = Duration::from_millis(LONG_IDLE_TIMEOUT_MS / 20);
/// How long the benchmark waits before it starts measuring, so that all sessions have been created.
const WARMUP_DURATION: Duration = RAMP_UP_DURATION.saturating_add(Duration::from_secs(1));
/// How long the benchmark measures traffic. This is long enough for each session to replicate about three
/// extensions of its idle timeout, even with `LONG_IDLE_TIMEOUT_MS`.
const MEASUREMENT_DURATION: Duration = Duration::from_secs(12);

const PHASE_MEASURING: u8 = 1;
const PHASE_FINISHED: u8 = 2;

/// Counts the touch requests (idle timeout extensions) of all simulated users. `benchmark_phase` tells the
/// users when to count.
#[derive(Default)]
struct SessionTouchCounters {
    benchmark_phase: AtomicU8,
    touch_count: AtomicU64,
    /// The number of touch requests that moved their session's expiry time. The other touches changed
    /// nothing, so they were not replicated.
    replicated_touch_count: AtomicU64,
}

struct TouchReplicationTraffic {
    bytes_per_touch: f64,
    /// The fraction of touch requests that were replicated to other regions, from 0 to 1.
    fraction_of_touches_replicated: f64,
}

/// Measures the cross-region traffic per touch, which is a request that extends a session's idle timeout. In
/// the first run, nodes replicate every touch. In the second, they coalesce touches and replicate only a few.
pub(crate) async fn run(
    benchmarks: &CrossRegionBenchmarks<'_>,
    report: &mut BenchReport,
) -> Result<(), CliError> {
    let uncoalesced = measure_touch_traffic(benchmarks, SHORT_IDLE_TIMEOUT_MS).await?;
    let coalesced = measure_touch_traffic(benchmarks, LONG_IDLE_TIMEOUT_MS).await?;
    let unit = "bytes a remote region";
    report.add_metric("bytes of a touch, each of them sent", uncoalesced.bytes_per_touch, unit, "");
    report.add_metric(
        "  touches that were sent",
        uncoalesced.fraction_of_touches_replicated * 100.0,
        "%",
        "",
    );
    report.add_metric("bytes of a touch, coalesced", coalesced.bytes_per_touch, unit, "");
    report.add_metric("  touches that were sent", coalesced.fraction_of_touches_replicated * 100.0, "%", "");
    report.add_metric(
        "  coalesced / each of them sent",
        coalesced.bytes_per_touch / uncoalesced.bytes_per_touch,
        "",
        "",
    );
    Ok(())
}

async fn measure_touch_traffic(
    benchmarks: &CrossRegionBenchmarks<'_>,
    idle_timeout_ms: u64,
) -> Result<TouchReplicationTraffic, CliError> {
    let idle_bytes_per_s = benchmarks.measure_idle_traffic_bytes_per_s().await?;
    let counters = SessionTouchCounters::default();
    let users = stream::iter((0..SESSION_COUNT).map(Ok));
    let user_tasks = users.try_for_each_concurrent(None, |number| {
        simulate_user(benchmarks, number, idle_timeout_ms, &counters)
    });
    let sent_bytes = measure_sent_bytes(benchmarks, &counters, idle_bytes_per_s);
    let ((), sent_bytes) = tokio::try_join!(user_tasks, sent_bytes)?;
    let touches = counters.touch_count.load(Ordering::Relaxed).max(1) as f64;
    let replicated = counters.replicated_touch_count.load(Ordering::Relaxed) as f64;
    Ok(TouchReplicationTraffic {
        bytes_per_touch: sent_bytes / touches / benchmarks.remote_region_count(),
        fraction_of_touches_replicated: replicated / touches,
    })
}

/// Waits for the warm-up, runs the measurement, and returns the cross-region bytes sent during it. Subtracts
/// the background traffic that an idle cluster sends.
async fn measure_sent_bytes(
    benchmarks: &CrossRegionBenchmarks<'_>,
    counters: &SessionTouchCounters,
    idle_per_s: f64,
) -> Result<f64, CliError> {
    tokio::time::sleep(WARMUP_DURATION).await;
    let before = benchmarks.cross_region_sent_bytes().await?;
    let started = host::now();
    counters.benchmark_phase.store(PHASE_MEASURING, Ordering::Relaxed);
    tokio::time::sleep(MEASUREMENT_DURATION).await;
    counters.benchmark_phase.store(PHASE_FINISHED, Ordering::Relaxed);
    benchmarks.wait_for_replication().await?;
    Ok(benchmarks.cross_region_sent_bytes().await? - before - idle_per_s * started.elapsed().as_secs_f64())
}

/// Simulates a user who creates a session and then sends requests at random intervals until the measurement
/// ends.
async fn simulate_user(
    benchmarks: &CrossRegionBenchmarks<'_>,
    number: u32,
    idle_timeout_ms: u64,
    counters: &SessionTouchCounters,
) -> Result<(), CliError> {
    tokio::time::sleep(RAMP_UP_DURATION * number / SESSION_COUNT).await;
    let mut rng = host::new_rng();
    let id = create_session(benchmarks, idle_timeout_ms).await?;
    let mut expires_at_ms = 0;
    let mut next_request_at = host::now();
    loop {
        next_request_at +=
            Duration::from_millis(rng.random_range(REQUEST_INTERVAL_MS_MIN..=REQUEST_INTERVAL_MS_MAX));
        tokio::time::sleep_until(next_request_at).await;
        let phase = counters.benchmark_phase.load(Ordering::Relaxed);
        if phase == PHASE_FINISHED {
            return Ok(());
        }
        if rng.random_range(0..TOTAL_REQUESTS_PER_READ) == 0 {
            benchmarks.writer_client().get(BENCH_NAMESPACE, &id).await?;
            continue;
        }
        let before_ms = expires_at_ms;
        expires_at_ms = benchmarks.writer_client().touch(BENCH_NAMESPACE, &id).await?.expires_at_ms;
        if phase == PHASE_MEASURING {
            counters.touch_count.fetch_add(1, Ordering::Relaxed);
            counters
                .replicated_touch_count
                .fetch_add(u64::from(expires_at_ms != before_ms), Ordering::Relaxed);
        }
    }
}

async fn create_session(
    benchmarks: &CrossRegionBenchmarks<'_>,
    idle_timeout_ms: u64,
) -> Result<SessionId, CliError> {
    let content = SessionShape {
        attribute_count: benchmarks.args().fields,
        value_bytes: benchmarks.args().value_bytes,
    };
    let create =
        benchmarks.writer_client().create(BENCH_NAMESPACE).changes(content.changes_setting_all_attributes());
    Ok(create.idle_timeout_ms(idle_timeout_ms).await?.id)
}
