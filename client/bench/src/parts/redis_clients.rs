//! Compares a node's Redis port with Redis, using the commands that session libraries send. Each server is
//! pinned to one core.

use sojourn_toolkit::cluster::EngineSection;
use sojourn_toolkit::error::CliError;

use super::redis::{Persistence, Redis, benchmark};
use super::{CHECKPOINT, footprint};
use crate::affinity::{self, Cores};
use crate::args::BenchArgs;
use crate::bed::Bed;
use crate::report::Report;
use crate::{LOAD_REGIONS, proc};

const VALUE_BYTES: usize = 512;
/// `redis-benchmark` replaces `__rand_int__` with 12 digits, which gives the keys the shape of Express sessions.
const KEY: &str = "sess:0123456789abcdefghij__rand_int__";
const JSON_KEY: &str = "sess:json456789abcdefghij__rand_int__";
/// The beginning of an Express session in JSON. Each write changes its `views` field.
const JSON_START: &str =
    r#"{"cookie":{"originalMaxAge":600000,"httpOnly":true,"path":"/"},"views":"__rand_int__","cart":""#;
const TTL_S: &str = "3600";
const KEYS: u32 = 10_000;
/// The number of keys in the first memory measurement.
const MANY_KEYS: u32 = 200_000;
const MORE_KEYS: u32 = 400_000;
/// The pipeline depths to test, each with its throughput targets for `SET` and `GET`.
const PIPELINES: [(u32, &str, &str); 2] = [(1, "≥ 1", "≥ 1"), (PIPELINED, "≥ 1.1", "≥ 1.3")];
const CALLS: u32 = 20_000;
const PIPELINED: u32 = 16;
/// The number of rounds over which the median throughput ratio is taken. The servers alternate in short
/// rounds, because a shared machine's speed varies from second to second.
const ROUNDS: usize = 15;
/// A node counts as idle if it uses less CPU time than this during one `CHECKPOINT_WAIT`, in microseconds.
const IDLE_CPU_US: u64 = 200_000;
const IDLE_LOOKS_MAX: usize = 20;

/// The `redis-benchmark` connection arguments for the node and for Redis, in that order.
type Servers<'a> = [&'a [String]; 2];

/// Compares the throughput and memory usage of a node and Redis. Reports nothing if Redis is not installed.
pub(crate) async fn run(args: &BenchArgs, report: &mut Report) -> Result<(), CliError> {
    let engine = EngineSection { cache_bytes_max: footprint::CACHE_BYTES, ..EngineSection::default() };
    let regions = LOAD_REGIONS.map(String::from).to_vec();
    // The servers run on the first core and `redis-benchmark` on the others, so that the client does not slow
    // them down.
    let bed = affinity::on(Cores::First, Bed::with_engine(args, regions, engine)).await?;
    let redis = affinity::on(Cores::First, Redis::start(bed.state(), Persistence::None)).await?;
    if let Some((redis, port)) = redis.zip(bed.redis_port()) {
        let servers = [&["-p".to_owned(), port.to_string()], &redis.plain[..]];
        affinity::on(Cores::Others, rates(servers, report)).await?;
        let logging = affinity::on(Cores::First, Redis::start(bed.state(), Persistence::AppendOnly)).await?;
        if let Some(logging) = logging {
            affinity::on(Cores::Others, logged_rates([servers[0], &logging.plain], report)).await?;
        }
        memory(&bed, &redis, servers, report).await?;
    }
    bed.stop().await
}

async fn rates(servers: Servers<'_>, report: &mut Report) -> Result<(), CliError> {
    let json = format!("{JSON_START:a<width$}\"}}", width = VALUE_BYTES - 2);
    for (pipelined, set_aim, get_aim) in PIPELINES {
        for (name, call, aim) in [
            ("SET", &set()[..], set_aim),
            ("GET", &["GET", KEY].map(str::to_owned), get_aim),
            ("SET of JSON", &["SET", JSON_KEY, &json, "EX", TTL_S].map(str::to_owned), ""),
            ("GET of JSON", &["GET", JSON_KEY].map(str::to_owned), ""),
            ("EXPIRE", &["EXPIRE", JSON_KEY, TTL_S].map(str::to_owned), ""),
        ] {
            let figure = format!("{name} of a Redis client, {pipelined} at once: rate / Redis");
            report.figure(&figure, ratio(servers, pipelined, call).await?, "", aim);
        }
    }
    Ok(())
}

/// Compares `SET` throughput with a Redis server that has its append-only file enabled, because a node also
/// logs its writes.
async fn logged_rates(servers: Servers<'_>, report: &mut Report) -> Result<(), CliError> {
    for (pipelined, ..) in PIPELINES {
        let figure = format!("SET of a Redis client, {pipelined} at once: rate / Redis with appendonly");
        report.figure(&figure, ratio(servers, pipelined, &set()).await?, "", "");
    }
    Ok(())
}

async fn ratio(servers: Servers<'_>, pipelined: u32, call: &[String]) -> Result<f64, CliError> {
    let calls = if pipelined == 1 { CALLS } else { 6 * CALLS };
    let rate = async |server| benchmark(server, pipelined, KEYS, calls, call).await;
    let mut ratios = [0.0; ROUNDS];
    for ratio in &mut ratios {
        *ratio = rate(servers[0]).await? / rate(servers[1]).await?;
    }
    ratios.sort_by(f64::total_cmp);
    Ok(ratios[ROUNDS / 2])
}

async fn memory(bed: &Bed, redis: &Redis, servers: Servers<'_>, report: &mut Report) -> Result<(), CliError> {
    let counted = async |count| Some((bed.counted(count).await? as f64, redis.counted(count)? as f64));
    let mut data_bytes = Vec::new();
    for keys in [MANY_KEYS, MANY_KEYS + MORE_KEYS] {
        for server in servers {
            // Keys are drawn at random, so five requests per key create more than 99% of the keys.
            benchmark(server, PIPELINED, keys, 5 * keys, &set()).await?;
        }
        until_idle(bed).await;
        if let Some((own, redis)) = counted(proc::resident_bytes).await {
            let figure = format!("{} keys of Redis clients: whole process / Redis", keys + KEYS);
            report.figure(&figure, own / redis, "", "≤ 1");
        }
        data_bytes.extend(counted(proc::anonymous_bytes).await);
    }
    if let [first, second] = data_bytes[..] {
        let figure = format!("{MORE_KEYS} keys more: growth of the process / Redis");
        report.figure(&figure, (second.0 - first.0) / (second.1 - first.1), "", "≤ 1");
    }
    Ok(())
}

/// Waits for the checkpoint and compaction that follow heavy writes, because both use extra memory while they
/// run.
async fn until_idle(bed: &Bed) {
    tokio::time::sleep(2 * CHECKPOINT).await;
    for _ in 0..IDLE_LOOKS_MAX {
        let before_us = bed.counted(proc::cpu_us).await.unwrap_or_default();
        tokio::time::sleep(CHECKPOINT).await;
        if bed.counted(proc::cpu_us).await.unwrap_or_default().saturating_sub(before_us) < IDLE_CPU_US {
            return;
        }
    }
}

fn set() -> [String; 5] {
    ["SET", KEY, &"a".repeat(VALUE_BYTES), "EX", TTL_S].map(str::to_owned)
}
