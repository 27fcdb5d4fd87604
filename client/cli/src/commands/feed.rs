//! What the commands that read the change feed share.

use sojourn_client::Client;
use sojourn_forward::ForwardError;
use sojourn_toolkit::cluster::{ClusterLocation, connect_to_region};
use sojourn_toolkit::error::CliError;

use crate::args::FeedConnectionArgs;

/// Connects to the cluster to read the change feed, preferring the region given by `--region`.
pub(super) async fn connect_to_change_feed(
    target: &ClusterLocation,
    feed_args: &FeedConnectionArgs,
) -> Result<Client, CliError> {
    let state = target.load_cluster_state().await?;
    let client = connect_to_region(&state, feed_args.region.as_deref(), feed_args.timeout).await?;
    // A subscription can outlive its certificate.
    client.follow_tls_files(&state.ca_file, &state.cert_file, &state.key_file);
    Ok(client)
}

pub(super) fn to_cli_error(error: ForwardError) -> CliError {
    match error {
        ForwardError::Invalid(message) => CliError::Usage(message),
        ForwardError::Io { operation, source } => CliError::from_io_error(operation, source),
        ForwardError::Feed(error) => error.into(),
        ForwardError::Destination(_) | ForwardError::Locked(_) | ForwardError::UpgradeRequired => {
            CliError::Other(error.to_string())
        }
    }
}
