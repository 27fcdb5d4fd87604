//! Arguments of `sojourn namespace`.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand};
use sojourn_files::quantity::parse_duration;
use sojourn_toolkit::args::levels::WriteArgs;

use super::ConfirmArgs;

/// An optional namespace name, given either as a positional argument or with `--namespace`.
#[derive(Args, Debug)]
pub(crate) struct NamespaceArgs {
    /// Namespace to use [default: default].
    #[arg(value_name = "NAMESPACE", id = POSITIONAL_NAMESPACE_ARG_ID)]
    argument: Option<String>,
    /// Namespace to use, as an alternative to the positional argument.
    #[arg(long = "namespace", value_name = "NAME", id = "namespace", conflicts_with = POSITIONAL_NAMESPACE_ARG_ID)]
    flag: Option<String>,
}

/// The clap argument ID of the positional `NAMESPACE` argument, as opposed to the `--namespace` flag.
pub(super) const POSITIONAL_NAMESPACE_ARG_ID: &str = "namespace_argument";

impl NamespaceArgs {
    /// Returns the namespace given on the command line, or "default" if none was given.
    pub(crate) fn name(&self) -> &str {
        self.argument.as_deref().or(self.flag.as_deref()).unwrap_or("default")
    }
}

/// The namespace argument of `sojourn namespace logout`. It is required, so that omitting it cannot
/// accidentally revoke all sessions in the default namespace.
#[derive(Args, Debug)]
#[group(required = true, multiple = false)]
pub(crate) struct RequiredNamespaceArgs {
    /// Namespace whose sessions are revoked.
    #[arg(value_name = "NAMESPACE", id = POSITIONAL_NAMESPACE_ARG_ID)]
    argument: Option<String>,
    /// Namespace whose sessions are revoked, as an alternative to the positional argument.
    #[arg(long = "namespace", value_name = "NAME", id = "namespace")]
    flag: Option<String>,
}

impl RequiredNamespaceArgs {
    /// Returns the namespace given as the positional argument or with `--namespace`.
    pub(crate) fn into_name(self) -> String {
        self.argument.or(self.flag).unwrap_or_default()
    }
}

/// The subcommands of `sojourn namespace`.
#[derive(Debug, Subcommand)]
#[command(after_help = "\
Examples:
  sojourn namespace list
  sojourn namespace key -o export.key
  sojourn namespace export shop -o shop.sojourn --key-file export.key
  sojourn namespace export --all --dir /var/backups/sojourn --key-file export.key
  sojourn namespace import shop.sojourn --key-file export.key
  sojourn namespace logout shop   # permanently revoke all sessions in the namespace

A namespace is a named group of sessions with its own policy. To back up all namespaces with a
manifest, use `sojourn backup`.")]
pub(crate) enum NamespaceCommand {
    /// List all namespaces and their live session counts.
    #[command(after_help = "Example:\n  sojourn namespace list --region eu")]
    List(RequestRegionAndTimeoutArgs),
    /// Generate a key file for encrypting exports and backups.
    #[command(after_help = "\
Example:
  sojourn namespace key -o export.key

The file contains a random 256-bit key and is readable only by its owner.")]
    Key {
        /// Key file to create; it must not exist yet.
        #[arg(short, long = "output-file", value_name = "KEY")]
        out: PathBuf,
    },
    /// Export a namespace's sessions, tombstones, policy and principals to an encrypted file.
    Export(ExportArgs),
    /// Merge an export file into the cluster.
    Import(ImportArgs),
    /// Permanently revoke every session in a namespace, in all regions.
    #[command(after_help = "\
Examples:
  sojourn namespace logout shop --dry-run    # count the sessions
  sojourn namespace logout shop
  sojourn namespace logout shop --wait all   # wait until every region has applied the logout

The exit code is 5 if a region listed in --wait has not applied the logout within --timeout.")]
    Logout {
        /// The namespace whose sessions are revoked.
        #[command(flatten)]
        namespace: RequiredNamespaceArgs,
        /// The consistency level and durability of the logout.
        #[command(flatten)]
        write: WriteArgs,
        /// Wait until these regions, or all regions, have applied the logout.
        #[arg(long, value_delimiter = ',', value_name = "all|REGION,...")]
        wait: Vec<String>,
        /// The region to send requests to, and the request timeout.
        #[command(flatten)]
        region_and_timeout: RequestRegionAndTimeoutArgs,
        #[command(flatten)]
        confirm: ConfirmArgs,
    },
}

/// The arguments of `sojourn namespace export`.
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  sojourn namespace export shop -o shop.sojourn --key-file export.key
  sojourn namespace export shop -o shop.sojourn --key-file export.key --region us
  sojourn namespace export --all --dir /var/backups/sojourn --key-file export.key

With --dir, each file is named after its namespace and the time in UTC, for example
shop-20261121T210305Z.sojourn. Older files are not deleted. If the named namespace has no data,
the command fails and writes no file.")]
pub(crate) struct ExportArgs {
    /// The namespace to export.
    #[command(flatten)]
    pub(crate) namespace: NamespaceArgs,
    /// Export every namespace, each to its own file in --dir.
    #[arg(long, requires = "dir", conflicts_with_all = [POSITIONAL_NAMESPACE_ARG_ID, "namespace"])]
    pub(crate) all: bool,
    /// Export file to create; it must not exist yet.
    #[arg(short, long = "output-file", value_name = "FILE", required_unless_present = "dir")]
    pub(crate) out: Option<PathBuf>,
    /// Directory for timestamped export files; it is created if necessary.
    #[arg(long, value_name = "DIR", conflicts_with = "out")]
    pub(crate) dir: Option<PathBuf>,
    /// The encryption key file, the region to export from, and the request timeout.
    #[command(flatten)]
    pub(crate) transfer_options: ExportImportArgs,
}

/// The arguments of `sojourn namespace import`.
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  sojourn namespace import shop.sojourn --key-file export.key
  sojourn --data ./other-cluster namespace import shop.sojourn --key-file export.key

The target must have the same cluster key and ID keys as the cluster that wrote the file. An
import is idempotent: it keeps newer writes, and it does not restore sessions that the cluster
knows to be revoked. A session whose ID the target already uses for another session is skipped.")]
pub(crate) struct ImportArgs {
    /// Export file to import.
    #[arg(value_name = "FILE")]
    pub(crate) file: PathBuf,
    /// The encryption key file, the region to import into, and the request timeout.
    #[command(flatten)]
    pub(crate) transfer_options: ExportImportArgs,
    #[command(flatten)]
    pub(crate) confirm: ConfirmArgs,
}

/// The options that the export, import, backup and restore commands share: the encryption key file, the
/// region and the request timeout.
#[derive(Args, Debug)]
pub(crate) struct ExportImportArgs {
    /// Encryption key file, generated by `sojourn namespace key`.
    #[arg(long, value_name = "KEY")]
    pub(crate) key_file: PathBuf,
    /// The region to send requests to, and the request timeout.
    #[command(flatten)]
    pub(crate) region_and_timeout: RequestRegionAndTimeoutArgs,
}

/// The options that set the region to send requests to, and the request timeout.
#[derive(Args, Debug)]
pub(crate) struct RequestRegionAndTimeoutArgs {
    /// Region to send requests to [default: the first that responds].
    #[arg(long, value_name = "NAME")]
    pub(crate) region: Option<String>,
    /// Timeout for each request.
    #[arg(long, value_parser = parse_duration, default_value = "30s", value_name = "DURATION")]
    pub(crate) timeout: Duration,
}
