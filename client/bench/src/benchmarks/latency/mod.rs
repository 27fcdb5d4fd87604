//! Measures the peak throughput of a realistic session mix, and its latency at fixed request rates, for a
//! three-node region and for a primary with two replicas.

mod chart;
mod mix;

use sojourn_toolkit::error::CliError;
use sojourn_toolkit::progress::ProgressSpinner;

use self::chart::LatencyPoint;
use self::mix::SessionMix;
use super::chart::save_chart;
use super::deployment::{CONNECTION_COUNT, Deployment, VALUE_BYTES};
use super::peer::PeerBinary;
use super::redis::RedisTransport;
use super::replicated::{self, MEASUREMENT_S_DEFAULT, SESSION_COUNT};
use crate::args::BenchArgs;
use crate::report::BenchReport;
use crate::resp::SessionEncoder;
use crate::resp::closed_loop::ClosedLoop;
use crate::resp::open_loop::{Backlog, OpenLoop};
use crate::side_by_side::SideBySide;

const TITLE: &str = "Session mix";
/// The fixed request rates, as shares of the slower system's peak throughput.
const LOAD_LEVELS: [f64; 6] = [0.1, 0.25, 0.4, 0.55, 0.7, 0.85];

/// A system under test, with its results so far.
struct Subject {
    system: Deployment,
    mix: SessionMix,
    peak_per_s: f64,
    peak_failure_count: u64,
    runs: Vec<FixedRateRun>,
}

struct FixedRateRun {
    point: LatencyPoint,
    failure_count: u64,
    send_delay_p99_ms: f64,
}

/// Measures both systems, and draws the chart if `--picture` is set.
pub(crate) async fn run(
    args: &BenchArgs,
    peer_binary: &PeerBinary,
    progress: &ProgressSpinner,
    report: &mut BenchReport,
) -> Result<(), CliError> {
    let [sojourn, peer] =
        replicated::start_both_systems(args, peer_binary, RedisTransport::Plaintext).await?;
    let mut subjects = [
        Subject::measure_peak(sojourn, args, progress, report).await?,
        Subject::measure_peak(peer, args, progress, report).await?,
    ];
    let rates = match args.rate {
        Some(rate) => vec![f64::from(rate)],
        None => rates_below(subjects[0].peak_per_s.min(subjects[1].peak_per_s)),
    };
    // The peer goes first, because it is idle again sooner.
    subjects[1].measure_latencies(&rates, args, progress, report).await?;
    subjects[1].system.wait_until_idle().await?;
    subjects[0].measure_latencies(&rates, args, progress, report).await?;
    report.side_by_side.push(tabulate(&subjects, &rates));
    if let Some(path) = &args.picture {
        let points: [Vec<_>; 2] = subjects.each_ref().map(|it| it.runs.iter().map(|run| run.point).collect());
        let systems = [0, 1].map(|index| (subjects[index].system.name.as_str(), points[index].as_slice()));
        let svg = chart::render_svg("Latency of a session mix, three servers per system", systems);
        save_chart(path, &svg, report)?;
    }
    for subject in subjects {
        subject.system.stop().await?;
    }
    Ok(())
}

impl Subject {
    /// Stores the sessions, measures the closed-loop throughput, and leaves the system idle.
    async fn measure_peak(
        system: Deployment,
        args: &BenchArgs,
        progress: &ProgressSpinner,
        report: &mut BenchReport,
    ) -> Result<Self, CliError> {
        let step = format!("{TITLE}, {}: peak throughput", system.name);
        progress.set_message(&step);
        let mut encoder = SessionEncoder::new(VALUE_BYTES);
        system.populate(&mut encoder, 0..SESSION_COUNT).await?;
        system.wait_until_idle().await?;
        let mut mix = SessionMix::new(encoder, SESSION_COUNT);
        let load = ClosedLoop {
            connection_count: CONNECTION_COUNT,
            pipeline_depth: 1,
            awaited_replica_count: 0,
            warmup: args.warmup,
            duration: args.measurement_duration_or(MEASUREMENT_S_DEFAULT),
        };
        let tally = load.run(system.writable_endpoints(), &mut mix).await?;
        report.note_failures(&step, &tally);
        system.wait_until_idle().await?;
        let peak_per_s = load.throughput_per_s(&tally);
        Ok(Self { system, mix, peak_per_s, peak_failure_count: tally.failure_count(), runs: Vec::new() })
    }

    /// Runs the rates without a pause, so that checkpoints and rewrites fall into the measurements as they do
    /// in production.
    async fn measure_latencies(
        &mut self,
        rates: &[f64],
        args: &BenchArgs,
        progress: &ProgressSpinner,
        report: &mut BenchReport,
    ) -> Result<(), CliError> {
        for &requests_per_s in rates {
            let step = format!("{TITLE}, {}: {requests_per_s} requests/s", self.system.name);
            progress.set_message(&step);
            let load = OpenLoop {
                connection_count: CONNECTION_COUNT,
                requests_per_s,
                backlog: Backlog::Queued,
                warmup: args.warmup,
                duration: args.measurement_duration_or(MEASUREMENT_S_DEFAULT),
            };
            let outcome = load.run(self.system.writable_endpoints(), &mut self.mix).await?;
            report.note_failures(&step, &outcome.tally);
            self.runs.push(FixedRateRun {
                point: LatencyPoint {
                    requests_per_s,
                    percentiles_ms: outcome.tally.latencies.percentiles_ms()?,
                },
                failure_count: outcome.tally.failure_count(),
                send_delay_p99_ms: outcome.send_delays.quantile_ms(0.99)?,
            });
        }
        Ok(())
    }
}

/// Returns the rate of each load level, rounded to two significant digits.
fn rates_below(peak_per_s: f64) -> Vec<f64> {
    let round = |rate: f64| {
        let unit = 10_f64.powf(rate.max(10.0).log10().floor() - 1.0);
        ((rate / unit).round() * unit).max(1.0)
    };
    LOAD_LEVELS.iter().map(|level| round(level * peak_per_s)).collect()
}

fn tabulate(subjects: &[Subject; 2], rates: &[f64]) -> SideBySide {
    let method = vec![
        format!("The commands of connect-redis: {}.", SessionMix::describe()),
        format!(
            "A region of 3 nodes, and a primary with 2 replicas; {SESSION_COUNT} sessions of {VALUE_BYTES} \
             bytes; no client TLS."
        ),
        format!(
            "The {CONNECTION_COUNT} connections are spread over Sojourn's nodes, or go to the peer's primary."
        ),
        "The peak is closed loop. At a fixed rate (open loop), latency counts from the scheduled send time."
            .to_owned(),
        "It includes the send delay, which is how late the load generator ran on the shared CPUs.".to_owned(),
    ];
    let subjects = subjects.each_ref();
    let mut table = SideBySide::new(TITLE, &subjects[1].system.name, method);
    table.add_row("peak: throughput", subjects.map(|it| it.peak_per_s), "requests/s", "");
    table.add_row("peak: failed requests", subjects.map(|it| it.peak_failure_count as f64), "", "");
    for (index, rate) in rates.iter().enumerate() {
        let runs = subjects.map(|it| &it.runs[index]);
        let name = format!("{rate} requests/s");
        table.add_percentile_rows(&name, runs.map(|run| run.point.percentiles_ms));
        table.add_row(&format!("{name}: p99 send delay"), runs.map(|run| run.send_delay_p99_ms), "ms", "");
        table.add_row(&format!("{name}: failed requests"), runs.map(|run| run.failure_count as f64), "", "");
    }
    table
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rates_are_round_numbers_below_the_peak() {
        assert_eq!(rates_below(41_234.0), [4_100.0, 10_000.0, 16_000.0, 23_000.0, 29_000.0, 35_000.0]);
        assert_eq!(rates_below(0.0), [1.0; 6]);
    }
}
