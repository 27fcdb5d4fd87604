//! Measures the cross-region traffic per touch, with and without coalescing.

use std::sync::atomic::{AtomicU8, AtomicU64, Ordering};
use std::time::Duration;

use futures::{TryStreamExt, stream};
use rand::Rng;
use sojourn_client::SessionId;
use sojourn_toolkit::error::CliError;
use sojourn_toolkit::host;

use super::regions::Regions;
use crate::report::Report;
use crate::sessions::{Content, NAMESPACE};

/// The number of concurrently active sessions.
const SESSIONS: u32 = 2_000;
/// The mean time between two requests for the same session, in milliseconds.
const GAP_MS: u64 = 400;
const GAP_MS_MIN: u64 = 200;
const GAP_MS_MAX: u64 = 600;
/// On average, one in this many requests is a read. The rest are touches.
const READ_ONE_IN: u32 = 10;
/// An idle timeout at which every touch is replicated. Touches are coalesced within 1/20 of the idle timeout,
/// which here is shorter than any request interval.
const IDLE_MS_SHORT: u64 = 3_000;
/// An idle timeout at which most touches are coalesced. It models the default of 30 minutes with one click
/// every 10 seconds, sped up 25 times.
const IDLE_MS_LONG: u64 = GAP_MS * 180;
/// The period over which the sessions are created. It equals one coalescing window, so that replicated
/// touches are spread evenly over time.
const SPREAD: Duration = Duration::from_millis(IDLE_MS_LONG / 20);
/// The time from creating the first session until all sessions are active.
const WARMUP: Duration = SPREAD.saturating_add(Duration::from_secs(1));
/// How long traffic is measured. It covers three coalescing windows of the long idle timeout.
const MEASURED: Duration = Duration::from_secs(12);

const MEASURING: u8 = 1;
const OVER: u8 = 2;

/// The benchmark phase and the touch counters, shared by all simulated users.
#[derive(Default)]
struct Counts {
    phase: AtomicU8,
    touches: AtomicU64,
    /// The number of touches that extended a deadline. Other touches change nothing and are not replicated.
    moved: AtomicU64,
}

struct Cost {
    bytes: f64,
    /// The fraction of touches that were replicated, from 0 to 1.
    sent: f64,
}

/// Measures the traffic per touch without coalescing and then with coalescing.
pub(super) async fn run(regions: &Regions<'_>, report: &mut Report) -> Result<(), CliError> {
    let each = cost(regions, IDLE_MS_SHORT).await?;
    let coalesced = cost(regions, IDLE_MS_LONG).await?;
    let unit = "bytes a remote region";
    report.figure("bytes of a touch, each of them sent", each.bytes, unit, "");
    report.figure("  touches that were sent", each.sent * 100.0, "%", "");
    report.figure("bytes of a touch, coalesced", coalesced.bytes, unit, "");
    report.figure("  touches that were sent", coalesced.sent * 100.0, "%", "");
    report.figure("  coalesced / each of them sent", coalesced.bytes / each.bytes, "", "");
    Ok(())
}

async fn cost(regions: &Regions<'_>, idle_timeout_ms: u64) -> Result<Cost, CliError> {
    let idle_per_s = regions.idle_per_s().await?;
    let counts = Counts::default();
    let users = stream::iter((0..SESSIONS).map(Ok));
    let used = users.try_for_each_concurrent(None, |number| user(regions, number, idle_timeout_ms, &counts));
    let sent_bytes = measured(regions, &counts, idle_per_s);
    let ((), sent_bytes) = tokio::try_join!(used, sent_bytes)?;
    let touches = counts.touches.load(Ordering::Relaxed).max(1) as f64;
    let moved = counts.moved.load(Ordering::Relaxed) as f64;
    Ok(Cost { bytes: sent_bytes / touches / regions.remote_regions(), sent: moved / touches })
}

/// Waits for the warm-up, runs the measurement phase, and returns the bytes sent during it, excluding idle
/// traffic.
async fn measured(regions: &Regions<'_>, counts: &Counts, idle_per_s: f64) -> Result<f64, CliError> {
    tokio::time::sleep(WARMUP).await;
    let (before, started) = (regions.sent_bytes().await?, host::now());
    counts.phase.store(MEASURING, Ordering::Relaxed);
    tokio::time::sleep(MEASURED).await;
    counts.phase.store(OVER, Ordering::Relaxed);
    regions.quiet().await?;
    Ok(regions.sent_bytes().await? - before - idle_per_s * started.elapsed().as_secs_f64())
}

/// Simulates a user who creates a session and then sends requests at random intervals until the measurement
/// ends.
async fn user(
    regions: &Regions<'_>,
    number: u32,
    idle_timeout_ms: u64,
    counts: &Counts,
) -> Result<(), CliError> {
    tokio::time::sleep(SPREAD * number / SESSIONS).await;
    let mut rng = host::random();
    let id = create(regions, idle_timeout_ms).await?;
    let mut expires_at_ms = 0;
    let mut due = host::now();
    loop {
        due += Duration::from_millis(rng.random_range(GAP_MS_MIN..=GAP_MS_MAX));
        tokio::time::sleep_until(due).await;
        let phase = counts.phase.load(Ordering::Relaxed);
        if phase == OVER {
            return Ok(());
        }
        if rng.random_range(0..READ_ONE_IN) == 0 {
            regions.near().get(NAMESPACE, &id).await?;
            continue;
        }
        let before_ms = expires_at_ms;
        expires_at_ms = regions.near().touch(NAMESPACE, &id).await?.expires_at_ms;
        if phase == MEASURING {
            counts.touches.fetch_add(1, Ordering::Relaxed);
            counts.moved.fetch_add(u64::from(expires_at_ms != before_ms), Ordering::Relaxed);
        }
    }
}

async fn create(regions: &Regions<'_>, idle_timeout_ms: u64) -> Result<SessionId, CliError> {
    let content = Content { fields: regions.args().fields, value_bytes: regions.args().value_bytes };
    let create = regions.near().create(NAMESPACE).changes(content.whole());
    Ok(create.idle_timeout_ms(idle_timeout_ms).await?.id)
}
