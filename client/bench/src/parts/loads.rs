//! Measures throughput, latency and CPU time per request, and compares them with the echo server and Redis.

use std::sync::Arc;

use sojourn_client::{Client, Durability};
use sojourn_toolkit::args::levels::DurabilityLevel;
use sojourn_toolkit::error::CliError;
use sojourn_toolkit::progress::Progress;
use tonic::transport::Channel;

use super::redis::{Over, Persistence, Redis};
use super::scrape;
use crate::args::{BenchArgs, Mix, Part};
use crate::bed::Bed;
use crate::echo::{self, EchoProcess, Size};
use crate::load::{Load, Target, Zipf};
use crate::report::{LoadResult, Report};
use crate::sessions::{self, Content, Users};
use crate::targets::{Calls, Library, Unary};
use crate::tls;

/// The benchmarks that run workloads against a single region.
pub(crate) const PARTS: [Part; 7] =
    // `Redis` is listed because its gRPC comparison uses the same sessions and connections as the others.
    [Part::Unary, Part::Reads, Part::Scraped, Part::Writes, Part::Synced, Part::Redis, Part::Mix];

/// The concurrency for the comparison with Redis. It is close to the 800 requests that `redis-benchmark`
/// keeps in flight.
const REDIS_CALLERS: u32 = 640;

/// The single-region throughput benchmarks, with the sessions and connections that they share.
pub(crate) struct Loads<'a> {
    bed: &'a Bed,
    args: &'a BenchArgs,
    client: Client,
    channel: Channel,
    calls: Calls,
    keys: Arc<Zipf>,
    /// The message sizes of a read and of a write, in that order.
    sizes: (Size, Size),
    echo: Option<EchoProcess>,
}

impl<'a> Loads<'a> {
    /// Creates the sessions and, unless `--no-echo` is set, starts the echo server.
    pub(crate) async fn prepare(
        bed: &'a Bed,
        client: Client,
        args: &'a BenchArgs,
        content: Content,
    ) -> Result<Self, CliError> {
        let ids =
            sessions::create(&client, content, args.sessions as usize, args.callers as usize, Users::Each);
        let ids = ids.await?;
        let calls = Calls { sessions: ids, content, durability: Durability::Buffered };
        let channel = tls::channel(bed.state(), &bed.node()?.address).await?;
        let sizes = Unary { channel: channel.clone(), calls: calls.clone() }.sizes().await?;
        let echo = if args.no_echo { None } else { Some(EchoProcess::start(bed.state()).await?) };
        let keys = Arc::new(Zipf::new(args.sessions as usize, args.skew));
        Ok(Self { bed, args, client, channel, calls, keys, sizes, echo })
    }

    /// Runs the throughput benchmarks that the command line selects.
    pub(crate) async fn run(&self, progress: &Progress, report: &mut Report) {
        let wants = |part| self.args.wants(&[part]);
        if wants(Part::Unary) {
            let part = "unary reads and writes, with the echo baseline";
            report.part(progress, part, async |report| self.unary(report).await).await;
        }
        if wants(Part::Reads) {
            let part = "reads through the client library, with the echo baseline";
            report.part(progress, part, async |report| self.reads(report).await).await;
        }
        if wants(Part::Scraped) {
            let part = "reads with and without metrics scraping";
            report.part(progress, part, async |report| self.scraped(report).await).await;
        }
        if wants(Part::Writes) || wants(Part::Synced) {
            let part = "writes through the client library, with the echo baseline";
            report.part(progress, part, async |report| self.writes(report).await).await;
        }
        if wants(Part::Redis) {
            let part = "high-concurrency reads and writes compared with Redis";
            report.part(progress, part, async |report| self.redis(report).await).await;
        }
        if wants(Part::Mix) {
            report.part(progress, "mixed workload", async |report| self.mix(report).await).await;
        }
    }

    async fn unary(&self, report: &mut Report) -> Result<(), CliError> {
        let parts = [
            ("unary read", Mix::READS, self.sizes.0, "≥ 0.9"),
            ("unary buffered write", Mix::WRITES, self.sizes.1, "≥ 0.8"),
        ];
        for (name, mix, size, target) in parts {
            let unary = Unary { channel: self.channel.clone(), calls: self.calls.clone() };
            let own = self.node_load(name, mix, unary, report).await?;
            let Some(echo) = &self.echo else { continue };
            let unary = echo::Unary::new(echo.channel(), size);
            let bare = self.echo_load(&format!("  echo of {}", shape(size)), unary, report).await?;
            report.figure(&format!("{name}: rate / echo"), own.rate_per_s / bare.rate_per_s, "", target);
            cpu_ratio(name, &own, &bare, "", report);
        }
        Ok(())
    }

    async fn reads(&self, report: &mut Report) -> Result<(), CliError> {
        let own = self.node_load("read", Mix::READS, self.library(Durability::Buffered), report).await?;
        if let (Some(cpu_us), Some(rate)) = (own.server_cpu_us, own.rate_per_core_per_s) {
            report.figure("server CPU of a read", cpu_us, "µs", "");
            report.figure("reads a second and core", rate, "", "");
        }
        self.beside_echo("read", &own, self.sizes.0, "≤ 2.5", report).await
    }

    async fn scraped(&self, report: &mut Report) -> Result<(), CliError> {
        let Some(address) = self.bed.operations() else { return Ok(()) };
        let reads = || self.library(Durability::Buffered);
        let before = self.node_load("read, metrics off", Mix::READS, reads(), report).await?;
        let scraped = tokio::select! {
            measured = self.node_load("read, metrics scraped each second", Mix::READS, reads(), report) => measured?,
            error = scrape::scrape_on(address) => return Err(error),
        };
        // Measure without scraping again and average the two runs, because later workloads run on a warmer
        // machine.
        let after = self.node_load("read, metrics off again", Mix::READS, reads(), report).await?;
        let times = [before, scraped, after].map(|load| load.server_cpu_us);
        if let [Some(before), Some(scraped), Some(after)] = times {
            report.figure(
                "read: server CPU with metrics / without",
                2.0 * scraped / (before + after),
                "",
                "",
            );
        }
        Ok(())
    }

    async fn writes(&self, report: &mut Report) -> Result<(), CliError> {
        let library = self.library(Durability::Buffered);
        let buffered = self.node_load("buffered write", Mix::WRITES, library, report).await?;
        if self.args.wants(&[Part::Writes]) {
            if let Some(cpu_us) = buffered.server_cpu_us {
                report.figure("server CPU of a buffered write", cpu_us, "µs", "");
            }
            self.beside_echo("buffered write", &buffered, self.sizes.1, "≤ 4", report).await?;
        }
        if self.args.wants(&[Part::Synced]) {
            let library = self.library(Durability::Synced);
            let synced = self.node_load("synced write", Mix::WRITES, library, report).await?;
            let ratio = synced.rate_per_s / buffered.rate_per_s;
            report.figure("synced / buffered write: rate", ratio, "", "≥ 0.7");
        }
        Ok(())
    }

    async fn mix(&self, report: &mut Report) -> Result<(), CliError> {
        let mix = self.args.mix().map_err(CliError::Usage)?;
        let durability = match self.args.durability {
            DurabilityLevel::Buffered => Durability::Buffered,
            DurabilityLevel::Synced => Durability::Synced,
        };
        let load = Load { rate: self.args.rate, ..self.load(mix) };
        let pace = self.args.rate.map_or_else(String::new, |rate| format!(", {rate}/s due"));
        let way = if self.args.unary { "unary " } else { "" };
        let name =
            format!("{way}mix {}:{}:{} of read, write, touch{pace}", mix.reads, mix.writes, mix.touches);
        let cpu = async || self.bed.cpu_us(&self.client).await;
        let measured = if self.args.unary {
            let calls = Calls { durability, ..self.calls.clone() };
            load.run(Unary { channel: self.channel.clone(), calls }, cpu).await?
        } else {
            load.run(self.library(durability), cpu).await?
        };
        report.loads.push(LoadResult::new(&name, &measured));
        Ok(())
    }

    async fn beside_echo(
        &self,
        name: &str,
        own: &LoadResult,
        size: Size,
        target: &str,
        report: &mut Report,
    ) -> Result<(), CliError> {
        let Some(echo) = &self.echo else { return Ok(()) };
        let stream = echo::Stream::open(&echo.channel(), size).await?;
        let bare = self.echo_load(&format!("  stream echo of {}", shape(size)), stream, report).await?;
        report.figure(&format!("{name}: rate / stream echo"), own.rate_per_s / bare.rate_per_s, "", "");
        cpu_ratio(name, own, &bare, target, report);
        Ok(())
    }

    /// Compares the CPU time per request with that of Redis, both at high concurrency.
    async fn redis(&self, report: &mut Report) -> Result<(), CliError> {
        let Some(redis) = Redis::start(self.bed.state(), Persistence::None).await? else {
            report
                .notes
                .push("skipped the comparison with Redis because redis-server is not installed".into());
            return Ok(());
        };
        let (sessions, content) = (self.args.sessions, self.calls.content);
        redis.fill(sessions, content).await?;
        let read_us = async |over| redis.read_us(over, sessions).await;
        let write_us = async |over| redis.write_us(over, sessions, content).await;
        let reads = [read_us(Over::Tls).await?, read_us(Over::Plain).await?];
        let writes = [write_us(Over::Tls).await?, write_us(Over::Plain).await?];
        let parts = [
            ("read", Mix::READS, reads, "HGETALL", "≤ 0.9"),
            ("buffered write", Mix::WRITES, writes, "HSET", "≤ 2.5"),
        ];
        // Stop Redis before measuring the node.
        drop(redis);
        for (name, mix, [redis_us, plain_us], command, target) in parts {
            let load = Load { callers: REDIS_CALLERS, ..self.load(mix) };
            let library = self.library(Durability::Buffered);
            let measured = load.run(library, async || self.bed.cpu_us(&self.client).await).await?;
            let own = keep(LoadResult::new(&format!("{name}, {REDIS_CALLERS} callers"), &measured), report);
            report.figure(&format!("server CPU of Redis for {command}"), redis_us, "µs", "");
            report.figure("  the same without TLS", plain_us, "µs", "");
            if let Some(own_us) = own.server_cpu_us {
                let figure = format!("{name}, {REDIS_CALLERS} callers: server CPU / Redis {command}");
                report.figure(&figure, own_us / redis_us, "", target);
            }
        }
        Ok(())
    }

    fn library(&self, durability: Durability) -> Library {
        Library { client: self.client.clone(), calls: Calls { durability, ..self.calls.clone() } }
    }

    fn load(&self, mix: Mix) -> Load {
        Load::new(self.args, mix, self.keys.clone())
    }

    async fn node_load<T: Target>(
        &self,
        name: &str,
        mix: Mix,
        target: T,
        report: &mut Report,
    ) -> Result<LoadResult, CliError> {
        let measured = self.load(mix).run(target, async || self.bed.cpu_us(&self.client).await).await?;
        Ok(keep(LoadResult::new(name, &measured), report))
    }

    async fn echo_load<T: Target>(
        &self,
        name: &str,
        target: T,
        report: &mut Report,
    ) -> Result<LoadResult, CliError> {
        let cpu = async || self.echo.as_ref().and_then(EchoProcess::cpu_us);
        // The echo targets ignore the operation kind, so the mix does not matter.
        let measured = self.load(Mix::READS).run(target, cpu).await?;
        Ok(keep(LoadResult::new(name, &measured), report))
    }
}

fn keep(result: LoadResult, report: &mut Report) -> LoadResult {
    report.loads.push(result.clone());
    result
}

fn shape(size: Size) -> String {
    format!("{} → {} bytes", size.request, size.answer)
}

fn cpu_ratio(name: &str, own: &LoadResult, bare: &LoadResult, target: &str, report: &mut Report) {
    if let (Some(own), Some(bare)) = (own.server_cpu_us, bare.server_cpu_us.filter(|bare| *bare > 0.0)) {
        report.figure(&format!("{name}: server CPU / echo"), own / bare, "", target);
    }
}
