//! Arguments that describe a local cluster, and that select a node in a cluster.

use std::time::Duration;

use clap::Args;
use sojourn_files::quantity::{parse_bandwidth_bytes_per_second, parse_duration};

/// The options that set a local cluster's regions, the number of nodes in each, and the emulated network
/// between the regions.
#[derive(Args, Clone, Debug)]
pub struct ClusterTopologyArgs {
    /// Comma-separated region names [default: eu,us,ap, or the existing cluster's regions].
    #[arg(long, value_delimiter = ',', value_name = "NAMES")]
    pub regions: Option<Vec<String>>,
    /// Number of nodes per region [default: 3, or the existing cluster's count].
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u16).range(1..=32))]
    pub nodes: Option<u16>,
    /// Simulated one-way latency between regions.
    #[arg(long, value_name = "DURATION", value_parser = parse_duration, default_value = "0ms")]
    pub wan: Duration,
    /// Maximum random deviation from --wan, plus or minus.
    #[arg(long, value_name = "DURATION", value_parser = parse_duration, default_value = "0ms")]
    pub wan_jitter: Duration,
    /// Bandwidth limit per link and direction, for example 100mbit [default: unlimited].
    #[arg(long, value_name = "RATE", value_parser = parse_bandwidth_bytes_per_second)]
    pub wan_bandwidth: Option<u64>,
}

/// The options for a command's requests: the region or node to send them to, the namespace, and the timeout.
#[derive(Args, Debug)]
pub struct CommonRequestArgs {
    /// Region to send requests to [default: the first that responds].
    #[arg(long, global = true, value_name = "NAME")]
    pub(crate) region: Option<String>,
    /// Node to connect to first; requests are then routed within its region.
    #[arg(long, global = true, value_name = "NAME")]
    pub(crate) node: Option<String>,
    /// Namespace (named group of sessions) to operate on.
    #[arg(long, global = true, default_value = "default", value_name = "NAME")]
    pub namespace: String,
    /// Timeout for each request.
    #[arg(long, global = true, value_parser = parse_duration, default_value = "5s", value_name = "DURATION")]
    pub(crate) timeout: Duration,
}
