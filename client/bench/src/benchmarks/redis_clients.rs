//! Compares a node's Redis port with Redis, using the commands that session libraries send. Each server is
//! pinned to one core.

use std::sync::LazyLock;

use sojourn_toolkit::error::CliError;

use super::CHECKPOINT_INTERVAL_WITH_MARGIN;
use super::redis::{RedisPersistence, RedisServer, run_redis_benchmark};
use crate::affinity::CpuCoreSelection::{AllButFirst, FirstOnly};
use crate::affinity::run_pinned_to_cores;
use crate::args::BenchArgs;
use crate::bench_cluster::BenchCluster;
use crate::procfs;
use crate::report::BenchReport;

const SESSION_VALUE_BYTES: usize = 512;
/// The key pattern that is passed to `redis-benchmark` for the plain `GET` and `SET` workloads. The tool
/// replaces `__rand_int__` with 12 digits, which makes each key as long as an Express session key.
const SESSION_KEY_PATTERN: &str = "sess:0123456789abcdefghij__rand_int__";
const JSON_SESSION_KEY_PATTERN: &str = "sess:json456789abcdefghij__rand_int__";
/// The start of a JSON session value in the format of the Express web framework. `redis-benchmark` puts a
/// random number into the `views` field, so each write changes that field.
const JSON_SESSION_VALUE_PREFIX: &str =
    r#"{"cookie":{"originalMaxAge":600000,"httpOnly":true,"path":"/"},"views":"__rand_int__","cart":""#;
const SESSION_TTL_S: &str = "3600";
const THROUGHPUT_TEST_KEY_COUNT: u32 = 10_000;
/// The number of keys that are stored before memory usage is first measured.
const MEMORY_TEST_INITIAL_KEY_COUNT: u32 = 200_000;
const MEMORY_TEST_ADDITIONAL_KEY_COUNT: u32 = 400_000;
/// The Redis pipeline depths to test, each with its throughput goals, as (depth, goal for `SET`, goal for
/// `GET`). A goal is the desired ratio of the node's throughput to Redis's throughput.
const THROUGHPUT_GOALS_BY_PIPELINE_DEPTH: [(u32, &str, &str); 2] =
    [(1, "≥ 1", "≥ 1"), (PIPELINE_DEPTH, "≥ 1.1", "≥ 1.3")];
const UNPIPELINED_REQUESTS_PER_ROUND: u32 = 20_000;
const PIPELINE_DEPTH: u32 = 16;
/// The number of rounds in a throughput comparison. The median of their results is reported. Each round
/// briefly measures the node and then Redis, so that changes in the machine's speed affect both servers
/// alike.
const MEASUREMENT_ROUNDS: usize = 15;
/// A node counts as idle if it uses less than this much CPU time, in microseconds, during one polling
/// interval (`CHECKPOINT_INTERVAL_WITH_MARGIN`).
const IDLE_NODE_CPU_US_PER_POLL_MAX: u64 = 200_000;
const POLLS_UNTIL_CPU_IS_IDLE_MAX: usize = 20;

/// The `redis-benchmark` connection arguments for the node and for Redis, in that order.
type NodeAndRedisConnectionArgs<'a> = [&'a [String]; 2];

/// Compares the throughput and memory usage of a node and Redis. Reports nothing if Redis is not installed.
pub(crate) async fn run(args: &BenchArgs, report: &mut BenchReport) -> Result<(), CliError> {
    // The servers run on the first core and `redis-benchmark` on the others, so that the client does not slow
    // them down.
    let cluster =
        run_pinned_to_cores(FirstOnly, BenchCluster::start_with_unlimited_cache(args, args.nodes)).await?;
    let start_redis =
        |persistence| run_pinned_to_cores(FirstOnly, RedisServer::start(cluster.state(), persistence));
    if let Some((redis, port)) = start_redis(RedisPersistence::Disabled).await?.zip(cluster.redis_port()) {
        let servers = [&["-p".to_owned(), port.to_string()], &redis.plaintext_args[..]];
        run_pinned_to_cores(AllButFirst, compare_throughput(servers, report)).await?;
        if let Some(aof_redis) = start_redis(RedisPersistence::AppendOnlyFile).await? {
            let servers = [servers[0], &aof_redis.plaintext_args];
            run_pinned_to_cores(AllButFirst, compare_throughput_with_aof(servers, report)).await?;
        }
        compare_memory(&cluster, &redis, servers, report).await?;
    }
    cluster.stop().await
}

async fn compare_throughput(
    servers: NodeAndRedisConnectionArgs<'_>,
    report: &mut BenchReport,
) -> Result<(), CliError> {
    let json = format!("{JSON_SESSION_VALUE_PREFIX:a<width$}\"}}", width = SESSION_VALUE_BYTES - 2);
    for (pipeline_depth, set_target, get_target) in THROUGHPUT_GOALS_BY_PIPELINE_DEPTH {
        for (name, command, target) in [
            ("SET", &redis_set_command()[..], set_target),
            ("GET", &["GET", SESSION_KEY_PATTERN], get_target),
            ("SET of JSON", &["SET", JSON_SESSION_KEY_PATTERN, &json, "EX", SESSION_TTL_S], ""),
            ("GET of JSON", &["GET", JSON_SESSION_KEY_PATTERN], ""),
            ("EXPIRE", &["EXPIRE", JSON_SESSION_KEY_PATTERN, SESSION_TTL_S], ""),
        ] {
            let metric_name = format!("{name} of a Redis client, {pipeline_depth} at once: rate / Redis");
            let ratio = median_throughput_relative_to_redis(servers, pipeline_depth, command).await?;
            report.add_metric(&metric_name, ratio, "", target);
        }
    }
    Ok(())
}

/// Compares the node's `SET` throughput with that of a Redis server that has its append-only file (AOF)
/// enabled. This is fairer than comparing with a Redis server without persistence, because a node also logs
/// its writes to disk.
async fn compare_throughput_with_aof(
    servers: NodeAndRedisConnectionArgs<'_>,
    report: &mut BenchReport,
) -> Result<(), CliError> {
    for (pipeline_depth, ..) in THROUGHPUT_GOALS_BY_PIPELINE_DEPTH {
        let metric_name =
            format!("SET of a Redis client, {pipeline_depth} at once: rate / Redis with appendonly");
        let ratio =
            median_throughput_relative_to_redis(servers, pipeline_depth, &redis_set_command()).await?;
        report.add_metric(&metric_name, ratio, "", "");
    }
    Ok(())
}

async fn median_throughput_relative_to_redis(
    servers: NodeAndRedisConnectionArgs<'_>,
    pipeline_depth: u32,
    command: &[&str],
) -> Result<f64, CliError> {
    let request_count =
        if pipeline_depth == 1 { UNPIPELINED_REQUESTS_PER_ROUND } else { 6 * UNPIPELINED_REQUESTS_PER_ROUND };
    let rate = async |server| {
        run_redis_benchmark(server, pipeline_depth, THROUGHPUT_TEST_KEY_COUNT, request_count, command).await
    };
    let mut ratios = [0.0; MEASUREMENT_ROUNDS];
    for ratio in &mut ratios {
        *ratio = rate(servers[0]).await? / rate(servers[1]).await?;
    }
    ratios.sort_by(f64::total_cmp);
    Ok(ratios[MEASUREMENT_ROUNDS / 2])
}

async fn compare_memory(
    cluster: &BenchCluster,
    redis: &RedisServer,
    servers: NodeAndRedisConnectionArgs<'_>,
    report: &mut BenchReport,
) -> Result<(), CliError> {
    let read_both_servers = async |read_stat| {
        Some((
            cluster.sum_procfs_stat_over_nodes(read_stat).await? as f64,
            redis.read_process_stat(read_stat)? as f64,
        ))
    };
    let mut data_bytes = Vec::new();
    for keys in
        [MEMORY_TEST_INITIAL_KEY_COUNT, MEMORY_TEST_INITIAL_KEY_COUNT + MEMORY_TEST_ADDITIONAL_KEY_COUNT]
    {
        for server in servers {
            // Keys are drawn at random, so five requests per key create more than 99% of the keys.
            run_redis_benchmark(server, PIPELINE_DEPTH, keys, 5 * keys, &redis_set_command()).await?;
        }
        wait_until_node_cpu_is_idle(cluster).await;
        if let Some((node_bytes, redis)) = read_both_servers(procfs::resident_memory_bytes).await {
            let metric_name =
                format!("{} keys of Redis clients: whole process / Redis", keys + THROUGHPUT_TEST_KEY_COUNT);
            report.add_metric(&metric_name, node_bytes / redis, "", "≤ 1");
        }
        data_bytes.extend(read_both_servers(procfs::anonymous_memory_bytes).await);
    }
    if let [first, second] = data_bytes[..] {
        let metric_name =
            format!("{MEMORY_TEST_ADDITIONAL_KEY_COUNT} keys more: growth of the process / Redis");
        report.add_metric(&metric_name, (second.0 - first.0) / (second.1 - first.1), "", "≤ 1");
    }
    Ok(())
}

/// Waits until the node's CPU usage drops after heavy writes. Until then, the node is writing records to its
/// database and compacting it, which temporarily uses extra memory.
async fn wait_until_node_cpu_is_idle(cluster: &BenchCluster) {
    tokio::time::sleep(2 * CHECKPOINT_INTERVAL_WITH_MARGIN).await;
    let cpu_us = async || cluster.sum_procfs_stat_over_nodes(procfs::cpu_time_us).await.unwrap_or_default();
    for _ in 0..POLLS_UNTIL_CPU_IS_IDLE_MAX {
        let before_us = cpu_us().await;
        tokio::time::sleep(CHECKPOINT_INTERVAL_WITH_MARGIN).await;
        if cpu_us().await.saturating_sub(before_us) < IDLE_NODE_CPU_US_PER_POLL_MAX {
            return;
        }
    }
}

fn redis_set_command() -> [&'static str; 5] {
    static VALUE: LazyLock<String> = LazyLock::new(|| "a".repeat(SESSION_VALUE_BYTES));
    ["SET", SESSION_KEY_PATTERN, &VALUE, "EX", SESSION_TTL_S]
}
