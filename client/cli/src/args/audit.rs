//! Arguments of `sojourn audit`.

use std::path::PathBuf;

use clap::Subcommand;

/// The subcommands of `sojourn audit`, which verifies audit logs.
#[derive(Debug, Subcommand)]
#[command(after_help = "\
Example:
  sojourn audit verify /var/log/sojourn/audit.jsonl --cluster-key-file cluster.key")]
pub(crate) enum AuditCommand {
    /// Check a node's audit log for tampering.
    #[command(after_help = "\
Example:
  sojourn audit verify /var/log/sojourn/audit.jsonl --cluster-key-file cluster.key

The exit code is 1 if verification fails. This command does not contact a cluster.")]
    Verify {
        /// Audit log file to verify. Its older, rotated files in the same directory are verified too.
        #[arg(value_name = "FILE")]
        file: PathBuf,
        /// Cluster key file, which is needed to authenticate the log.
        #[arg(long, value_name = "KEY")]
        cluster_key_file: PathBuf,
    },
}
