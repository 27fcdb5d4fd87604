//! `sojourn soak`: users at work while something is done to the cluster, and a look at the end at
//! whether all regions have what was acknowledged to them.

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

/// How long a call may take: longer than a node that comes back takes to do so.
const PATIENCE: Duration = Duration::from_secs(60);

/// What users have seen of their calls.
#[derive(Clone, Debug, Default, Serialize)]
pub(crate) struct Calls {
    calls: u64,
    /// Those that failed, by reason.
    failed: BTreeMap<String, u64>,
    /// Additions of which nobody can say whether they were made, since the node that could is gone.
    unknown: u64,
    /// Writes that were made, and that most replicas of the region did not confirm in time.
    partial: u64,
    slowest_ms: u64,
}

/// What one region shows at the end.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub(crate) struct Found {
    /// Sessions that should live and do not, or lack an acknowledged write.
    lost: usize,
    /// Sessions with a write that came twice.
    doubled: usize,
    /// Sessions that were ended and live.
    back: usize,
}

/// The outcome.
#[derive(Clone, Debug, Serialize)]
struct Report {
    #[serde(flatten)]
    calls: Calls,
    sessions: usize,
    ended_sessions: usize,
    regions: BTreeMap<String, Found>,
}

/// Puts users to work until told to stop, then looks at what is there.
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
        // Told again, it does not look.
        () = told_to_end(&mut terminate) => Err(CliError::Failed("interrupted before every region was verified".to_owned())),
    }
}

async fn told_to_end(terminate: &mut Signal) {
    tokio::select! {
        _ = terminate.recv() => {}
        // An error means that there is no Ctrl-C.
        Ok(()) = tokio::signal::ctrl_c() => {}
    }
}

/// What users have seen, and what each region has of it.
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
    // Regions may have come and gone.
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

/// How long something has taken, in milliseconds.
fn since_ms(began: tokio::time::Instant) -> u64 {
    u64::try_from(host::now().saturating_duration_since(began).as_millis()).unwrap_or(u64::MAX)
}
