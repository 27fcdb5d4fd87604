//! The `sojourn archive` command, which saves revoked and expired sessions to JSON Lines files.

use sojourn_forward::{Destination, Forwarder};
use sojourn_toolkit::cluster::ClusterLocation;
use sojourn_toolkit::error::CliError;
use sojourn_toolkit::output::Output;

use super::feed::{connect_to_change_feed, to_cli_error};
use super::signals::ShutdownSignals;
use crate::args::ArchiveArgs;

/// Archives until SIGINT or SIGTERM, or until `--count` sessions have ended.
pub(crate) async fn run(
    target: &ClusterLocation,
    args: ArchiveArgs,
    output: &Output,
) -> Result<(), CliError> {
    let namespace = args.source.namespace.name();
    let destination =
        Destination::archive(namespace, &args.dir, args.file_bytes_max).map_err(to_cli_error)?;
    let client = connect_to_change_feed(target, &args.source.feed_connection).await?;
    let mut signals = ShutdownSignals::new()?;
    let forwarder = Forwarder::start(client, destination).await.map_err(to_cli_error)?;
    output.print_note(format!(
        "archiving namespace {namespace} to {}; press Ctrl-C to stop",
        args.dir.display()
    ));
    forwarder
        .run_without_retries(args.count.unwrap_or(u64::MAX), signals.wait_for_signal())
        .await
        .map_err(to_cli_error)
}
