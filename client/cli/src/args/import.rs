//! Arguments of `sojourn import` and `sojourn export`.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand, ValueEnum};
use sojourn_files::quantity::parse_duration;

/// The Redis port of the first node of `sojourn up`.
const LOCAL_NODE: &str = "127.0.0.1:7201";

/// The subcommands of `sojourn import`, one for each system that sessions can be migrated from.
#[derive(Debug, Subcommand)]
#[command(after_help = "Example:\n  sojourn import redis --from 10.0.0.5:6379 --prefix sess:")]
pub(crate) enum ImportCommand {
    /// Copy live sessions, their TTLs and logouts from Redis.
    Redis(ImportRedisArgs),
}

/// The subcommands of `sojourn export`, one for each system that sessions can be migrated to.
#[derive(Debug, Subcommand)]
#[command(after_help = "Example:\n  sojourn export redis --to 10.0.0.5:6379 --prefix sess:")]
pub(crate) enum ExportCommand {
    /// Copy live sessions, their TTLs and logouts back to Redis.
    Redis(ExportRedisArgs),
}

/// The arguments of `sojourn import redis`.
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  sojourn import redis --from 10.0.0.5:6379 --prefix sess:
  sojourn import redis --from rediss://ada@cache:6380/2 --from-password-file pw --prefix sess: --every 10s

Strings, hashes, sets and sorted sets are copied. Keys that changed in Sojourn are never
overwritten or revived. A Redis Cluster is detected automatically. The first run starts with
`sojourn check redis`. The exit code is 1 if keys were skipped.")]
pub(crate) struct ImportRedisArgs {
    /// The Redis server: HOST:PORT, or a redis:// or rediss:// URL.
    #[arg(long, value_name = "URL")]
    pub(crate) from: String,
    /// The Redis port of a Sojourn node: HOST:PORT, or a redis:// or rediss:// URL.
    #[arg(long, value_name = "URL", default_value = LOCAL_NODE)]
    pub(crate) to: String,
    #[command(flatten)]
    pub(crate) migration: MigrationArgs,
}

/// The arguments of `sojourn export redis`.
#[derive(Args, Debug)]
#[command(after_help = "\
Example:
  sojourn export redis --to 10.0.0.5:6379 --prefix sess: --state sess.state

The prefix must have `listed = true` on the nodes. Use the state file of the import, so that
keys that changed in Redis are never overwritten or revived.")]
pub(crate) struct ExportRedisArgs {
    /// The Redis port of a Sojourn node: HOST:PORT, or a redis:// or rediss:// URL.
    #[arg(long, value_name = "URL", default_value = LOCAL_NODE)]
    pub(crate) from: String,
    /// The Redis server: HOST:PORT, or a redis:// or rediss:// URL.
    #[arg(long, value_name = "URL")]
    pub(crate) to: String,
    #[command(flatten)]
    pub(crate) migration: MigrationArgs,
}

/// The arguments that both directions share.
#[derive(Args, Debug)]
pub(crate) struct MigrationArgs {
    /// Copy only keys that start with this prefix.
    #[arg(long, value_name = "TEXT")]
    pub(crate) prefix: String,
    /// Database number on both sides [default: that of each URL, or else that of Redis, or else 0].
    #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(i64).range(0..16))]
    pub(crate) database: Option<i64>,
    /// Keep running and copy new changes and deletions, pausing this long between passes.
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    pub(crate) every: Option<Duration>,
    /// File that records what was copied [default: in ~/.local/state/sojourn/migrations].
    #[arg(long, value_name = "FILE")]
    pub(crate) state: Option<PathBuf>,
    /// Accept a state file that was written for other addresses of the same two stores.
    #[arg(long, requires = "state")]
    pub(crate) addresses_changed: bool,
    /// Only compare the stores, and fail if a pass would write anything.
    #[arg(long, conflicts_with = "every")]
    pub(crate) verify: bool,
    /// Let the source win over changes in the target. Use it only while no application uses the target.
    #[arg(long, conflicts_with = "every")]
    pub(crate) overwrite: bool,
    /// What to do if most keys of a server have disappeared [default: stop with an error].
    #[arg(long, value_enum, value_name = "ACTION", conflicts_with = "every")]
    pub(crate) mass_deletion: Option<MassDeletion>,
    /// Give up if a store stays unavailable this long [default: 60s, or never with --every].
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    pub(crate) reconnect_timeout: Option<Duration>,
    #[command(flatten)]
    pub(crate) confirm: super::ConfirmArgs,
    #[command(flatten)]
    pub(crate) connection: RedisConnectionArgs,
}

/// The credentials for a source and a target.
#[derive(Args, Debug)]
pub(crate) struct RedisConnectionArgs {
    /// File that contains the source's password.
    #[arg(long, value_name = "FILE")]
    pub(crate) from_password_file: Option<PathBuf>,
    /// CA certificate of the source (PEM) [default: the system's CAs].
    #[arg(long, value_name = "FILE")]
    pub(crate) from_ca: Option<PathBuf>,
    /// Client certificate for the source (PEM).
    #[arg(long, value_name = "FILE", requires = "from_key")]
    pub(crate) from_cert: Option<PathBuf>,
    /// Private key of the client certificate for the source (PEM).
    #[arg(long, value_name = "FILE", requires = "from_cert")]
    pub(crate) from_key: Option<PathBuf>,
    /// File that contains the target's password.
    #[arg(long, value_name = "FILE")]
    pub(crate) to_password_file: Option<PathBuf>,
    /// CA certificate of the target (PEM) [default: the system's CAs].
    #[arg(long, value_name = "FILE")]
    pub(crate) to_ca: Option<PathBuf>,
    /// Client certificate for the target (PEM).
    #[arg(long, value_name = "FILE", requires = "to_key")]
    pub(crate) to_cert: Option<PathBuf>,
    /// Private key of the client certificate for the target (PEM).
    #[arg(long, value_name = "FILE", requires = "to_cert")]
    pub(crate) to_key: Option<PathBuf>,
    /// Treat the Redis address as a Sentinel, and follow the master with this name.
    #[arg(long, value_name = "NAME")]
    pub(crate) sentinel_master: Option<String>,
    /// ACL user for the Sentinels.
    #[arg(long, value_name = "NAME", requires = "sentinel_password_file")]
    pub(crate) sentinel_user: Option<String>,
    /// File that contains the password for the Sentinels.
    #[arg(long, value_name = "FILE", requires = "sentinel_master")]
    pub(crate) sentinel_password_file: Option<PathBuf>,
}

/// The meaning of keys that disappeared before their expiry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum MassDeletion {
    /// They were logged out.
    Apply,
    /// They were lost, and the sessions remain valid.
    Ignore,
}
