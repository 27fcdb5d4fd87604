//! Arguments of `sojourn size`.

use clap::{Args, ValueEnum};
use sojourn_files::quantity::{parse_bytes, parse_count};

/// The arguments of `sojourn size`: the expected workload, and the hardware of each node.
#[derive(Args, Clone, Debug)]
#[command(after_help = "\
Examples:
  sojourn size --sessions 2M --reads 20k --writes 4k
  sojourn size --sessions 500k --session-bytes 2KiB --regions 2 --cores 2 --memory 4GiB
  sojourn size --sessions 2M --protocol redis --reads 5k --writes 5k --tombstones 90M

See docs/deploy/sizing.md for the measurements and assumptions behind the estimate.")]
pub(crate) struct SizeArgs {
    /// Number of concurrently live sessions, across all regions.
    #[arg(long, value_name = "COUNT", value_parser = parse_count)]
    pub(crate) sessions: u64,
    /// Average session size, counting all attribute names and values.
    #[arg(long, value_name = "SIZE", default_value = "512", value_parser = parse_bytes)]
    pub(crate) session_bytes: u64,
    /// Number of ended sessions that are still stored; for Redis, the keys that are deleted or expire in 90 days.
    #[arg(long, value_name = "COUNT", default_value = "0", value_parser = parse_count)]
    pub(crate) tombstones: u64,
    /// Protocol that the applications use.
    #[arg(long, value_enum, default_value_t)]
    pub(crate) protocol: ClientProtocol,
    /// Peak reads per second in each region [default: sessions / regions / 10].
    #[arg(long, value_name = "RATE", value_parser = parse_count)]
    pub(crate) reads: Option<u64>,
    /// Peak writes per second in each region [default: reads / 10, or as many as reads for Redis].
    #[arg(long, value_name = "RATE", value_parser = parse_count)]
    pub(crate) writes: Option<u64>,
    /// Average size of the data that one write changes [default: 20, or the session size for Redis].
    #[arg(long, value_name = "SIZE", value_parser = parse_bytes)]
    pub(crate) write_bytes: Option<u64>,
    /// Number of regions.
    #[arg(long, value_name = "COUNT", default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..=100))]
    pub(crate) regions: u16,
    /// CPU cores per machine.
    #[arg(long, value_name = "COUNT", default_value_t = 4, value_parser = clap::value_parser!(u16).range(1..=1024))]
    pub(crate) cores: u16,
    /// Memory per machine.
    #[arg(long, value_name = "SIZE", default_value = "16GiB", value_parser = parse_bytes)]
    pub(crate) memory: u64,
}

/// The protocols whose request costs are measured.
#[derive(Clone, Copy, Debug, Default, ValueEnum)]
pub(crate) enum ClientProtocol {
    /// gRPC with the Rust client.
    #[default]
    Grpc,
    /// The Redis protocol, without TLS or pipelining.
    Redis,
}
