//! Arguments of the commands that run a local cluster, and that manage or inspect a cluster's nodes.

use std::time::Duration;

use clap::{Args, Subcommand};
use sojourn_files::quantity::parse_duration;
use sojourn_toolkit::args::shared::ClusterTopologyArgs;

use super::node_change::{DrainNodeArgs, RemoveNodeArgs, ReplaceNodeArgs, ReweightNodeArgs};

/// The arguments of `sojourn up`, which runs a local cluster.
#[derive(Args, Clone, Debug)]
#[command(after_help = "\
Examples:
  sojourn up --regions eu,us,ap --nodes 3 --data ./sojourn-data
  sojourn up --wan 40ms --wan-jitter 5ms --wan-bandwidth 100mbit
  sojourn up --standalone --redis-port 6379

The data directory stores the development certificates and keys, and each node's configuration,
log and data. Run `up` on the same directory to resume the cluster, or delete the directory to
start over. Never use these certificates or keys in production.

Nodes listen on consecutive ports. The console, metrics and Redis ports are enabled by default
only if the base port is 7001 and the default ports are free.")]
pub(crate) struct UpArgs {
    /// The cluster's regions, the number of nodes in each, and the emulated network between the regions.
    #[command(flatten)]
    pub(crate) shape: ClusterTopologyArgs,
    /// gRPC port of the first node [default: 7001, or the existing cluster's port].
    #[arg(long, value_name = "PORT", value_parser = clap::value_parser!(u16).range(1024..))]
    pub(crate) base_port: Option<u16>,
    /// Console and metrics port of the first node [default: 7101, or disabled if the base port is not 7001].
    #[arg(long, value_name = "PORT", value_parser = clap::value_parser!(u16).range(1024..))]
    pub(crate) operations_port: Option<u16>,
    /// Redis protocol port of the first node [default: 7201, or disabled if the base port is not 7001].
    #[arg(long, value_name = "PORT", value_parser = clap::value_parser!(u16).range(1024..))]
    pub(crate) redis_port: Option<u16>,
    /// HTTP API port of the first node [default: 7301, or disabled if the base port is not 7001].
    #[arg(long, value_name = "PORT", value_parser = clap::value_parser!(u16).range(1024..))]
    pub(crate) api_port: Option<u16>,
    /// TOML file with settings to add to the configuration of every node.
    #[arg(long, value_name = "FILE")]
    pub(crate) extra_config: Option<std::path::PathBuf>,
    /// Run a single node that logs to the terminal and requires a Redis password, as the development image
    /// does.
    ///
    /// The password is taken from `SOJOURN_REDIS_PASSWORD` or generated, and is stored in the file
    /// `redis-password` in the data directory.
    #[arg(long, conflicts_with_all = ["regions", "nodes", "wan", "wan_jitter", "wan_bandwidth"])]
    pub(crate) standalone: bool,
    /// Listen on all IPv4 interfaces instead of only on loopback; the Redis and console ports do not use TLS.
    #[arg(long, requires = "standalone")]
    pub(crate) all_interfaces: bool,
}

/// The arguments of `sojourn demo`.
#[derive(Args, Clone, Debug)]
#[command(after_help = "\
Examples:
  sojourn demo
  sojourn demo --wan 80ms --keep   # use slower links, and keep the cluster's files

The demo starts three regions of three nodes in a temporary directory. It logs a user in,
partitions one region, writes on both sides, kills a node, heals the partition and checks the
merged result. The exit code is 1 if any check fails. `--output json` prints the list of checks.")]
pub(crate) struct DemoArgs {
    /// Keep the temporary directory with the configuration, logs and data.
    #[arg(long)]
    pub(crate) keep: bool,
    /// Simulated one-way latency between regions.
    #[arg(long, value_name = "DURATION", value_parser = parse_duration, default_value = "40ms")]
    pub(crate) wan: Duration,
}

/// The subcommands of `sojourn link`, which control the emulated network between the regions of a local
/// cluster.
#[derive(Debug, Subcommand)]
#[command(after_help = "\
Examples:
  sojourn link cut eu us           # block traffic, so that connections hang
  sojourn link cut eu us --reset   # reset connections and refuse new ones
  sojourn link heal eu us
  sojourn link heal --all

A link is the simulated network connection between two regions. These commands work only on a
local cluster started with `sojourn up`.")]
pub(crate) enum LinkCommand {
    /// Cut one link between two regions; writes are still relayed through a third region.
    #[command(after_help = "\
Examples:
  sojourn link cut eu us
  sojourn link cut eu us --one-way   # block traffic from eu to us only
  sojourn link cut eu us --reset     # reset connections and refuse new ones

This command cuts one link only. If both regions can still reach a third region, writes are
relayed through it. To cut all links of a region, use `sojourn link isolate`.")]
    Cut {
        /// Region at one end of the link.
        from: String,
        /// Region at the other end of the link.
        to: String,
        /// Block traffic only from the first region to the second.
        #[arg(long)]
        one_way: bool,
        /// Reset connections instead of letting them hang.
        #[arg(long)]
        reset: bool,
    },
    /// Cut all links between one region and the others.
    #[command(after_help = "Example:\n  sojourn link isolate eu")]
    Isolate {
        /// Region to isolate.
        region: String,
    },
    /// Restore all links between one region and the others.
    #[command(after_help = "Example:\n  sojourn link rejoin eu")]
    Rejoin {
        /// Region to reconnect.
        region: String,
    },
    /// Restore a link in both directions, or restore all links.
    #[command(after_help = "Examples:\n  sojourn link heal eu us\n  sojourn link heal --all")]
    Heal {
        /// Region at one end of the link.
        #[arg(required_unless_present = "all", requires = "to")]
        from: Option<String>,
        /// Region at the other end of the link.
        to: Option<String>,
        /// Restore all links.
        #[arg(long, conflicts_with = "from")]
        all: bool,
    },
    /// List the emulated network links between regions, with their state, latency, bandwidth and traffic.
    #[command(after_help = "Example:\n  sojourn link list")]
    List,
}

/// The subcommands of `sojourn node`, which manage the nodes of a running cluster.
#[derive(Debug, Subcommand)]
#[command(after_help = "\
Examples:
  sojourn node drain eu-1     # move its partitions to other nodes
  sojourn node remove eu-1    # remove it permanently
  sojourn node replace eu-1   # replace it after its disk is lost
  sojourn node kill eu-1      # simulate a crash with SIGKILL
  sojourn node stop eu-1      # stop it gracefully with SIGTERM
  sojourn node restart eu-1   # restart it with its existing data
  sojourn node log-filter eu-1 debug

`kill`, `stop`, `restart` and `list` work only on a local cluster started with `sojourn up`. The
other commands work on any cluster.")]
pub(crate) enum NodeCommand {
    /// Move all of a node's partitions to other nodes; the drain can be undone.
    Drain(DrainNodeArgs),
    /// Permanently remove a node from the cluster.
    #[command(after_help = "\
Examples:
  sojourn node remove eu-1 --dry-run
  sojourn node remove eu-1
  sojourn node remove eu-1 --yes --output json

A running node is drained first. If the node is down, any writes that it had not yet replicated
are lost. After the removal, the node cannot rejoin with its old data directory.
A new node with an empty data directory can reuse the name.")]
    Remove(RemoveNodeArgs),
    /// Replace a node that lost its disk with an empty node of the same name.
    Replace(ReplaceNodeArgs),
    /// Change a node's weight, which sets its share of its region's partitions.
    Reweight(ReweightNodeArgs),
    /// Let a node serve without a majority of its region, after the other nodes have failed.
    #[command(after_help = "\
Example:
  sojourn node serve-alone eu-1

Confirm first that the other nodes are down. If they are serving behind a network partition,
logouts do not cross it and a lock can have two holders. The node may also lack their latest writes.
The permission covers the nodes that this node reaches, and ends when a majority is in sync again.")]
    ServeAlone {
        /// Surviving node, for example eu-1.
        name: String,
        /// Skip the confirmation prompt.
        #[arg(long, short)]
        yes: bool,
    },
    /// Kill a node of a local cluster with SIGKILL, to simulate a crash.
    #[command(after_help = "Example:\n  sojourn node kill eu-1")]
    Kill {
        /// Node to kill, for example eu-1.
        name: String,
    },
    /// Gracefully stop a node of a local cluster with SIGTERM.
    #[command(after_help = "Example:\n  sojourn node stop eu-1")]
    Stop {
        /// Node to stop, for example eu-1.
        name: String,
    },
    /// Start or gracefully restart a node of a local cluster, and wait until it is ready.
    #[command(after_help = "Example:\n  sojourn node restart eu-1")]
    Restart {
        /// Node to start or restart, for example eu-1.
        name: String,
    },
    /// List the node processes of a local cluster.
    #[command(after_help = "Example:\n  sojourn node list")]
    List,
    /// Change a running node's log filter until the node restarts.
    #[command(after_help = "\
Examples:
  sojourn node log-filter eu-1 info,sojourn_node::replication=debug
  sojourn node log-filter eu-1   # revert to the configured filter")]
    LogFilter {
        /// Node whose log filter is changed, for example eu-1.
        name: String,
        /// Log filter, such as `debug`, in the syntax of the `telemetry.log_filter` setting; omit it to
        /// restore the configured filter.
        #[arg(default_value = "", hide_default_value = true)]
        filter: String,
    },
}

/// The `--node` option, which selects the node that a command connects through.
#[derive(Args, Clone, Debug)]
pub(crate) struct NodeSelectionArgs {
    /// Node to connect to. The request may still be served by another node in the same region.
    #[arg(long, value_name = "NAME")]
    pub(crate) node: Option<String>,
}

/// The arguments of `sojourn status`.
#[derive(Args, Clone, Debug)]
#[command(after_help = "\
Examples:
  sojourn status
  sojourn status --digests   # exit code 1 if the replicas of any partition differ")]
pub(crate) struct StatusArgs {
    /// Check that all replicas of each partition store the same data, by comparing digests.
    #[arg(long)]
    pub(crate) digests: bool,
}
