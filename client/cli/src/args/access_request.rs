//! The options that all commands for the cluster's access rules share.

use std::time::Duration;

use clap::Args;
use sojourn_files::quantity::parse_duration;

/// Selects where a request goes.
#[derive(Args, Debug)]
pub(crate) struct AccessRequestArgs {
    /// Region to send the request to [default: the first that responds].
    #[arg(long, value_name = "NAME")]
    pub(crate) region: Option<String>,
    /// Timeout for the request; a change waits this long for all regions.
    #[arg(long, value_parser = parse_duration, default_value = "5s", value_name = "DURATION")]
    pub(crate) timeout: Duration,
}

/// Selects where a change goes, and which regions must confirm it.
#[derive(Args, Debug)]
pub(crate) struct AccessChangeArgs {
    #[command(flatten)]
    pub(crate) request: AccessRequestArgs,
    /// Exit with code 5 unless these regions, or `all`, have applied the change.
    #[arg(long, value_delimiter = ',', value_name = "REGIONS")]
    pub(crate) wait: Vec<String>,
}
