//! Arguments of `sojourn api-key`.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand};
use sojourn_files::quantity::parse_duration;

use super::{AccessChangeArgs, AccessRequestArgs};

/// The arguments of `sojourn api-key`.
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  sojourn api-key create shop
  sojourn api-key list --file /etc/sojourn/api-keys.toml

A change applies to every node, also to connections that are already open. With --file, these
commands edit that file instead, which you must copy to every node.")]
pub(crate) struct ApiKeyArgs {
    /// The `sojourn api-key` subcommand to run.
    #[command(subcommand)]
    pub(crate) command: ApiKeyCommand,
    /// Use a keys file, as in access.api_keys_file, instead of the cluster.
    #[arg(long, global = true, value_name = "FILE")]
    pub(crate) file: Option<PathBuf>,
}

/// The subcommands of `sojourn api-key`.
#[derive(Debug, Subcommand)]
pub(crate) enum ApiKeyCommand {
    /// Create a key and print it; only its hash is stored.
    #[command(after_help = "Example:\n  sojourn api-key create shop --expires-in 90d")]
    Create {
        /// Client that the key identifies, as named in its grants.
        #[arg(value_name = "CLIENT")]
        client: String,
        /// Lifetime of the key [default: unlimited].
        #[arg(long, value_parser = parse_duration, value_name = "DURATION")]
        expires_in: Option<Duration>,
        #[command(flatten)]
        change: AccessChangeArgs,
    },
    /// List the ID, client, expiry and last use of each key.
    #[command(after_help = "Example:\n  sojourn api-key list")]
    List {
        /// Include revoked keys.
        #[arg(long)]
        all: bool,
        #[command(flatten)]
        request: AccessRequestArgs,
    },
    /// Revoke a key permanently.
    #[command(after_help = "Example:\n  sojourn api-key revoke 3f9c2a71d04e")]
    Revoke {
        /// ID of the key, which is the part between its two underscores.
        #[arg(value_name = "ID")]
        id: String,
        /// Accept an unknown ID, such as that of a key in a partitioned region.
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        change: AccessChangeArgs,
    },
}
