//! Arguments of `sojourn backup` and `sojourn restore`.

use std::path::PathBuf;

use clap::Args;

use super::namespace::ExportImportArgs;

/// The arguments of `sojourn backup`.
#[derive(Args, Debug)]
#[command(after_help = "\
Example:
  sojourn backup /var/backups/sojourn --key-file export.key

Each run adds a directory named after the time in UTC, with a manifest and one encrypted file
per namespace. Older backups are not deleted. Generate the key file with `sojourn namespace
key`. To restore a backup, you need this key file, the cluster key and any ID keys.")]
pub(crate) struct BackupArgs {
    /// Parent directory for backups; it is created if necessary.
    #[arg(value_name = "DIR")]
    pub(crate) dir: PathBuf,
    /// The encryption key file, the region to back up from, and the request timeout.
    #[command(flatten)]
    pub(crate) transfer_options: ExportImportArgs,
}

/// The arguments of `sojourn restore`.
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  sojourn restore /var/backups/sojourn --key-file export.key --verify
  sojourn restore /var/backups/sojourn/20261121T210305Z --key-file export.key

A restore merges the backups into the cluster, so it keeps newer writes and is safe to repeat. A
session stays revoked if the cluster or any of the backups records its revocation. In a new
cluster, sessions that were logged out after the newest backup become valid again.")]
pub(crate) struct RestoreArgs {
    /// Backup directories, export files, or directories that contain them.
    #[arg(value_name = "PATH", required = true)]
    pub(crate) paths: Vec<PathBuf>,
    /// Only check that the files are complete and intact, without contacting a cluster.
    #[arg(long)]
    pub(crate) verify: bool,
    /// The encryption key file, the region to restore into, and the request timeout.
    #[command(flatten)]
    pub(crate) transfer_options: ExportImportArgs,
}
