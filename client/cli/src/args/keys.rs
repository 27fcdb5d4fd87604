//! Arguments of `sojourn keys`.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand, ValueEnum};
use sojourn_files::quantity::parse_duration;

/// The subcommands of `sojourn keys`, which shows and rotates the nodes' cryptographic keys.
#[derive(Debug, Subcommand)]
#[command(after_help = "Examples:\n  sojourn keys status\n  sojourn keys rotate signing --file cluster.key")]
pub(crate) enum KeysCommand {
    /// Show each node's key fingerprints, disk key type and certificate expiry; no secrets are printed.
    #[command(after_help = "Examples:\n  sojourn keys status\n  sojourn keys status --output json")]
    Status,
    /// Replace a key without a restart, and without ending a session.
    ///
    /// Each step changes your copy of the key file, and waits until all nodes have loaded it. To resume after an
    /// interruption, repeat the command.
    #[command(after_help = "Examples:\n  sojourn keys rotate signing --file cluster.key\n  \
        sojourn keys rotate cluster --file cluster.key --install ./install-key\n  \
        sojourn keys rotate disk --file eu-1/disk.key")]
    Rotate(RotateKeyArgs),
}

/// The keys that can be rotated.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub(crate) enum RotatedKey {
    /// The secret that all nodes share.
    Cluster,
    /// The key that signs access tokens.
    Signing,
    /// The key that encrypts a disk, on every node that uses the file.
    Disk,
}

/// The arguments of `sojourn keys rotate`.
#[derive(Debug, Args)]
pub(crate) struct RotateKeyArgs {
    /// The key to rotate.
    pub(crate) kind: RotatedKey,
    /// Your copy of the cluster key file or disk key file [default: a local cluster's].
    #[arg(long, value_name = "FILE")]
    pub(crate) file: Option<PathBuf>,
    /// A shell command that installs `$KEY_FILE` on one node: `$NODE_NAME` in `$NODE_REGION`, at `$NODE_HOST` [default:
    /// you copy the file].
    #[arg(long, value_name = "COMMAND")]
    pub(crate) install: Option<String>,
    /// A shell command that prints `sojourn keys status --json`, for nodes that this machine cannot reach.
    #[arg(long, value_name = "COMMAND", requires = "file")]
    pub(crate) status_command: Option<String>,
    /// How long your token verifiers cache public keys. A new signing key is published that long before its first use.
    #[arg(long, value_name = "DURATION", value_parser = parse_duration, default_value = "10m")]
    pub(crate) jwks_cache: Duration,
    /// The longest lifetime of your access tokens. The old signing key is accepted at least that long after its last use.
    #[arg(long, value_name = "DURATION", value_parser = parse_duration, default_value = "1h")]
    pub(crate) token_lifetime: Duration,
    /// Retire a leaked key although valid tokens or a corrupt database still need it.
    #[arg(long, conflicts_with_all = ["jwks_cache", "token_lifetime"])]
    pub(crate) leaked: bool,
    /// Exit with code 5 if the rotation takes longer than this [default: no limit].
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    pub(crate) wait: Option<Duration>,
}
