//! Arguments of `sojourn import`.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand};
use sojourn_files::quantity::parse_duration;

/// The subcommands of `sojourn import`, one for each system that sessions can be migrated from.
#[derive(Debug, Subcommand)]
#[command(after_help = "Example:\n  sojourn import redis --from 10.0.0.5:6379 --prefix sess:")]
pub(crate) enum ImportCommand {
    /// Copy live sessions and their remaining TTLs from a Redis server.
    Redis(ImportRedisArgs),
}

/// The arguments of `sojourn import redis`.
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  sojourn import redis --from 10.0.0.5:6379 --prefix sess:
  sojourn import redis --from 10.0.0.5:6379 --prefix sess: --every 10s

Strings and hashes are copied, and keys of other types are skipped. For a live migration, run
the command with --every until all application servers use Sojourn, and then press Ctrl-C.

Both connections use plain TCP. TLS is not supported for the source or the target.")]
pub(crate) struct ImportRedisArgs {
    /// Address of the source Redis server.
    #[arg(long, value_name = "HOST:PORT")]
    pub(crate) from: String,
    /// Copy only keys that start with this prefix.
    #[arg(long, value_name = "TEXT")]
    pub(crate) prefix: String,
    /// Redis database number, on both the source and the target.
    #[arg(long, value_name = "NUMBER", default_value_t = 0, value_parser = clap::value_parser!(i64).range(0..16))]
    pub(crate) database: i64,
    /// File that contains the source server's password.
    #[arg(long, value_name = "FILE")]
    pub(crate) from_password_file: Option<PathBuf>,
    /// Redis protocol address of the target Sojourn node (its `redis.listen` setting).
    #[arg(long, value_name = "HOST:PORT", default_value = "127.0.0.1:7201")]
    pub(crate) to: String,
    /// File that contains the target node's Redis password.
    #[arg(long, value_name = "FILE")]
    pub(crate) to_password_file: Option<PathBuf>,
    /// Keep running and copy new changes and deletions, pausing this long between passes.
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    pub(crate) every: Option<Duration>,
}
