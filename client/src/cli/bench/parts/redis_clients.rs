//! The commands of session libraries at the Redis port of a node and at Redis, each server on one core.

use super::redis::{Redis, benchmark};
use super::{CHECKPOINT, footprint};
use crate::cli::args::BenchArgs;
use crate::cli::bench::LOAD_REGIONS;
use crate::cli::bench::affinity::{self, Cores};
use crate::cli::bench::bed::Bed;
use crate::cli::bench::report::Report;
use crate::cli::cluster::EngineSection;
use crate::cli::error::CliError;

const VALUE_BYTES: usize = 512;
/// `redis-benchmark` puts a number in the place of `__rand_int__`.
const KEY: &str = "sess:of-a-browser-number-__rand_int__";
const JSON_KEY: &str = "sess:of-a-json-document-__rand_int__";
/// A session of Express, of which each write changes one member.
const JSON_START: &str =
    r#"{"cookie":{"originalMaxAge":600000,"httpOnly":true,"path":"/"},"views":"__rand_int__","cart":""#;
const TTL_S: &str = "3600";
const KEYS: u32 = 10_000;
/// Keys of which the memory is measured.
const MANY_KEYS: u32 = 200_000;
const CALLS: u32 = 100_000;
const PIPELINED: u32 = 16;
/// The servers take turns, and the median of the ratios counts.
const ROUNDS: usize = 3;

/// How `redis-benchmark` reaches the node, and Redis.
type Servers<'a> = [&'a [String]; 2];

/// Measures nothing if Redis is not installed.
pub(crate) async fn run(args: &BenchArgs, report: &mut Report) -> Result<(), CliError> {
    let engine = EngineSection { cache_bytes_max: footprint::CACHE_BYTES, ..EngineSection::default() };
    let regions = LOAD_REGIONS.map(String::from).to_vec();
    let bed = affinity::on(Cores::First, Bed::with_engine(args, regions, engine)).await?;
    let redis = affinity::on(Cores::First, Redis::start(bed.state())).await?;
    if let Some((redis, port)) = redis.zip(bed.redis_port()) {
        let servers = [&["-p".to_owned(), port.to_string()], &redis.plain[..]];
        affinity::on(Cores::Others, rates(servers, report)).await?;
        let set = ["SET", KEY, &"a".repeat(VALUE_BYTES), "EX", TTL_S].map(str::to_owned);
        let filled = async |keys: u32| {
            for server in servers {
                // Keys are drawn: five times as many calls make more than 99 % of them.
                benchmark(server, PIPELINED, keys, 5 * keys, &set).await?;
            }
            tokio::time::sleep(3 * CHECKPOINT).await;
            let bytes = bed.process_bytes().await.zip(redis.process_bytes());
            Ok::<_, CliError>(bytes.map(|(own, redis)| (own as f64, redis as f64)))
        };
        if let Some((first, second)) = filled(MANY_KEYS).await?.zip(filled(2 * MANY_KEYS).await?) {
            let figure = format!("{} keys of Redis clients: whole process / Redis", MANY_KEYS + KEYS);
            report.figure(&figure, first.0 / first.1, "", "≤ 1");
            let figure = format!("{MANY_KEYS} keys more: growth of the process / Redis");
            report.figure(&figure, (second.0 - first.0) / (second.1 - first.1), "", "≤ 1");
        }
    }
    bed.stop().await
}

async fn rates(servers: Servers<'_>, report: &mut Report) -> Result<(), CliError> {
    let value = "a".repeat(VALUE_BYTES);
    let json = format!("{JSON_START:a<width$}\"}}", width = VALUE_BYTES - 2);
    for (pipelined, calls, set_aim, get_aim) in
        [(1, CALLS, "≥ 1", "≥ 1"), (PIPELINED, 4 * CALLS, "≥ 1.1", "≥ 1.3")]
    {
        for (name, call, aim) in [
            ("SET", &["SET", KEY, &value, "EX", TTL_S][..], set_aim),
            ("GET", &["GET", KEY], get_aim),
            ("SET of JSON", &["SET", JSON_KEY, &json, "EX", TTL_S], ""),
            ("GET of JSON", &["GET", JSON_KEY], ""),
            ("EXPIRE", &["EXPIRE", JSON_KEY, TTL_S], ""),
        ] {
            let call: Vec<String> = call.iter().map(|part| (*part).to_owned()).collect();
            let rate = async |server| benchmark(server, pipelined, KEYS, calls, &call).await;
            let mut ratios = [0.0; ROUNDS];
            for ratio in &mut ratios {
                *ratio = rate(servers[0]).await? / rate(servers[1]).await?;
            }
            ratios.sort_by(f64::total_cmp);
            let figure = format!("{name} of a Redis client, {pipelined} at once: rate / Redis");
            report.figure(&figure, ratios[ROUNDS / 2], "", aim);
        }
    }
    Ok(())
}
