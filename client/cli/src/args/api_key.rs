//! Arguments of `sojourn api-key`.

use std::path::PathBuf;

use clap::{Args, Subcommand};

/// The arguments of `sojourn api-key`, which edits an API keys file.
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  sojourn api-key create shop
  sojourn api-key list --file /etc/sojourn/api-keys.toml

These commands edit a file, and do not contact a cluster. Copy the file to every node. A node
applies a change within 5 seconds, also to connections that are already open.")]
pub(crate) struct ApiKeyArgs {
    /// The `sojourn api-key` subcommand to run.
    #[command(subcommand)]
    pub(crate) command: ApiKeyCommand,
    /// The keys file, as in access.api_keys_file [default: that of the local cluster].
    #[arg(long, global = true, value_name = "FILE")]
    pub(crate) file: Option<PathBuf>,
}

/// The subcommands of `sojourn api-key`.
#[derive(Debug, Subcommand)]
pub(crate) enum ApiKeyCommand {
    /// Create a key and print it; only its hash is stored.
    #[command(after_help = "Example:\n  sojourn api-key create shop --file /etc/sojourn/api-keys.toml")]
    Create {
        /// Client that the key identifies, as named in the grants file.
        #[arg(value_name = "CLIENT")]
        client: String,
    },
    /// List the ID, client and age of each key.
    #[command(after_help = "Example:\n  sojourn api-key list")]
    List,
    /// Revoke a key by removing it from the file.
    #[command(after_help = "Example:\n  sojourn api-key revoke 3f9c2a71d04e")]
    Revoke {
        /// ID of the key, which is the part between its two underscores.
        #[arg(value_name = "ID")]
        id: String,
    },
}
