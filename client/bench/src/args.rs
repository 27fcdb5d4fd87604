//! The command-line arguments of `sojourn bench` and of the echo server that it uses as a baseline.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, ValueEnum};
use sojourn_files::quantity::{parse_bytes, parse_count, parse_duration};
use sojourn_toolkit::args::levels::DurabilityLevel;

const MEASUREMENT_S_DEFAULT: u64 = 3;

/// The command-line arguments of `sojourn bench`.
#[derive(Args, Clone, Debug)]
#[command(after_help = "\
Examples:
  sojourn bench                                        # default benchmarks, about 35 minutes
  sojourn bench --only replicated                      # three nodes compared with replicated Valkey
  sojourn bench --only latency --picture latency.svg   # latency against load, with a chart
  sojourn bench --only reads,writes --seconds 10       # selected benchmarks, measured longer
  sojourn bench --only mix --rate 20000 --seconds 30   # open loop at a fixed request rate
  sojourn bench --only mix --reads 0 --writes 100 --touches 0 --durability synced
  sojourn bench --only mix --unary
  sojourn bench --only convergence --regions eu,us,ap --wan 40ms
  sojourn bench --only touches
  sojourn bench --only life --sessions 1000000 --expire-after-s 600 --picture life.svg
  sojourn bench --only overload --memory-limit 1GiB
  sojourn bench --only volume --volumes 100k,1M
  sojourn bench --only recovery --sessions 1000000
  sojourn --output json bench > before.json            # save the results
  sojourn bench --against before.json                  # compare with the saved results

The benchmarks start their own clusters in temporary directories. With --data, the basic
throughput and memory benchmarks use the local cluster in that directory, and start it if it is
not running.

As a baseline, the same run measures a minimal gRPC (tonic) echo server in a separate process,
with the same message sizes and TLS settings. On a shared machine, the ratios to this baseline
are more stable than the absolute results. CPU time is that of the server processes, as reported
by the operating system. With --rate, latency is measured from each request's scheduled start,
so it includes queuing time.")]
pub struct BenchArgs {
    /// Comma-separated benchmarks to run [default: all except lag, life, overload, recovery, scale and
    /// volume].
    #[arg(long, value_enum, value_delimiter = ',', value_name = "PARTS")]
    pub(crate) only: Vec<BenchmarkKind>,
    /// Comma-separated region names [default: eu, or eu,us for the bytes, touches and convergence
    /// benchmarks].
    #[arg(long, value_delimiter = ',', value_name = "NAMES")]
    pub(crate) regions: Option<Vec<String>>,
    /// Number of nodes per region.
    #[arg(long, default_value_t = 1, value_name = "COUNT", value_parser = clap::value_parser!(u16).range(1..=32))]
    pub(crate) nodes: u16,
    /// Simulated one-way latency between regions.
    #[arg(long, default_value = "40ms", value_name = "DURATION", value_parser = parse_duration)]
    pub(crate) wan: Duration,
    /// Number of concurrent callers, each with one request in flight.
    #[arg(long, default_value_t = 64, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    pub(crate) callers: u32,
    /// Send the requests of `mix`, `latency` and `lag` at this fixed rate per second (open loop) [default: closed loop
    /// for mix, several rates for latency, 200 for lag].
    #[arg(long, value_name = "PER_SECOND", value_parser = clap::value_parser!(u32).range(1..=10_000_000))]
    pub(crate) rate: Option<u32>,
    /// Measurement time for each workload, in seconds [default: 3, 10 for replicated and latency, 30 for lag, 60
    /// for overload].
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..=86_400))]
    pub(crate) seconds: Option<u64>,
    /// Warm-up time before each workload is measured.
    #[arg(long, default_value = "1s", value_parser = parse_duration, value_name = "DURATION")]
    pub(crate) warmup: Duration,
    /// Relative share of reads in the `mix` benchmark.
    #[arg(long, default_value_t = 80)]
    pub(crate) reads: u32,
    /// Relative share of writes in the `mix` benchmark.
    #[arg(long, default_value_t = 15)]
    pub(crate) writes: u32,
    /// Relative share of touches (idle timeout extensions) in the `mix` benchmark.
    #[arg(long, default_value_t = 5)]
    pub(crate) touches: u32,
    /// Zipf exponent for choosing sessions, from 0 (uniform) to 4.
    #[arg(long, default_value_t = 0.99, value_name = "EXPONENT", value_parser = parse_zipf_exponent)]
    pub(crate) skew: f64,
    /// Number of sessions that the workloads use.
    #[arg(long, default_value_t = 10_000, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    pub(crate) sessions: u32,
    /// Number of attributes per session.
    #[arg(long, default_value_t = 8, value_parser = clap::value_parser!(u32).range(1..=64))]
    pub(crate) fields: u32,
    /// Size of each attribute value, in bytes.
    #[arg(long, default_value_t = 64, value_parser = clap::value_parser!(u32).range(1..=65_536))]
    pub(crate) value_bytes: u32,
    /// Durability of the writes in the `mix` benchmark.
    #[arg(long, value_enum, default_value_t)]
    pub(crate) durability: DurabilityLevel,
    /// In the `mix` benchmark, send one unary gRPC request per operation instead of using the client library.
    #[arg(long)]
    pub(crate) unary: bool,
    /// Number of writes for which the `convergence` benchmark measures replication lag.
    #[arg(long, default_value_t = 200, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    pub(crate) convergence_samples: u32,
    /// Number of times that the `recovery` benchmark restarts a node.
    #[arg(long, default_value_t = 1_000, value_parser = clap::value_parser!(u32).range(2..=100_000))]
    pub(crate) restarts: u32,
    /// Compare the results with an earlier run, saved with `sojourn --output json bench > FILE`.
    #[arg(long, value_name = "FILE")]
    pub(crate) against: Option<PathBuf>,
    /// Skip the comparison with a minimal gRPC echo server.
    #[arg(long)]
    pub(crate) no_echo: bool,
    /// Session lifetime in the `life` benchmark, in seconds.
    #[arg(long, default_value_t = 300, value_name = "SECONDS", value_parser = clap::value_parser!(u64).range(60..=86_400))]
    pub(crate) expire_after_s: u64,
    /// Memory limit of each node in the `overload` benchmark.
    #[arg(long, default_value = "512MiB", value_name = "SIZE", value_parser = parse_bytes)]
    pub(crate) memory_limit: u64,
    /// CPU limit of each node in the `overload` benchmark, in percent of one core.
    #[arg(long, default_value_t = 25, value_name = "PERCENT", value_parser = clap::value_parser!(u32).range(5..=6_400))]
    pub(crate) cpu_limit: u32,
    /// Comma-separated numbers of sessions for the `volume` benchmark.
    #[arg(long, default_value = "1M,10M", value_delimiter = ',', value_name = "COUNTS", value_parser = parse_volume)]
    pub(crate) volumes: Vec<u64>,
    /// Write an SVG chart to this file: latency against load for `latency`, or memory and disk usage for `life`.
    #[arg(long, value_name = "FILE")]
    pub(crate) picture: Option<PathBuf>,
}

/// A benchmark that `--only` can select.
#[derive(Clone, Copy, Debug, Eq, PartialEq, ValueEnum)]
pub enum BenchmarkKind {
    /// Throughput, CPU, latency and memory of a three-node region compared with a Valkey or Redis primary with
    /// two replicas, with and without TLS; requires `valkey-server` or `redis-server`.
    Replicated,
    /// Peak throughput of a realistic session mix, and its latency at fixed request rates, on the same two
    /// deployments as `replicated`.
    Latency,
    /// Memory and disk usage per session.
    Memory,
    /// Process memory with `--sessions` cached sessions (at least 100,000), compared with Redis.
    Footprint,
    /// Unary gRPC reads and writes.
    Unary,
    /// Reads through the client library.
    Reads,
    /// Cost of reads with and without concurrent scraping of Prometheus metrics.
    Scraped,
    /// Writes that do not wait for fsync (buffered), sent through the client library.
    Writes,
    /// Writes that wait for fsync (synced) compared with writes that do not (buffered).
    Synced,
    /// A node's gRPC and Redis ports compared with a Redis server; requires `redis-server` and
    /// `redis-benchmark`.
    Redis,
    /// A configurable mix of reads, writes and touches.
    Mix,
    /// Request cost for 50 KB sessions and for sessions with 80 attributes.
    Growth,
    /// Performance of creating and reading sessions when they do not all fit in the cache.
    BeyondMemory,
    /// Overhead of access control, rate limits, the audit log and disk encryption.
    Guards,
    /// CPU cost per write of each additional replica in a region.
    Replicas,
    /// Memory growth while sessions are continually created and expire.
    Turnover,
    /// Memory and disk usage over the life cycle of `--sessions` sessions: create, read, update, node restart
    /// and expiry (slow).
    Life,
    /// Replication lag over a `--wan` link with 0% and 5% packet loss, compared with Valkey or Redis; requires
    /// root, `unshare` and `ip`.
    Lag,
    /// Goodput, memory and logouts of a node in a cgroup at five times its capacity; requires root (slow).
    Overload,
    /// Cost of replica catch-up, repair, node restarts, logouts during a write burst, and repeated logins
    /// (slow).
    Recovery,
    /// Gossip traffic, CPU, sockets and memory of an idle node in clusters of 3 to 25 nodes.
    Scale,
    /// CPU per request and memory per session at each of `--volumes`, compared with Valkey or Redis, and the
    /// cost of an ended key (slow).
    Volume,
    /// Cross-region traffic per changed attribute.
    Bytes,
    /// Cross-region traffic per touch (idle timeout extension), with and without coalescing of touches.
    Touches,
    /// Replication lag: the time until a write is visible in another region.
    Convergence,
}

/// The relative weights of reads, writes and touches in a workload. The weights need not add up to 100.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct RequestMix {
    /// The relative weight of requests that read a session.
    pub read_weight: u32,
    /// The relative weight of requests that write one attribute.
    pub write_weight: u32,
    /// The relative weight of requests that only extend a session's idle timeout (touches).
    pub touch_weight: u32,
}

impl RequestMix {
    /// A request mix that consists only of reads.
    pub(crate) const READS_ONLY: Self = Self { read_weight: 1, write_weight: 0, touch_weight: 0 };
    /// A request mix that consists only of writes.
    pub(crate) const WRITES_ONLY: Self = Self { read_weight: 0, write_weight: 1, touch_weight: 0 };

    /// Returns the sum of the read, write and touch weights.
    pub(crate) fn total_weight(self) -> u64 {
        u64::from(self.read_weight) + u64::from(self.write_weight) + u64::from(self.touch_weight)
    }
}

impl BenchArgs {
    /// Returns the measurement time of a workload that has no specific default.
    pub(crate) fn measurement_duration(&self) -> Duration {
        self.measurement_duration_or(MEASUREMENT_S_DEFAULT)
    }

    /// Returns the time from `--seconds`, or else `default_s` seconds.
    pub(crate) fn measurement_duration_or(&self, default_s: u64) -> Duration {
        Duration::from_secs(self.seconds.unwrap_or(default_s))
    }

    /// Returns the request mix from `--reads`, `--writes` and `--touches`. Fails if all three are 0.
    pub fn request_mix(&self) -> Result<RequestMix, String> {
        let mix =
            RequestMix { read_weight: self.reads, write_weight: self.writes, touch_weight: self.touches };
        if mix.total_weight() == 0 {
            return Err("--reads, --writes and --touches are all 0, so there is nothing to do".into());
        }
        Ok(mix)
    }

    /// Returns true if the user selected at least one of `benchmarks` with `--only`, or did not pass
    /// `--only`.
    pub fn is_any_benchmark_selected(&self, benchmarks: &[BenchmarkKind]) -> bool {
        self.only.is_empty() || benchmarks.iter().any(|benchmark| self.only.contains(benchmark))
    }
}

fn parse_volume(text: &str) -> Result<u64, String> {
    // With fewer requests, the CPU time would be below the resolution of the kernel's accounting.
    match parse_count(text)? {
        ..20_000 => Err("must be at least 20k".into()),
        count => Ok(count),
    }
}

fn parse_zipf_exponent(text: &str) -> Result<f64, String> {
    match text.parse() {
        Ok(skew) if (0.0..=4.0).contains(&skew) => Ok(skew),
        _ => Err("must be a number from 0 to 4".into()),
    }
}

/// Arguments of the echo server that benchmarks use as a baseline. The server exits when its standard input
/// is closed.
#[derive(Args, Clone, Debug)]
pub struct EchoArgs {
    /// CA certificate (PEM).
    #[arg(long)]
    pub(crate) ca: PathBuf,
    /// Server certificate (PEM).
    #[arg(long)]
    pub(crate) cert: PathBuf,
    /// Private key of the server certificate (PEM).
    #[arg(long)]
    pub(crate) key: PathBuf,
}
