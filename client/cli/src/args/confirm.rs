//! The options of the commands that end many sessions, drop settings or change nodes.

use clap::Args;

#[derive(Args, Clone, Copy, Debug, Default)]
pub(crate) struct ConfirmArgs {
    /// Show the plan without changing anything.
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Skip the confirmation prompt.
    #[arg(long, short)]
    pub(crate) yes: bool,
}
