//! The options of the commands that end many sessions or drop settings.

use clap::Args;

#[derive(Args, Clone, Copy, Debug)]
pub(crate) struct ConfirmArgs {
    /// Show the plan without changing anything.
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Skip the confirmation prompt.
    #[arg(long, short)]
    pub(crate) yes: bool,
}
