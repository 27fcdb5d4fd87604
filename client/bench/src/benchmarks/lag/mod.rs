//! Measures the replication lag of both systems over a long link, with and without packet loss.

mod link;
mod namespace;
mod probe;

use std::ops::Range;
use std::time::Duration;

use sojourn_toolkit::error::CliError;
use sojourn_toolkit::progress::ProgressSpinner;

use self::link::{FAR_HOST, LossyLink};
use self::namespace::PrivateNetwork;
use super::deployment::{Deployment, VALUE_BYTES};
use super::peer::{PeerBinary, PeerTopology};
use crate::DEFAULT_TWO_REGIONS;
use crate::args::BenchArgs;
use crate::bench_cluster::BenchCluster;
use crate::report::{BenchReport, format_number};
use crate::resp::SessionEncoder;
use crate::side_by_side::SideBySide;

const TITLE: &str = "Replication lag";
const LOSS_PERCENTAGES: [u32; 2] = [0, 5];
const WRITES_PER_S_DEFAULT: u32 = 200;
const MEASUREMENT_S_DEFAULT: u64 = 30;

/// The result of one system at one loss rate.
struct LagResult {
    percentiles_ms: [f64; 3],
    dropped_percent: f64,
    retransmission_count: u64,
}

/// Measures the systems one after the other, in a private network namespace.
pub(crate) async fn run(
    args: &BenchArgs,
    peer: &PeerBinary,
    progress: &ProgressSpinner,
    report: &mut BenchReport,
) -> Result<(), CliError> {
    let network = PrivateNetwork::enter().await?;
    let link = LossyLink::create(&network, args.wan).await?;
    let comparison = LagComparison {
        network: &network,
        link: &link,
        progress,
        writes_per_s: args.rate.unwrap_or(WRITES_PER_S_DEFAULT),
        warmup: args.warmup,
        duration: args.measurement_duration_or(MEASUREMENT_S_DEFAULT),
    };
    let table = tokio::select! {
        Err(error) = link.forward_packets() => return Err(error),
        table = comparison.measure_both_systems(args, peer) => table?,
    };
    report.side_by_side.push(table);
    Ok(())
}

struct LagComparison<'a> {
    network: &'a PrivateNetwork,
    link: &'a LossyLink,
    progress: &'a ProgressSpinner,
    writes_per_s: u32,
    warmup: Duration,
    duration: Duration,
}

impl LagComparison<'_> {
    async fn measure_both_systems(
        &self,
        args: &BenchArgs,
        peer: &PeerBinary,
    ) -> Result<SideBySide, CliError> {
        let mut table = SideBySide::new(TITLE, &peer.name, self.describe_method().await?);
        let regions = DEFAULT_TWO_REGIONS.map(String::from).to_vec();
        let args = BenchArgs { nodes: 1, ..args.clone() };
        let cluster = BenchCluster::start_with_custom_spec(&args, regions, |spec| {
            spec.cross_region_host = Some(FAR_HOST);
        });
        let sojourn_results = self.measure_system(Deployment::from_cluster(cluster.await?).await?).await?;
        let topology = PeerTopology { replica_count: 1, primary_host: Some(FAR_HOST), certificates: None };
        let peer_results = self.measure_system(Deployment::start_peer(peer, topology).await?).await?;
        for ((loss_percent, sojourn), peer) in
            LOSS_PERCENTAGES.iter().zip(&sojourn_results).zip(&peer_results)
        {
            let name = format!("{loss_percent}% loss");
            let results = [sojourn, peer];
            table.add_percentile_rows(&name, results.map(|it| it.percentiles_ms));
            table.add_row(&format!("{name}: packets dropped"), results.map(|it| it.dropped_percent), "%", "");
            let retransmissions = results.map(|it| it.retransmission_count as f64);
            table.add_row(&format!("{name}: TCP retransmissions"), retransmissions, "", "");
        }
        Ok(table)
    }

    async fn describe_method(&self) -> Result<Vec<String>, CliError> {
        let round_trip_ms = format_number(self.link.measure_round_trip().await?.as_secs_f64() * 1e3);
        Ok(vec![
            "Two regions of one node each (mutual TLS), and a primary with one replica (no TLS).".to_owned(),
            format!(
                "The link delays and drops IP packets in both directions. Measured round trip: {round_trip_ms} ms. \
                 TCP congestion control: {}.",
                self.network.congestion_control()?
            ),
            format!(
                "{} SETs of {VALUE_BYTES} bytes per second for {} s. The far side is polled with GET every {} µs.",
                self.writes_per_s,
                self.duration.as_secs(),
                probe::POLL_INTERVAL.as_micros()
            ),
            "Lag is the time from sending a write until it and all earlier writes are visible there."
                .to_owned(),
        ])
    }

    /// Returns one result for each of [`LOSS_PERCENTAGES`], and stops the system.
    async fn measure_system(&self, system: Deployment) -> Result<Vec<LagResult>, CliError> {
        let write_count = u64::from(self.writes_per_s) * self.duration.as_secs();
        self.progress.set_message(format!("{TITLE}, {}: storing the sessions", system.name));
        let session_count = write_count * LOSS_PERCENTAGES.len() as u64;
        let warmup_count = (f64::from(self.writes_per_s) * self.warmup.as_secs_f64()) as u64;
        let warmup_sessions = session_count..session_count + warmup_count;
        system.populate(&mut SessionEncoder::new(VALUE_BYTES - 1), 0..warmup_sessions.end).await?;
        system.wait_until_idle().await?;
        // TCP has shrunk its congestion window while the link was idle.
        if !warmup_sessions.is_empty() {
            probe::measure_lag(&system.endpoints[0], &system.endpoints[1], warmup_sessions, self.warmup)
                .await?;
        }
        let mut results = Vec::new();
        for (round, loss_percent) in (0..).zip(LOSS_PERCENTAGES) {
            self.progress.set_message(format!("{TITLE}, {}: {loss_percent}% loss", system.name));
            self.link.set_loss_percent(loss_percent);
            results.push(self.measure_writes(&system, round * write_count..(round + 1) * write_count).await?);
        }
        self.link.set_loss_percent(0);
        system.stop().await?;
        Ok(results)
    }

    async fn measure_writes(&self, system: &Deployment, sessions: Range<u64>) -> Result<LagResult, CliError> {
        self.link.take_counts();
        let retransmissions_before = self.network.retransmission_count()?;
        let lags =
            probe::measure_lag(&system.endpoints[0], &system.endpoints[1], sessions, self.duration).await?;
        let packets = self.link.take_counts();
        if packets.total == 0 {
            return Err(CliError::Other(format!("{} did not replicate over the link", system.name)));
        }
        Ok(LagResult {
            percentiles_ms: lags.percentiles_ms()?,
            dropped_percent: 100.0 * packets.dropped as f64 / packets.total as f64,
            retransmission_count: self.network.retransmission_count()? - retransmissions_before,
        })
    }
}
