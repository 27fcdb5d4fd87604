//! Measures throughput, latency and CPU time per request, and compares them with the echo server and Redis.

use std::sync::Arc;

use sojourn_client::{Client, Durability};
use sojourn_toolkit::args::levels::DurabilityLevel;
use sojourn_toolkit::error::CliError;
use sojourn_toolkit::progress::ProgressSpinner;
use tonic::transport::Channel;

use super::redis::{RedisPersistence, RedisServer, RedisTransport};
use super::scrape;
use crate::args::{BenchArgs, BenchmarkKind, RequestMix};
use crate::bench_cluster::BenchCluster;
use crate::echo::{self, EchoServerProcess, MessageSizes};
use crate::report::{BenchReport, WorkloadResult};
use crate::sessions::{self, SessionAuthentication, SessionShape};
use crate::targets::{BenchmarkRequestSettings, ClientLibraryWorkloadTarget, UnaryGrpcWorkloadTarget};
use crate::tls;
use crate::workload::{Workload, WorkloadTarget, ZipfDistribution};

/// The benchmarks that run workloads against a single region.
pub(crate) const THROUGHPUT_BENCHMARKS: [BenchmarkKind; 7] =
    // `Redis` is listed because its gRPC comparison uses the same sessions and connections as the others.
    [
        BenchmarkKind::Unary,
        BenchmarkKind::Reads,
        BenchmarkKind::Scraped,
        BenchmarkKind::Writes,
        BenchmarkKind::Synced,
        BenchmarkKind::Redis,
        BenchmarkKind::Mix,
    ];

/// The number of concurrent requests sent to the node when it is compared with Redis. It is close to the 800
/// requests that `redis-benchmark` keeps in flight to Redis, so both servers have a similar load.
const REDIS_COMPARISON_CONCURRENCY: u32 = 640;

/// The single-region throughput benchmarks, with the sessions and connections that they share.
pub(crate) struct ThroughputBenchmarks<'a> {
    cluster: &'a BenchCluster,
    args: &'a BenchArgs,
    client: Client,
    first_node_channel: Channel,
    request_template: BenchmarkRequestSettings,
    session_distribution: Arc<ZipfDistribution>,
    /// The request and response sizes of a read, and then those of a write.
    read_and_write_message_sizes: (MessageSizes, MessageSizes),
    echo_server: Option<EchoServerProcess>,
}

impl<'a> ThroughputBenchmarks<'a> {
    /// Creates the sessions and, unless `--no-echo` is set, starts the echo server.
    pub(crate) async fn prepare(
        cluster: &'a BenchCluster,
        client: Client,
        args: &'a BenchArgs,
        session_shape: SessionShape,
    ) -> Result<Self, CliError> {
        let ids = sessions::create_sessions(
            &client,
            session_shape,
            args.sessions as usize,
            args.callers as usize,
            SessionAuthentication::DistinctUserPerSession,
        );
        let ids = ids.await?;
        let request_template =
            BenchmarkRequestSettings { session_ids: ids, session_shape, durability: Durability::Buffered };
        let first_node_channel =
            tls::connect_channel(cluster.state(), &cluster.first_node()?.address).await?;
        let read_and_write_message_sizes = UnaryGrpcWorkloadTarget {
            channel: first_node_channel.clone(),
            template: request_template.clone(),
        }
        .measure_message_sizes()
        .await?;
        let echo_server =
            if args.no_echo { None } else { Some(EchoServerProcess::start(cluster.state()).await?) };
        let session_distribution = Arc::new(ZipfDistribution::new(args.sessions as usize, args.skew));
        Ok(Self {
            cluster,
            args,
            client,
            first_node_channel,
            request_template,
            session_distribution,
            read_and_write_message_sizes,
            echo_server,
        })
    }

    /// Runs the throughput benchmarks that the command line selects.
    pub(crate) async fn run(&self, progress: &ProgressSpinner, report: &mut BenchReport) {
        let wants = |title| self.args.is_any_benchmark_selected(&[title]);
        if wants(BenchmarkKind::Unary) {
            let title = "unary reads and writes, with the echo baseline";
            report
                .run_benchmark(progress, title, async |report| self.measure_unary_requests(report).await)
                .await;
        }
        if wants(BenchmarkKind::Reads) {
            let title = "reads through the client library, with the echo baseline";
            report.run_benchmark(progress, title, async |report| self.measure_reads(report).await).await;
        }
        if wants(BenchmarkKind::Scraped) {
            let title = "reads with and without metrics scraping";
            report
                .run_benchmark(progress, title, async |report| self.measure_scrape_overhead(report).await)
                .await;
        }
        if wants(BenchmarkKind::Writes) || wants(BenchmarkKind::Synced) {
            let title = "writes through the client library, with the echo baseline";
            report.run_benchmark(progress, title, async |report| self.measure_writes(report).await).await;
        }
        if wants(BenchmarkKind::Redis) {
            let title = "high-concurrency reads and writes compared with Redis";
            report.run_benchmark(progress, title, async |report| self.compare_with_redis(report).await).await;
        }
        if wants(BenchmarkKind::Mix) {
            report
                .run_benchmark(progress, "mixed workload", async |report| {
                    self.measure_mixed_workload(report).await
                })
                .await;
        }
    }

    async fn measure_unary_requests(&self, report: &mut BenchReport) -> Result<(), CliError> {
        let cases = [
            ("unary read", RequestMix::READS_ONLY, self.read_and_write_message_sizes.0, "≥ 0.9"),
            ("unary buffered write", RequestMix::WRITES_ONLY, self.read_and_write_message_sizes.1, "≥ 0.8"),
        ];
        for (name, mix, size, target) in cases {
            let unary = UnaryGrpcWorkloadTarget {
                channel: self.first_node_channel.clone(),
                template: self.request_template.clone(),
            };
            let node_result = self.run_workload_against_cluster(name, mix, unary, report).await?;
            let Some(echo) = &self.echo_server else { continue };
            let unary = echo::UnaryEchoTarget::new(echo.channel(), size);
            let echo_result = self
                .run_workload_against_echo_server(
                    &format!("  echo of {}", format_message_sizes(size)),
                    unary,
                    report,
                )
                .await?;
            report.add_metric(
                &format!("{name}: rate / echo"),
                node_result.requests_per_s / echo_result.requests_per_s,
                "",
                target,
            );
            report_node_to_echo_cpu_ratio(name, &node_result, &echo_result, "", report);
        }
        Ok(())
    }

    async fn measure_reads(&self, report: &mut BenchReport) -> Result<(), CliError> {
        let node_result = self
            .run_workload_against_cluster(
                "read",
                RequestMix::READS_ONLY,
                self.build_client_library_target(Durability::Buffered),
                report,
            )
            .await?;
        if let (Some(cpu_us), Some(rate)) =
            (node_result.server_cpu_us_per_request, node_result.requests_per_core_per_s)
        {
            report.add_metric("server CPU of a read", cpu_us, "µs", "");
            report.add_metric("reads a second and core", rate, "", "");
        }
        self.compare_with_streaming_echo(
            "read",
            &node_result,
            self.read_and_write_message_sizes.0,
            "≤ 2.5",
            report,
        )
        .await
    }

    async fn measure_scrape_overhead(&self, report: &mut BenchReport) -> Result<(), CliError> {
        let Some(address) = self.cluster.metrics_address() else { return Ok(()) };
        let reads = || self.build_client_library_target(Durability::Buffered);
        let before = self
            .run_workload_against_cluster("read, metrics off", RequestMix::READS_ONLY, reads(), report)
            .await?;
        let scraped = tokio::select! {
            measured = self.run_workload_against_cluster("read, metrics scraped each second", RequestMix::READS_ONLY, reads(), report) => measured?,
            error = scrape::scrape_until_error(address) => return Err(error),
        };
        // Measure without scraping again and average the two runs, because later workloads run on a warmer
        // machine.
        let after = self
            .run_workload_against_cluster("read, metrics off again", RequestMix::READS_ONLY, reads(), report)
            .await?;
        let times = [before, scraped, after].map(|load| load.server_cpu_us_per_request);
        if let [Some(before), Some(scraped), Some(after)] = times {
            report.add_metric(
                "read: server CPU with metrics / without",
                2.0 * scraped / (before + after),
                "",
                "",
            );
        }
        Ok(())
    }

    async fn measure_writes(&self, report: &mut BenchReport) -> Result<(), CliError> {
        let library = self.build_client_library_target(Durability::Buffered);
        let buffered = self
            .run_workload_against_cluster("buffered write", RequestMix::WRITES_ONLY, library, report)
            .await?;
        if self.args.is_any_benchmark_selected(&[BenchmarkKind::Writes]) {
            if let Some(cpu_us) = buffered.server_cpu_us_per_request {
                report.add_metric("server CPU of a buffered write", cpu_us, "µs", "");
            }
            self.compare_with_streaming_echo(
                "buffered write",
                &buffered,
                self.read_and_write_message_sizes.1,
                "≤ 4",
                report,
            )
            .await?;
        }
        if self.args.is_any_benchmark_selected(&[BenchmarkKind::Synced]) {
            let library = self.build_client_library_target(Durability::Synced);
            let synced = self
                .run_workload_against_cluster("synced write", RequestMix::WRITES_ONLY, library, report)
                .await?;
            let ratio = synced.requests_per_s / buffered.requests_per_s;
            report.add_metric("synced / buffered write: rate", ratio, "", "≥ 0.7");
        }
        Ok(())
    }

    async fn measure_mixed_workload(&self, report: &mut BenchReport) -> Result<(), CliError> {
        let mix = self.args.request_mix().map_err(CliError::Usage)?;
        let durability = match self.args.durability {
            DurabilityLevel::Buffered => Durability::Buffered,
            DurabilityLevel::Synced => Durability::Synced,
        };
        let load = Workload { open_loop_requests_per_s: self.args.rate, ..self.build_workload(mix) };
        let rate_suffix = self.args.rate.map_or_else(String::new, |rate| format!(", {rate}/s due"));
        let prefix = if self.args.unary { "unary " } else { "" };
        let name = format!(
            "{prefix}mix {}:{}:{} of read, write, touch{rate_suffix}",
            mix.read_weight, mix.write_weight, mix.touch_weight
        );
        let cpu = async || self.cluster.total_cpu_us(&self.client).await;
        let measured = if self.args.unary {
            let template = BenchmarkRequestSettings { durability, ..self.request_template.clone() };
            load.run(UnaryGrpcWorkloadTarget { channel: self.first_node_channel.clone(), template }, cpu)
                .await?
        } else {
            load.run(self.build_client_library_target(durability), cpu).await?
        };
        report.workload_results.push(WorkloadResult::new(&name, &measured));
        Ok(())
    }

    async fn compare_with_streaming_echo(
        &self,
        name: &str,
        node_result: &WorkloadResult,
        size: MessageSizes,
        target: &str,
        report: &mut BenchReport,
    ) -> Result<(), CliError> {
        let Some(echo) = &self.echo_server else { return Ok(()) };
        let stream = echo::StreamingEchoTarget::open(&echo.channel(), size).await?;
        let echo_result = self
            .run_workload_against_echo_server(
                &format!("  stream echo of {}", format_message_sizes(size)),
                stream,
                report,
            )
            .await?;
        report.add_metric(
            &format!("{name}: rate / stream echo"),
            node_result.requests_per_s / echo_result.requests_per_s,
            "",
            "",
        );
        report_node_to_echo_cpu_ratio(name, node_result, &echo_result, target, report);
        Ok(())
    }

    /// Compares the node's CPU time per request with that of Redis. Both servers are measured with hundreds
    /// of concurrent requests.
    async fn compare_with_redis(&self, report: &mut BenchReport) -> Result<(), CliError> {
        let Some(redis) = RedisServer::start(self.cluster.state(), RedisPersistence::Disabled).await? else {
            report
                .notes
                .push("skipped the comparison with Redis because redis-server is not installed".into());
            return Ok(());
        };
        let sessions = self.args.sessions;
        let shape = self.request_template.session_shape;
        redis.populate_sessions(sessions, shape).await?;
        let read_us = async |transport| redis.measure_read_cpu_us(transport, sessions).await;
        let write_us = async |transport| redis.measure_write_cpu_us(transport, sessions, shape).await;
        let reads = [read_us(RedisTransport::Tls).await?, read_us(RedisTransport::Plaintext).await?];
        let writes = [write_us(RedisTransport::Tls).await?, write_us(RedisTransport::Plaintext).await?];
        let cases = [
            ("read", RequestMix::READS_ONLY, reads, "HGETALL", "≤ 0.9"),
            ("buffered write", RequestMix::WRITES_ONLY, writes, "HSET", "≤ 2.5"),
        ];
        // Stop Redis before measuring the node.
        drop(redis);
        for (name, mix, [redis_us, plain_us], command, target) in cases {
            let load = Workload { concurrency: REDIS_COMPARISON_CONCURRENCY, ..self.build_workload(mix) };
            let library = self.build_client_library_target(Durability::Buffered);
            let measured = load.run(library, async || self.cluster.total_cpu_us(&self.client).await).await?;
            let node_result = add_result_to_report(
                WorkloadResult::new(&format!("{name}, {REDIS_COMPARISON_CONCURRENCY} callers"), &measured),
                report,
            );
            report.add_metric(&format!("server CPU of Redis for {command}"), redis_us, "µs", "");
            report.add_metric("  the same without TLS", plain_us, "µs", "");
            if let Some(node_us) = node_result.server_cpu_us_per_request {
                let metric_name =
                    format!("{name}, {REDIS_COMPARISON_CONCURRENCY} callers: server CPU / Redis {command}");
                report.add_metric(&metric_name, node_us / redis_us, "", target);
            }
        }
        Ok(())
    }

    fn build_client_library_target(&self, durability: Durability) -> ClientLibraryWorkloadTarget {
        ClientLibraryWorkloadTarget {
            client: self.client.clone(),
            template: BenchmarkRequestSettings { durability, ..self.request_template.clone() },
        }
    }

    fn build_workload(&self, mix: RequestMix) -> Workload {
        Workload::new(self.args, mix, self.session_distribution.clone())
    }

    async fn run_workload_against_cluster<T: WorkloadTarget>(
        &self,
        name: &str,
        mix: RequestMix,
        target: T,
        report: &mut BenchReport,
    ) -> Result<WorkloadResult, CliError> {
        let measured = self
            .build_workload(mix)
            .run(target, async || self.cluster.total_cpu_us(&self.client).await)
            .await?;
        Ok(add_result_to_report(WorkloadResult::new(name, &measured), report))
    }

    async fn run_workload_against_echo_server<T: WorkloadTarget>(
        &self,
        name: &str,
        target: T,
        report: &mut BenchReport,
    ) -> Result<WorkloadResult, CliError> {
        let cpu = async || self.echo_server.as_ref().and_then(EchoServerProcess::cpu_time_us);
        // The echo targets ignore the operation kind, so the mix does not matter.
        let measured = self.build_workload(RequestMix::READS_ONLY).run(target, cpu).await?;
        Ok(add_result_to_report(WorkloadResult::new(name, &measured), report))
    }
}

fn add_result_to_report(result: WorkloadResult, report: &mut BenchReport) -> WorkloadResult {
    report.workload_results.push(result.clone());
    result
}

fn format_message_sizes(size: MessageSizes) -> String {
    format!("{} → {} bytes", size.request_bytes, size.response_bytes)
}

fn report_node_to_echo_cpu_ratio(
    name: &str,
    node_result: &WorkloadResult,
    echo_result: &WorkloadResult,
    target: &str,
    report: &mut BenchReport,
) {
    if let (Some(node_cpu_us), Some(echo_cpu_us)) = (
        node_result.server_cpu_us_per_request,
        echo_result.server_cpu_us_per_request.filter(|cpu_us| *cpu_us > 0.0),
    ) {
        report.add_metric(&format!("{name}: server CPU / echo"), node_cpu_us / echo_cpu_us, "", target);
    }
}
