//! Arguments of `sojourn access`.

use std::path::PathBuf;

use clap::Subcommand;

use super::namespace::POSITIONAL_NAMESPACE_ARG_ID;

/// The subcommands of `sojourn access`, which tests access control rules.
#[derive(Debug, Subcommand)]
#[command(after_help = "\
Example:
  sojourn access test shop Update cart --grants grants.toml")]
pub(crate) enum AccessCommand {
    /// Check whether a grants file allows a client to call a gRPC method.
    #[command(after_help = "\
Examples:
  sojourn access test shop Update cart --grants grants.toml
  sojourn access test ops ClusterService/ChangeNodes --grants /etc/sojourn/grants.toml

The first example checks whether client `shop` may call `Update` in namespace `cart`. The exit
code is 1 if access is denied. This command does not contact a cluster.")]
    Test {
        /// Client name from the client's certificate, or a Redis user name.
        #[arg(value_name = "CLIENT")]
        client: String,
        /// gRPC method, for example `Update` or `DirectoryService/Receipt`.
        #[arg(value_name = "METHOD")]
        method: String,
        /// Namespace of the request; required for methods that operate on a namespace.
        #[arg(value_name = "NAMESPACE", id = POSITIONAL_NAMESPACE_ARG_ID, conflicts_with = "namespace")]
        argument: Option<String>,
        /// Namespace in which to check access, as an alternative to the positional argument.
        #[arg(long, value_name = "NAME")]
        namespace: Option<String>,
        /// Grants file to check.
        #[arg(long, value_name = "FILE")]
        grants: PathBuf,
    },
}
