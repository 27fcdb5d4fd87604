//! Keys.

use clap::Subcommand;

/// What there is to know of keys.
#[derive(Debug, Subcommand)]
#[command(after_help = "Example:\n  sojourn keys status")]
pub(crate) enum KeysCommand {
    /// Show each node's key fingerprints, disk key type and certificate expiry; no secrets are printed.
    #[command(after_help = "Examples:\n  sojourn keys status\n  sojourn keys status --output json")]
    Status,
}
