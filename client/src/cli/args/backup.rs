//! Arguments of `sojourn backup` and `sojourn restore`.

use std::path::PathBuf;

use clap::Args;

use super::namespace::CopyArgs;

/// Arguments of `backup`.
#[derive(Args, Debug)]
#[command(after_help = "\
Example:
  sojourn backup /var/backups/sojourn --key-file export.key

Each run adds a directory that is named after the time (UTC), with one encrypted file for each
namespace and a manifest. Old backups are left alone. `sojourn namespace key` creates the key file.
A restore also needs the cluster key.")]
pub(crate) struct BackupArgs {
    /// The directory of all backups; it is created if necessary.
    #[arg(value_name = "DIR")]
    pub(crate) dir: PathBuf,
    /// The key, and whom to ask.
    #[command(flatten)]
    pub(crate) copy: CopyArgs,
}

/// Arguments of `restore`.
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  sojourn restore /var/backups/sojourn --key-file export.key --verify
  sojourn restore /var/backups/sojourn/20261121T210305Z --key-file export.key

A restore merges: it can be repeated, and newer writes stay. A session stays ended if the cluster
or any of the backups knows it as ended. In a new cluster, sessions that were logged out after the
newest backup come back.")]
pub(crate) struct RestoreArgs {
    /// Backups, export files, or directories that hold them.
    #[arg(value_name = "PATH", required = true)]
    pub(crate) paths: Vec<PathBuf>,
    /// Only check that the files are complete and intact. Needs no cluster.
    #[arg(long)]
    pub(crate) verify: bool,
    /// The key, and whom to ask.
    #[command(flatten)]
    pub(crate) copy: CopyArgs,
}
