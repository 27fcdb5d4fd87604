//! The command-line arguments of `sojourn soak`.

use std::time::Duration;

use clap::Args;
use sojourn_files::quantity::parse_duration;

/// The command-line arguments of `sojourn soak`, which runs simulated users and then checks for lost writes.
#[derive(Args, Clone, Debug)]
#[command(after_help = "\
Examples:
  sojourn soak --for 10m
  sojourn soak --users 20 --namespace soak   # run until Ctrl-C

Simulated users in every region create, use and revoke sessions. Each user sends about 100
requests per second. Meanwhile, you can restart, partition, drain or upgrade the cluster. At the end, the
command checks that every region has every acknowledged write, that no write was applied twice,
and that no revoked session is live. The remaining sessions are left to expire.

A counter increment that is in flight when its node fails may or may not have been applied. It
is not retried on another node, so it is never applied twice. Such requests are reported
separately.")]
pub struct SoakArgs {
    /// How long to run [default: until Ctrl-C or SIGTERM].
    #[arg(long = "for", value_name = "DURATION", value_parser = parse_duration)]
    pub(crate) duration: Option<Duration>,
    /// Number of simulated users per region.
    #[arg(long, value_name = "COUNT", default_value_t = 4, value_parser = clap::value_parser!(u16).range(1..=1000))]
    pub(crate) users: u16,
    /// Namespace for the test sessions.
    #[arg(long, value_name = "NAME", default_value = "soak")]
    pub(crate) namespace: String,
}
