//! The arguments of `sojourn upgrade`.

use clap::Subcommand;

/// The subcommands of `sojourn upgrade`.
#[derive(Debug, Subcommand)]
#[command(after_help = "Example:\n  sojourn upgrade status")]
pub(crate) enum UpgradeCommand {
    /// Show each node's release, and whether it can roll back.
    #[command(after_help = "Example:\n  sojourn upgrade status")]
    Status,
    /// Switch to the new data format, after which no node can roll back.
    #[command(after_help = "\
Example:
  sojourn upgrade finalize

Nothing changes unless every node responds and runs the new release. No node restarts, and no
session ends. It is safe to repeat the command. The exit code is 5 if a node fails meanwhile.")]
    Finalize {
        /// Skip the confirmation prompt.
        #[arg(long, short)]
        yes: bool,
    },
}
