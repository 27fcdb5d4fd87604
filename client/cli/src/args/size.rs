//! Arguments of `sojourn size`.

use clap::{Args, ValueEnum};
use sojourn_files::quantity::{parse_bytes, parse_count};

/// The arguments of `sojourn size`: the expected workload, and the hardware of each node.
#[derive(Args, Clone, Debug)]
#[command(after_help = "\
Examples:
  sojourn size --sessions 2M --reads 20k --writes 4k
  sojourn size --sessions 500k --session-bytes 2KiB --regions 2 --cores 2 --memory 4GiB
  sojourn size --sessions 2M --protocol redis --reads 5k --writes 1k --refreshes 4k --logins 50 --logouts 5

See docs/deploy/sizing.md for the measurements and assumptions behind the estimate.")]
pub(crate) struct SizeArgs {
    /// Number of concurrently live sessions, across all regions.
    #[arg(long, value_name = "COUNT", value_parser = parse_count)]
    pub(crate) sessions: u64,
    /// Average session size, counting all attribute names and values.
    #[arg(long, value_name = "SIZE", default_value = "512", value_parser = parse_bytes)]
    pub(crate) session_bytes: u64,
    /// Number of those sessions that have a logged-in user [default: all].
    #[arg(long, value_name = "COUNT", value_parser = parse_count)]
    pub(crate) users: Option<u64>,
    /// The namespace has a session limit, so that every node stores every user's session list.
    #[arg(long)]
    pub(crate) session_limit: bool,
    /// Number of records that ended sessions leave behind [default: derived from --logins and --logouts].
    #[arg(long, value_name = "COUNT", value_parser = parse_count)]
    pub(crate) tombstones: Option<u64>,
    /// Protocol that the applications use.
    #[arg(long, value_enum, default_value_t)]
    pub(crate) protocol: ClientProtocol,
    /// Peak reads per second in each region [default: sessions / regions / 10].
    #[arg(long, value_name = "RATE", value_parser = parse_count)]
    pub(crate) reads: Option<u64>,
    /// Peak writes per second in each region [default: reads / 10, or as many as reads for Redis].
    #[arg(long, value_name = "RATE", value_parser = parse_count)]
    pub(crate) writes: Option<u64>,
    /// Peak `EXPIRE` commands per second in each region that only extend a session's TTL.
    #[arg(long, value_name = "RATE", default_value = "0", value_parser = parse_count)]
    pub(crate) refreshes: u64,
    /// Peak logins per second in each region.
    #[arg(long, value_name = "RATE", default_value = "0", value_parser = parse_count)]
    pub(crate) logins: u64,
    /// Peak logouts per second in each region.
    #[arg(long, value_name = "RATE", default_value = "0", value_parser = parse_count)]
    pub(crate) logouts: u64,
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
    /// Estimate the load on this many nodes per region [default: the fewest that suffice].
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u16).range(3..=1_000))]
    pub(crate) nodes: Option<u16>,
}

/// The protocols whose request costs are measured.
#[derive(Clone, Copy, Debug, Default, ValueEnum)]
pub(crate) enum ClientProtocol {
    /// gRPC with the Rust client.
    #[default]
    Grpc,
    /// HTTP with the Node.js or Python package.
    Http,
    /// The Redis protocol, without TLS or pipelining.
    Redis,
}
