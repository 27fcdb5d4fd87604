//! `sojourn soak`: runs simulated users during an operation such as an upgrade, and then verifies that every
//! region has all acknowledged writes.

pub mod args;
mod user;
mod verify;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use serde::Serialize;
use sojourn_toolkit::cluster::{ClusterLocation, connect_to_region};
use sojourn_toolkit::error::CliError;
use sojourn_toolkit::host;
use sojourn_toolkit::output::Output;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::task::JoinSet;

use self::user::{SimulatedUser, TrackedSession};
use crate::soak::args::SoakArgs;

/// The timeout of each request. It is longer than a node takes to restart, so that a request can outlast a
/// restart.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);

/// Statistics about the requests that simulated users have sent.
#[derive(Clone, Debug, Default, Serialize)]
pub(crate) struct RequestStats {
    /// The total number of requests.
    #[serde(rename = "calls")]
    request_count: u64,
    /// The number of failed requests, by error message.
    #[serde(rename = "failed")]
    failure_counts_by_error: BTreeMap<String, u64>,
    /// The number of counter increments whose outcome is unknown, because the node became unavailable or the
    /// request timed out.
    #[serde(rename = "unknown")]
    unknown_outcome_count: u64,
    /// The number of writes that were applied, but that a majority of the region's replicas did not confirm
    /// in time.
    #[serde(rename = "partial")]
    writes_applied_without_quorum: u64,
    /// The highest latency of any request, in milliseconds.
    #[serde(rename = "slowest_ms")]
    latency_ms_max: u64,
}

/// The number of incorrect sessions that the soak test's final check found in one region, for each kind of
/// error.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub(crate) struct RegionAnomalies {
    /// The number of sessions that are missing, unreadable or lack an acknowledged write.
    #[serde(rename = "lost")]
    sessions_with_lost_data: usize,
    /// The number of sessions in which a write was applied twice.
    #[serde(rename = "doubled")]
    sessions_with_duplicated_write: usize,
    /// The number of logged-out sessions that the region still accepts.
    #[serde(rename = "back")]
    sessions_live_after_logout: usize,
}

/// The result of a soak test: its request statistics, and each region's count of anomalies, such as lost
/// sessions.
#[derive(Clone, Debug, Serialize)]
struct SoakReport {
    #[serde(flatten)]
    request_stats: RequestStats,
    /// The number of sessions that were created and not logged out. It includes sessions whose logout request
    /// failed.
    #[serde(rename = "sessions")]
    live_session_count: usize,
    /// The number of sessions whose logout was acknowledged.
    #[serde(rename = "ended_sessions")]
    logged_out_session_count: usize,
    #[serde(rename = "regions")]
    anomalies_by_region: BTreeMap<String, RegionAnomalies>,
}

/// Runs simulated users until the duration elapses or the process receives Ctrl-C or SIGTERM. Then verifies
/// that every region has all acknowledged writes.
pub async fn run(location: &ClusterLocation, args: SoakArgs, output: &Output) -> Result<(), CliError> {
    let state = location.load_cluster_state().await?;
    let stop = Arc::new(AtomicBool::new(false));
    let mut users = JoinSet::new();
    for region in &state.regions {
        let client = connect_to_region(&state, Some(region), REQUEST_TIMEOUT).await?;
        client.follow_tls_files(&state.ca_file, &state.cert_file, &state.key_file);
        for _ in 0..args.users {
            let user = SimulatedUser::new(client.clone(), &args.namespace);
            users.spawn(user.run_until_stopped(stop.clone()));
        }
    }
    output.print_note(format!("running {} simulated users in {}", users.len(), state.regions.join(", ")));
    let mut terminate = signal(SignalKind::terminate())
        .map_err(|error| CliError::from_io_error("cannot wait for signals", error))?;
    tokio::select! {
        () = tokio::time::sleep(args.duration.unwrap_or_default()), if args.duration.is_some() => {}
        () = wait_for_shutdown_signal(&mut terminate) => {}
    }
    stop.store(true, Ordering::Relaxed);
    tokio::select! {
        report = wait_for_users_and_verify_sessions(location, &args.namespace, users, output) => print_and_check_report(report?, output),
        // A further signal skips the rest of the verification.
        () = wait_for_shutdown_signal(&mut terminate) => Err(CliError::Other("interrupted before every region was verified".to_owned())),
    }
}

async fn wait_for_shutdown_signal(terminate: &mut Signal) {
    tokio::select! {
        _ = terminate.recv() => {}
        // An error means that Ctrl-C cannot be detected, so it only disables this branch.
        Ok(()) = tokio::signal::ctrl_c() => {}
    }
}

/// Waits for the simulated users to finish, and verifies their sessions in every region.
async fn wait_for_users_and_verify_sessions(
    location: &ClusterLocation,
    namespace: &str,
    mut users: JoinSet<(RequestStats, Vec<TrackedSession>)>,
    output: &Output,
) -> Result<SoakReport, CliError> {
    let mut request_stats = RequestStats::default();
    let mut tracked = Vec::new();
    while let Some(user) = users.join_next().await {
        let (user_stats, live_session_count) = user.map_err(|error| CliError::Other(error.to_string()))?;
        request_stats.merge(user_stats);
        tracked.extend(live_session_count);
    }
    output.print_note(format!(
        "sent {} requests; verifying {} sessions in every region",
        request_stats.request_count,
        tracked.len()
    ));
    // Reload the state, because regions may have been added or removed during the run.
    let state = location.load_cluster_state().await?;
    let mut anomalies_by_region = BTreeMap::new();
    for region in &state.regions {
        let client = connect_to_region(&state, Some(region), REQUEST_TIMEOUT).await?;
        anomalies_by_region.insert(region.clone(), verify::verify_region(&client, namespace, &tracked).await);
    }
    let logged_out_session_count = tracked.iter().filter(|tracked| tracked.is_revoked()).count();
    let live_session_count = tracked.len() - logged_out_session_count;
    Ok(SoakReport { request_stats, live_session_count, logged_out_session_count, anomalies_by_region })
}

impl RequestStats {
    fn merge(&mut self, other: Self) {
        self.request_count += other.request_count;
        self.unknown_outcome_count += other.unknown_outcome_count;
        self.writes_applied_without_quorum += other.writes_applied_without_quorum;
        self.latency_ms_max = self.latency_ms_max.max(other.latency_ms_max);
        for (reason, count) in other.failure_counts_by_error {
            *self.failure_counts_by_error.entry(reason).or_default() += count;
        }
    }
}

fn print_and_check_report(report: SoakReport, output: &Output) -> Result<(), CliError> {
    output.print_json(&report);
    let failed: u64 = report.request_stats.failure_counts_by_error.values().sum();
    output.print_line(format!(
        "{} requests, {failed} failed; maximum latency {} ms",
        report.request_stats.request_count, report.request_stats.latency_ms_max
    ));
    for (reason, count) in &report.request_stats.failure_counts_by_error {
        output.print_line(format!("  {count} times: {reason}"));
    }
    if report.request_stats.writes_applied_without_quorum > 0 {
        let partial = report.request_stats.writes_applied_without_quorum;
        output.print_line(format!("{partial} writes were applied but did not reach a local quorum in time"));
    }
    if report.request_stats.unknown_outcome_count > 0 {
        let unknown = report.request_stats.unknown_outcome_count;
        output.print_line(format!(
            "{unknown} counter increments were in flight to a node that failed; they may have been applied"
        ));
    }
    output.print_line(format!(
        "{} sessions are live and {} were logged out",
        report.live_session_count, report.logged_out_session_count
    ));
    for (
        region,
        RegionAnomalies {
            sessions_with_lost_data,
            sessions_with_duplicated_write,
            sessions_live_after_logout,
        },
    ) in &report.anomalies_by_region
    {
        let logouts = match report.logged_out_session_count {
            0 => "logouts not checked, because there were none".to_owned(),
            ended => format!("{sessions_live_after_logout} of {ended} logged-out sessions still accepted"),
        };
        output.print_line(format!(
            "  {region}: {sessions_with_lost_data} sessions lost, incomplete or unreadable, {sessions_with_duplicated_write} with a duplicated write, {logouts}"
        ));
    }
    if failed == 0
        && report.anomalies_by_region.values().all(|anomalies| *anomalies == RegionAnomalies::default())
    {
        return Ok(());
    }
    Err(CliError::Other(
        "some requests failed, or a region's sessions differ from what was acknowledged".to_owned(),
    ))
}

/// Returns the milliseconds that have elapsed since `start`.
fn elapsed_ms(start: tokio::time::Instant) -> u64 {
    u64::try_from(host::now().saturating_duration_since(start).as_millis()).unwrap_or(u64::MAX)
}
