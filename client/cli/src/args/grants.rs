//! Arguments of `sojourn access`.

use std::path::PathBuf;

use clap::{Args, Subcommand};

use super::namespace::POSITIONAL_NAMESPACE_ARG_ID;
use super::{AccessChangeArgs, AccessRequestArgs, ConfirmArgs};

/// The subcommands of `sojourn access`, which manages grants.
#[derive(Debug, Subcommand)]
#[command(after_help = "\
Examples:
  sojourn access set shop --grant app:shop
  sojourn access list")]
pub(crate) enum AccessCommand {
    /// Replace all of a client's grants, on every node.
    #[command(after_help = "Example:\n  sojourn access set shop --grant app:shop --grant read:catalog")]
    Set {
        /// Client name from a certificate or an API key, or a Redis user name.
        #[arg(value_name = "CLIENT")]
        client: String,
        /// A role in a namespace, where a trailing * matches a prefix, or `operate`; repeatable.
        #[arg(long, required = true, value_delimiter = ',', value_name = "ROLE:NAMESPACE")]
        grant: Vec<String>,
        #[command(flatten)]
        change: AccessChangeArgs,
        #[command(flatten)]
        confirm: ConfirmArgs,
    },
    /// Remove all of a client's grants, including those in grants files.
    #[command(after_help = "Example:\n  sojourn access revoke shop --wait all")]
    Revoke {
        /// Client name from a certificate or an API key, or a Redis user name.
        #[arg(value_name = "CLIENT")]
        client: String,
        #[command(flatten)]
        change: AccessChangeArgs,
        #[command(flatten)]
        confirm: ConfirmArgs,
    },
    /// Undo `set` and `revoke`, so that the grants file applies to a client again.
    #[command(after_help = "Example:\n  sojourn access reset shop")]
    Reset {
        /// Client name from a certificate or an API key, or a Redis user name.
        #[arg(value_name = "CLIENT")]
        client: String,
        #[command(flatten)]
        change: AccessChangeArgs,
        #[command(flatten)]
        confirm: ConfirmArgs,
    },
    /// List the grants that are in effect.
    #[command(after_help = "Example:\n  sojourn access list")]
    List(AccessRequestArgs),
    /// Check whether a grants file allows a client to call a gRPC method.
    #[command(after_help = "\
Examples:
  sojourn access test shop Update cart --grants grants.toml
  sojourn access test ops ClusterService/ChangeNodes --grants /etc/sojourn/grants.toml

The first example checks whether client `shop` may call `Update` in namespace `cart`. The exit
code is 1 if access is denied. This command does not contact a cluster.")]
    Test(AccessTestArgs),
}

/// The arguments of `sojourn access test`.
#[derive(Args, Debug)]
pub(crate) struct AccessTestArgs {
    /// Client name from the client's certificate, or a Redis user name.
    #[arg(value_name = "CLIENT")]
    pub(crate) client: String,
    /// gRPC method, for example `Update` or `DirectoryService/Receipt`.
    #[arg(value_name = "METHOD")]
    pub(crate) method: String,
    /// Namespace of the request; required for methods that operate on a namespace.
    #[arg(value_name = "NAMESPACE", id = POSITIONAL_NAMESPACE_ARG_ID, conflicts_with = "namespace")]
    pub(crate) argument: Option<String>,
    /// Namespace in which to check access, as an alternative to the positional argument.
    #[arg(long, value_name = "NAME")]
    pub(crate) namespace: Option<String>,
    /// Grants file to check.
    #[arg(long, value_name = "FILE")]
    pub(crate) grants: PathBuf,
}
