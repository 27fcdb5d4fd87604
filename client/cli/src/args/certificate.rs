//! Arguments of `sojourn certificate`.

use std::path::PathBuf;

use clap::{ArgGroup, Args, Subcommand};

use super::{AccessChangeArgs, AccessRequestArgs};

/// The subcommands of `sojourn certificate`.
#[derive(Debug, Subcommand)]
#[command(after_help = "Example:\n  sojourn certificate list")]
pub(crate) enum CertificateCommand {
    /// Revoke certificates permanently, and close their connections.
    Revoke(RevokeCertificateArgs),
    /// List the certificate of each node, and the revocations.
    #[command(after_help = "Example:\n  sojourn certificate list")]
    List(AccessRequestArgs),
}

/// The arguments of `sojourn certificate revoke`.
#[derive(Args, Debug)]
#[command(group(ArgGroup::new("certificates").required(true)), after_help = "\
Examples:
  sojourn certificate revoke --node eu-3 --wait all
  sojourn certificate revoke --client shop --keep new.pem
  sojourn certificate revoke --file old.pem

A name covers all certificates that have been issued for it so far. To use the name again, issue
a new certificate afterward. A revoked node is still a member: run `sojourn node remove` next.")]
pub(crate) struct RevokeCertificateArgs {
    /// Revoke all certificates of this node.
    #[arg(long, group = "certificates", value_name = "NAME")]
    pub(crate) node: Option<String>,
    /// Revoke all certificates of this client.
    #[arg(long, group = "certificates", value_name = "NAME")]
    pub(crate) client: Option<String>,
    /// Revoke only the first certificate in this PEM file, and any other with its key.
    #[arg(long, group = "certificates", value_name = "FILE")]
    pub(crate) file: Option<PathBuf>,
    /// Revoke only the certificates that were issued before the one in this PEM file.
    #[arg(long, conflicts_with = "file", value_name = "FILE")]
    pub(crate) keep: Option<PathBuf>,
    /// Accept an unknown name, a name with a new certificate since its revocation, a node that lacks the one to keep, or the loss of the Raft majority.
    #[arg(long)]
    pub(crate) force: bool,
    #[command(flatten)]
    pub(crate) change: AccessChangeArgs,
}
