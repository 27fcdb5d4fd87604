//! Connects clients to a local or remote cluster.

use std::path::Path;
use std::time::Duration;

use sojourn_client::{Client, ClientBuilder, ClientConfig, TlsConfig};

use super::proxy::client_environment;
use super::state::{ClusterState, NodeEntry};
use crate::args::shared::CommonRequestArgs;
use crate::error::CliError;

/// Connects a client to `region`, or to the region of the first node that responds if `region` is `None`.
pub async fn connect_to_region(
    state: &ClusterState,
    region: Option<&str>,
    timeout: Duration,
) -> Result<Client, CliError> {
    if let Some(region) = region {
        state.ensure_region_exists(region)?;
    }
    // List the region's own nodes first, so that the client gets the layout as that region sees it.
    let (preferred, others): (Vec<&NodeEntry>, Vec<_>) = state
        .nodes
        .iter()
        .filter(|node| !state.revoked_nodes.contains(&node.name))
        .partition(|node| region.is_none_or(|region| node.region == region));
    let endpoints = preferred.into_iter().chain(others).map(|node| node.address.clone()).collect();
    connect_to_endpoints(state, endpoints, region, timeout).await
}

/// Connects a client to the cluster, using only `node` as the initial contact point.
pub async fn connect_via_node(
    state: &ClusterState,
    node: &NodeEntry,
    timeout: Duration,
) -> Result<Client, CliError> {
    connect_to_endpoints(state, vec![node.address.clone()], Some(&node.region), timeout).await
}

/// Connects a client to the node or region selected by a command's `--node` and `--region` options.
pub async fn connect_from_args(state: &ClusterState, args: &CommonRequestArgs) -> Result<Client, CliError> {
    match &args.node {
        Some(node) => connect_via_node(state, state.find_node(node)?, args.timeout).await,
        None => connect_to_region(state, args.region.as_deref(), args.timeout).await,
    }
}

async fn connect_to_endpoints(
    state: &ClusterState,
    endpoints: Vec<String>,
    region: Option<&str>,
    timeout: Duration,
) -> Result<Client, CliError> {
    let tls = TlsConfig::from_files(&state.ca_file, &state.cert_file, &state.key_file)
        .map_err(|error| CliError::Other(error.to_string()))?;
    let timeout_ms = u32::try_from(timeout.as_millis()).unwrap_or(u32::MAX).max(1);
    let mut config = ClientConfig::new(endpoints, &state.cluster_id, tls).request_timeout_ms(timeout_ms);
    config.region = region.map(str::to_owned);
    connect(config, &state.proxy_addresses, state.crl_file.as_deref()).await
}

pub(super) async fn connect(
    config: ClientConfig,
    proxy_addresses: &[String],
    crl_file: Option<&Path>,
) -> Result<Client, CliError> {
    let mut builder =
        ClientBuilder::with_certificate(config).environment(client_environment(proxy_addresses));
    if let Some(file) = crl_file {
        builder = builder.crl_file(file);
    }
    Ok(builder.connect().await?)
}
