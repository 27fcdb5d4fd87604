//! Arguments of the commands that change which nodes belong to the cluster, and what they hold.

use std::time::Duration;

use clap::{Args, Subcommand};
use sojourn_files::quantity::parse_duration;

/// How a change is made.
#[derive(Args, Clone, Debug, Default)]
pub(crate) struct ChangeFlags {
    /// Only say what would happen.
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Do not ask; for scripts.
    #[arg(long, short)]
    pub(crate) yes: bool,
    /// How long to follow what comes of it [default: until it is done].
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    pub(crate) wait: Option<Duration>,
}

/// Arguments of `node drain`.
#[derive(Args, Clone, Debug)]
#[command(after_help = "\
Examples:
  sojourn node drain eu-1 --dry-run     which partitions would move where
  sojourn node drain eu-1
  sojourn node drain eu-1 --undo        it takes part again

The node serves until the others hold what it holds; no call fails meanwhile. Ctrl-C ends the
command and not the drain: the same command follows it again. At the end every partition is
checked: exit code 0 says that all the node held is elsewhere, 1 that this is not proven, 5 that it goes on.")]
pub(crate) struct DrainArgs {
    /// For example eu-1.
    pub(crate) name: String,
    /// Take the drain back.
    #[arg(long)]
    pub(crate) undo: bool,
    /// How it is made.
    #[command(flatten)]
    pub(crate) flags: ChangeFlags,
}

/// Arguments of `node remove` and `region remove`.
#[derive(Args, Clone, Debug)]
pub(crate) struct RemoveArgs {
    /// For example eu-1; of a region, for example us.
    pub(crate) name: String,
    /// Also if partitions lose their last replica that can be reached, with all their sessions.
    #[arg(long)]
    pub(crate) accept_loss: bool,
    /// How it is made.
    #[command(flatten)]
    pub(crate) flags: ChangeFlags,
}

/// Arguments of `node replace`.
#[derive(Args, Clone, Debug)]
#[command(after_help = "\
Examples:
  sojourn node replace eu-1     then start eu-1 with an empty data directory

The node that lost its disk is removed, and the command waits for the new one of the same name
until it holds its share. The new one may be started before or after.")]
pub(crate) struct ReplaceArgs {
    /// For example eu-1.
    pub(crate) name: String,
    /// Also if partitions lose their last replica that can be reached, with all their sessions.
    #[arg(long)]
    pub(crate) accept_loss: bool,
    /// How it is made.
    #[command(flatten)]
    pub(crate) flags: ChangeFlags,
}

/// Arguments of `node reweight`.
#[derive(Args, Clone, Debug)]
#[command(after_help = "\
Examples:
  sojourn node reweight eu-1 2     twice the share of nodes of weight 1

It holds at once and over restarts, until `node.weight` in the node's file is set to another value than before.")]
pub(crate) struct ReweightArgs {
    /// For example eu-1.
    pub(crate) name: String,
    /// The new weight, 1 to 1000.
    #[arg(value_parser = clap::value_parser!(u32).range(1..=1000))]
    pub(crate) weight: u32,
    /// How it is made.
    #[command(flatten)]
    pub(crate) flags: ChangeFlags,
}

/// What to do with a region.
#[derive(Debug, Subcommand)]
#[command(after_help = "Example:\n  sojourn region remove us --dry-run")]
pub(crate) enum RegionCommand {
    /// Take all nodes of a region out of the cluster for good.
    #[command(after_help = "\
Examples:
  sojourn region remove us --dry-run
  sojourn region remove us

Nodes that run are drained first. Clients of the region are served by other regions from then on.")]
    Remove(RemoveArgs),
}
