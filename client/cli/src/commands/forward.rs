//! The `sojourn forward` command, which delivers session events to another system.

use sojourn_forward::{Destination, ForwardOptions, Forwarder};
use sojourn_toolkit::cluster::ClusterLocation;
use sojourn_toolkit::error::CliError;
use sojourn_toolkit::output::Output;
use tokio::net::TcpListener;

use super::feed::{connect_to_change_feed, to_cli_error};
use super::signals::ShutdownSignals;
use crate::args::ForwardArgs;

/// Excludes the logs of libraries, which can contain URLs and query parameters.
const LOG_FILTER: &str = "sojourn_forward=info,sojourn_client=warn";

/// Forwards until SIGINT or SIGTERM.
pub(crate) async fn run(
    target: &ClusterLocation,
    args: ForwardArgs,
    output: &Output,
) -> Result<(), CliError> {
    let logger = tracing_subscriber::fmt()
        .with_env_filter(LOG_FILTER)
        .with_writer(std::io::stderr)
        .with_ansi(false)
        .with_target(false)
        .log_internal_errors(false);
    if output.is_json() {
        logger.json().flatten_event(true).init();
    } else {
        logger.init();
    }
    let mut signals = ShutdownSignals::new()?;
    let forwarder = tokio::select! {
        forwarder = start(target, args) => forwarder?,
        () = signals.wait_for_signal() => return Ok(()),
    };
    forwarder.run(signals.wait_for_signal()).await.map_err(to_cli_error)
}

async fn start(target: &ClusterLocation, args: ForwardArgs) -> Result<Forwarder, CliError> {
    let options = ForwardOptions {
        namespace: args.source.namespace.name().to_owned(),
        // A URL from a secret store often ends with a line break.
        url: args.to.trim().to_owned(),
        cursor_file: args.cursor,
        include_values: args.values,
        all_events: args.all_events,
        secret_file: args.secret_file,
        password_file: args.password_file,
        ca_file: args.destination_ca_file,
    };
    let destination = Destination::open(&options).map_err(to_cli_error)?;
    let mut listener = None;
    if let Some(address) = args.metrics_listen {
        let bound = TcpListener::bind(address).await;
        listener = Some(
            bound.map_err(|error| CliError::from_io_error(format!("cannot listen on {address}"), error))?,
        );
    }
    let client = connect_to_change_feed(target, &args.source.feed_connection).await?;
    let forwarder = Forwarder::start(client, destination).await.map_err(to_cli_error)?;
    if let Some(listener) = listener {
        forwarder.serve_metrics(listener);
    }
    Ok(forwarder)
}
