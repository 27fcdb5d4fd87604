//! Arguments of `sojourn keys`.

use clap::Subcommand;

/// The subcommands of `sojourn keys`, which reports on the nodes' cryptographic keys.
#[derive(Debug, Subcommand)]
#[command(after_help = "Example:\n  sojourn keys status")]
pub(crate) enum KeysCommand {
    /// Show each node's key fingerprints, disk key type and certificate expiry; no secrets are printed.
    #[command(after_help = "Examples:\n  sojourn keys status\n  sojourn keys status --output json")]
    Status,
}
