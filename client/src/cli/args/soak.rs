//! Arguments of `soak`.

use std::time::Duration;

use clap::Args;
use sojourn_files::quantity::parse_duration;

/// Users at work.
#[derive(Args, Clone, Debug)]
#[command(after_help = "\
Examples:
  sojourn soak --for 10m
  sojourn soak --users 20 --namespace soak       until Ctrl-C

Users in every region make sessions, use them and end them, a hundred calls a second
each, while you do something to the cluster: restart, cut, drain, upgrade. At the end every
region must have all that was acknowledged, nothing twice, and no session that was ended.
Sessions that are left expire.

An addition that was under way to a node that is lost may have been made, and is made nowhere
else, so that it never counts twice: such calls are counted apart.")]
pub(crate) struct SoakArgs {
    /// How long [default: until Ctrl-C or SIGTERM].
    #[arg(long = "for", value_name = "DURATION", value_parser = parse_duration)]
    pub(crate) duration: Option<Duration>,
    /// Users in each region.
    #[arg(long, value_name = "COUNT", default_value_t = 4, value_parser = clap::value_parser!(u16).range(1..=1000))]
    pub(crate) users: u16,
    /// The namespace of their sessions.
    #[arg(long, value_name = "NAME", default_value = "soak")]
    pub(crate) namespace: String,
}
