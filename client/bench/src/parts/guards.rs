//! Measures the CPU overhead of access control, rate limiting, the audit log and disk encryption.

use std::sync::Arc;

use sojourn_client::{Client, Durability};
use sojourn_toolkit::error::CliError;

use super::sealing;
use crate::LOAD_REGIONS;
use crate::args::{BenchArgs, Mix};
use crate::bed::Bed;
use crate::load::{Load, Zipf};
use crate::report::{LoadResult, Report};
use crate::sessions::{self, Content, Users};
use crate::targets::{Calls, Library};

const SESSIONS: usize = 10_000;
/// The number of measurement rounds. The two clusters alternate, because a shared machine's speed varies from
/// minute to minute.
const TURNS: usize = 3;

/// One of the two clusters being compared, with its accumulated CPU costs.
struct Side {
    name: &'static str,
    bed: Bed,
    client: Client,
    /// The CPU time per login, read and write (in that order), in microseconds, summed over all rounds.
    costs_us: [f64; 3],
}

/// Compares clusters with and without access control, rate limiting and the audit log, and then measures disk
/// encryption.
pub(crate) async fn run(args: &BenchArgs, report: &mut Report) -> Result<(), CliError> {
    let regions = || LOAD_REGIONS.map(String::from).to_vec();
    let mut sides = [
        Side::new("without guards", Bed::temporary(args, regions()).await?).await?,
        Side::new("with guards", Bed::guarded(args, regions()).await?).await?,
    ];
    for _ in 0..TURNS {
        for side in &mut sides {
            side.turn(args, report).await?;
        }
    }
    let [without, with] = sides;
    let figures = ["login", "read", "buffered write"];
    for ((name, with_us), without_us) in figures.iter().zip(with.costs_us).zip(without.costs_us) {
        if without_us > 0.0 {
            let figure = format!("{name}: server CPU with grants, limit and audit log / without");
            report.figure(&figure, with_us / without_us, "", "");
        }
    }
    without.bed.stop().await?;
    with.bed.stop().await?;
    sealing::run(report)
}

impl Side {
    async fn new(name: &'static str, bed: Bed) -> Result<Self, CliError> {
        let client = bed.client(bed.region()).await?;
        Ok(Self { name, bed, client, costs_us: [0.0; 3] })
    }

    async fn turn(&mut self, args: &BenchArgs, report: &mut Report) -> Result<(), CliError> {
        let content = Content { fields: args.fields, value_bytes: args.value_bytes };
        let before_us = self.bed.cpu_us(&self.client).await;
        let callers = args.callers as usize;
        let ids = sessions::create(&self.client, content, SESSIONS, callers, Users::Each).await?;
        if let Some((before_us, after_us)) = before_us.zip(self.bed.cpu_us(&self.client).await) {
            self.costs_us[0] += after_us.saturating_sub(before_us) as f64 / SESSIONS as f64;
        }
        let calls = Calls { sessions: ids, content, durability: Durability::Buffered };
        self.costs_us[1] += self.load("read", Mix::READS, &calls, args, report).await?;
        self.costs_us[2] += self.load("buffered write", Mix::WRITES, &calls, args, report).await?;
        Ok(())
    }

    /// Runs one workload, adds it to the report, and returns the server CPU time per request in microseconds.
    async fn load(
        &self,
        what: &str,
        mix: Mix,
        calls: &Calls,
        args: &BenchArgs,
        report: &mut Report,
    ) -> Result<f64, CliError> {
        let load = Load::new(args, mix, Arc::new(Zipf::new(SESSIONS, args.skew)));
        let target = Library { client: self.client.clone(), calls: calls.clone() };
        let measured = load.run(target, async || self.bed.cpu_us(&self.client).await).await?;
        let result = LoadResult::new(&format!("{what}, {}", self.name), &measured);
        let cpu_us = result.server_cpu_us.unwrap_or_default();
        report.loads.push(result);
        Ok(cpu_us)
    }
}
