//! `sojourn soak`: runs simulated users during an operation such as an upgrade, and then verifies that every
//! region has all acknowledged writes.

pub mod args;
mod check;
mod user;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use serde::Serialize;
use sojourn_toolkit::cluster::{Place, client};
use sojourn_toolkit::error::CliError;
use sojourn_toolkit::host;
use sojourn_toolkit::output::Output;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::task::JoinSet;

use self::user::{Kept, User};
use crate::soak::args::SoakArgs;

/// The timeout of each request. It is longer than a node takes to restart.
const PATIENCE: Duration = Duration::from_secs(60);

/// Statistics about the requests that simulated users have sent.
#[derive(Clone, Debug, Default, Serialize)]
pub(crate) struct Calls {
    /// The total number of requests.
    calls: u64,
    /// The number of failed requests, by error message.
    failed: BTreeMap<String, u64>,
    /// The number of counter increments whose outcome is unknown, because the node became unavailable or the
    /// request timed out.
    unknown: u64,
    /// The number of writes that were applied, but that a local quorum did not confirm in time.
    partial: u64,
    slowest_ms: u64,
}

/// The numbers of incorrect sessions that the final verification found in one region.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub(crate) struct Found {
    /// The number of sessions that are missing, unreadable or lack an acknowledged write.
    lost: usize,
    /// The number of sessions in which a write was applied twice.
    doubled: usize,
    /// The number of logged-out sessions that the region still accepts.
    back: usize,
}

/// The result of a soak test: its request statistics and the anomalies in each region.
#[derive(Clone, Debug, Serialize)]
struct Report {
    #[serde(flatten)]
    calls: Calls,
    sessions: usize,
    ended_sessions: usize,
    regions: BTreeMap<String, Found>,
}

/// Runs simulated users until the duration elapses or a signal arrives, and then verifies every region.
pub async fn run(place: &Place, args: SoakArgs, output: &Output) -> Result<(), CliError> {
    let state = place.state().await?;
    let stop = Arc::new(AtomicBool::new(false));
    let mut users = JoinSet::new();
    for region in &state.regions {
        let client = client(&state, Some(region), PATIENCE).await?;
        client.follow_tls_files(&state.ca_file, &state.cert_file, &state.key_file);
        for _ in 0..args.users {
            let user = User::new(client.clone(), &args.namespace);
            users.spawn(user.work(stop.clone()));
        }
    }
    output.note(format!("running {} simulated users in {}", users.len(), state.regions.join(", ")));
    let mut terminate =
        signal(SignalKind::terminate()).map_err(|error| CliError::io("cannot wait for signals", error))?;
    tokio::select! {
        () = tokio::time::sleep(args.duration.unwrap_or_default()), if args.duration.is_some() => {}
        () = told_to_end(&mut terminate) => {}
    }
    stop.store(true, Ordering::Relaxed);
    tokio::select! {
        report = report(place, &args.namespace, users, output) => tell(report?, output),
        // A further signal skips the rest of the verification.
        () = told_to_end(&mut terminate) => Err(CliError::Failed("interrupted before every region was verified".to_owned())),
    }
}

async fn told_to_end(terminate: &mut Signal) {
    tokio::select! {
        _ = terminate.recv() => {}
        // An error means that Ctrl-C cannot be detected, so it only disables this branch.
        Ok(()) = tokio::signal::ctrl_c() => {}
    }
}

/// Waits for the simulated users to finish, and verifies their sessions in every region.
async fn report(
    place: &Place,
    namespace: &str,
    mut users: JoinSet<(Calls, Vec<Kept>)>,
    output: &Output,
) -> Result<Report, CliError> {
    let (mut calls, mut kept) = (Calls::default(), Vec::new());
    while let Some(user) = users.join_next().await {
        let (seen, sessions) = user.map_err(|error| CliError::Failed(error.to_string()))?;
        calls.add(seen);
        kept.extend(sessions);
    }
    output.note(format!("sent {} requests; verifying {} sessions in every region", calls.calls, kept.len()));
    // Reload the state, because regions may have been added or removed during the run.
    let state = place.state().await?;
    let mut regions = BTreeMap::new();
    for region in &state.regions {
        let client = client(&state, Some(region), PATIENCE).await?;
        regions.insert(region.clone(), check::look(&client, namespace, &kept).await);
    }
    let ended_sessions = kept.iter().filter(|kept| kept.is_ended()).count();
    let sessions = kept.len() - ended_sessions;
    Ok(Report { calls, sessions, ended_sessions, regions })
}

impl Calls {
    fn add(&mut self, other: Self) {
        self.calls += other.calls;
        self.unknown += other.unknown;
        self.partial += other.partial;
        self.slowest_ms = self.slowest_ms.max(other.slowest_ms);
        for (reason, count) in other.failed {
            *self.failed.entry(reason).or_default() += count;
        }
    }
}

fn tell(report: Report, output: &Output) -> Result<(), CliError> {
    output.json(&report);
    let failed: u64 = report.calls.failed.values().sum();
    output.line(format!(
        "{} requests, {failed} failed; maximum latency {} ms",
        report.calls.calls, report.calls.slowest_ms
    ));
    for (reason, count) in &report.calls.failed {
        output.line(format!("  {count} times: {reason}"));
    }
    if report.calls.partial > 0 {
        let partial = report.calls.partial;
        output.line(format!("{partial} writes were applied but did not reach a local quorum in time"));
    }
    if report.calls.unknown > 0 {
        let unknown = report.calls.unknown;
        output.line(format!(
            "{unknown} counter increments were in flight to a node that failed; they may have been applied"
        ));
    }
    output
        .line(format!("{} sessions are live and {} were logged out", report.sessions, report.ended_sessions));
    for (region, Found { lost, doubled, back }) in &report.regions {
        let logouts = match report.ended_sessions {
            0 => "logouts not checked, because there were none".to_owned(),
            ended => format!("{back} of {ended} logged-out sessions still accepted"),
        };
        output.line(format!(
            "  {region}: {lost} sessions lost, incomplete or unreadable, {doubled} with a duplicated write, {logouts}"
        ));
    }
    if failed == 0 && report.regions.values().all(|found| *found == Found::default()) {
        return Ok(());
    }
    Err(CliError::Failed(
        "some requests failed, or a region's sessions differ from what was acknowledged".to_owned(),
    ))
}

/// Returns the milliseconds that have elapsed since `start`.
fn since_ms(began: tokio::time::Instant) -> u64 {
    u64::try_from(host::now().saturating_duration_since(began).as_millis()).unwrap_or(u64::MAX)
}
