//! Arguments of the commands that change the cluster's membership, or the partitions that each node stores.

use std::time::Duration;

use clap::{Args, Subcommand};
use sojourn_files::quantity::parse_duration;

/// The `--dry-run`, `--yes` and `--wait` options of the commands that drain, remove, replace or reweight
/// nodes.
#[derive(Args, Clone, Debug, Default)]
pub(crate) struct MembershipChangeFlags {
    #[command(flatten)]
    pub(crate) confirm: super::ConfirmArgs,
    /// Exit with code 5 if a step takes longer than this; the change continues [default: no limit].
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    pub(crate) wait: Option<Duration>,
}

/// The arguments of `sojourn node drain`.
#[derive(Args, Clone, Debug)]
#[command(after_help = "\
Examples:
  sojourn node drain eu-1 --dry-run   # show which partitions would move
  sojourn node drain eu-1
  sojourn node drain eu-1 --undo      # return the node to service

The node keeps serving requests until other nodes have its data. Ctrl-C stops the command but
not the drain; run the same command again to follow its progress.

At the end, the command verifies every partition. The exit code is 0 if all of the node's data
is on other nodes, 1 if that could not be verified, and 5 if the drain is still in progress.")]
pub(crate) struct DrainNodeArgs {
    /// Node to drain, for example eu-1.
    pub(crate) name: String,
    /// Undo the drain and return the node to service.
    #[arg(long)]
    pub(crate) undo: bool,
    /// The `--dry-run`, `--yes` and `--wait` options.
    #[command(flatten)]
    pub(crate) flags: MembershipChangeFlags,
}

/// The arguments of `sojourn node remove` and `sojourn region remove`.
#[derive(Args, Clone, Debug)]
pub(crate) struct RemoveNodeArgs {
    /// What to remove: a node for `node remove`, or a region for `region remove`.
    pub(crate) name: String,
    /// Proceed even if partitions lose their last reachable replica, and with it their sessions.
    #[arg(long)]
    pub(crate) accept_loss: bool,
    /// The `--dry-run`, `--yes` and `--wait` options.
    #[command(flatten)]
    pub(crate) flags: MembershipChangeFlags,
}

/// The arguments of `sojourn node replace`.
#[derive(Args, Clone, Debug)]
#[command(after_help = "\
Example:
  sojourn node replace eu-1   # then start eu-1 with an empty data directory

The command removes the node that lost its disk. It then waits until a new node with the same
name has joined and received its partitions. You can start the new node before or after you run
the command.")]
pub(crate) struct ReplaceNodeArgs {
    /// Node that lost its disk, for example eu-1.
    pub(crate) name: String,
    /// Proceed even if partitions lose their last reachable replica, and with it their sessions.
    #[arg(long)]
    pub(crate) accept_loss: bool,
    /// The `--dry-run`, `--yes` and `--wait` options.
    #[command(flatten)]
    pub(crate) flags: MembershipChangeFlags,
}

/// The arguments of `sojourn node reweight`, which changes a node's share of the partitions.
#[derive(Args, Clone, Debug)]
#[command(after_help = "\
Example:
  sojourn node reweight eu-1 2   # twice the share of a node with weight 1

The new weight takes effect without a restart. It persists across restarts until you change
`node.weight` in the node's configuration file.")]
pub(crate) struct ReweightNodeArgs {
    /// Node to reweight, for example eu-1.
    pub(crate) name: String,
    /// New weight (the node's relative share of its region's partitions), from 1 to 1000.
    #[arg(value_parser = clap::value_parser!(u32).range(1..=1000))]
    pub(crate) weight: u32,
    /// The `--dry-run`, `--yes` and `--wait` options.
    #[command(flatten)]
    pub(crate) flags: MembershipChangeFlags,
}

/// The subcommands of `sojourn region`.
#[derive(Debug, Subcommand)]
#[command(after_help = "Example:\n  sojourn region remove us --dry-run")]
pub(crate) enum RegionCommand {
    /// Permanently remove all nodes of a region from the cluster.
    #[command(after_help = "\
Examples:
  sojourn region remove us --dry-run
  sojourn region remove us

Running nodes are drained first. Afterward, other regions serve the region's clients. Like any
membership change, the removal requires a majority of the Raft voters to be reachable.")]
    Remove(RemoveNodeArgs),
}
