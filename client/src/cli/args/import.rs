//! Arguments of `import`.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand};
use sojourn_files::quantity::parse_duration;

/// What is taken over.
#[derive(Debug, Subcommand)]
#[command(after_help = "Example:\n  sojourn import redis --from 10.0.0.5:6379 --prefix sess:")]
pub(crate) enum ImportCommand {
    /// Copy live sessions from a Redis server, with what is left of their time.
    Redis(ImportRedisArgs),
}

/// Arguments of `import redis`.
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  sojourn import redis --from 10.0.0.5:6379 --prefix sess:
  sojourn import redis --from 10.0.0.5:6379 --prefix sess: --every 10s     until all servers have moved over; then Ctrl-C")]
pub(crate) struct ImportRedisArgs {
    /// The Redis server that has the sessions.
    #[arg(long, value_name = "HOST:PORT")]
    pub(crate) from: String,
    /// How their keys begin.
    #[arg(long, value_name = "TEXT")]
    pub(crate) prefix: String,
    /// Their database, there and here.
    #[arg(long, value_name = "NUMBER", default_value_t = 0, value_parser = clap::value_parser!(i64).range(0..16))]
    pub(crate) database: i64,
    /// A file with the password of the Redis server.
    #[arg(long, value_name = "FILE")]
    pub(crate) from_password_file: Option<PathBuf>,
    /// Where a node takes Redis clients (redis.listen).
    #[arg(long, value_name = "HOST:PORT", default_value = "127.0.0.1:7201")]
    pub(crate) to: String,
    /// A file with the password for it.
    #[arg(long, value_name = "FILE")]
    pub(crate) to_password_file: Option<PathBuf>,
    /// Go on: after each such time copy what has changed, and end what was deleted.
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    pub(crate) every: Option<Duration>,
}
