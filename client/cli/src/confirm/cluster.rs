//! Identifies the cluster that a plan applies to, and the regions whose latest writes it may lack.

use std::collections::BTreeSet;
use std::path::PathBuf;

use futures::future::select_ok;
use serde::Serialize;
use sojourn_client::Client;
use sojourn_toolkit::cluster::{
    ClusterLocation, ConnectionSettings, LOCAL_CONTEXT_NAME, SavedClusterConnections,
};
use sojourn_toolkit::error::CliError;

use super::look_up;
use crate::time_format::format_duration_ms;

/// The replication lag above which a plan warns about a region.
const LAG_WARNING_THRESHOLD_MS: u64 = 5_000;

#[derive(Serialize)]
pub(super) struct ClusterIdentity {
    name: String,
    /// How the question refers to the cluster.
    #[serde(skip)]
    pub(super) subject: String,
    context: Option<String>,
    addresses: Vec<String>,
    /// The directory of a local cluster.
    data_dir: Option<PathBuf>,
}

impl ClusterIdentity {
    pub(super) async fn load(target: &ClusterLocation) -> Result<Self, CliError> {
        let state = target.load_cluster_state().await?;
        let subject = format!("cluster {}", state.cluster_id);
        Ok(match target {
            ClusterLocation::Local(dir) => Self {
                name: state.cluster_id,
                subject,
                context: Some(LOCAL_CONTEXT_NAME.to_owned()),
                addresses: state.nodes.into_iter().take(1).map(|node| node.address).collect(),
                data_dir: Some(dir.clone()),
            },
            ClusterLocation::Remote(settings) => Self {
                name: state.cluster_id,
                subject,
                context: find_context(settings),
                addresses: settings.endpoints.clone(),
                data_dir: None,
            },
        })
    }

    pub(super) fn of_store(name: &str, address: &str) -> Self {
        Self {
            name: name.to_owned(),
            subject: format!("{name} at {address}"),
            context: None,
            addresses: vec![address.to_owned()],
            data_dir: None,
        }
    }

    pub(super) fn to_line(&self) -> String {
        let origin = match (&self.data_dir, &self.context) {
            (Some(dir), _) => format!(" (local, in {})", dir.display()),
            (None, Some(context)) => format!(" (context {context})"),
            (None, None) => String::new(),
        };
        format!("Cluster:  {}{origin} at {}", self.name, self.addresses.join(", "))
    }
}

/// Returns the saved context with these endpoints. Its name also helps an operator who typed them.
fn find_context(settings: &ConnectionSettings) -> Option<String> {
    let saved = SavedClusterConnections::read().ok()?;
    let candidates = saved.contexts.iter().filter(|(_, it)| it.endpoints == settings.endpoints);
    let best = candidates
        .max_by_key(|(name, it)| (*it == settings, saved.current_context_name.as_ref() == Some(name)));
    best.map(|(name, _)| name.clone())
}

/// Returns a warning for each region whose recent writes have not reached the client's region.
pub(crate) async fn warn_about_lagging_regions(client: &Client) -> Vec<String> {
    look_up(find_lagging_regions(client))
        .await
        .unwrap_or_else(|error| vec![format!("cannot check whether all regions are reachable: {error}")])
}

async fn find_lagging_regions(client: &Client) -> Result<Vec<String>, sojourn_client::Error> {
    // Unlike the nodes' status, the layout and these lags need no `operate` role.
    let nodes = client.layout().await?.nodes;
    let (local, remote): (Vec<_>, Vec<_>) = nodes.iter().partition(|node| node.region == client.region());
    if local.is_empty() || remote.is_empty() {
        return Ok(Vec::new());
    }
    let (info, _) = select_ok(local.iter().map(|node| Box::pin(client.backup_info(&node.address)))).await?;
    let regions: BTreeSet<_> = remote.iter().map(|node| &node.region).collect();
    let warnings = regions.into_iter().filter_map(|region| {
        let lag = match info.revocation_lags_ms.get(region) {
            Some(lag_ms) if *lag_ms <= LAG_WARNING_THRESHOLD_MS => return None,
            Some(lag_ms) => format!(" for {}", format_duration_ms(*lag_ms)),
            None => String::new(),
        };
        Some(format!(
            "all or part of region {region} has been unreachable{lag}; this plan omits its latest sessions and \
             settings, but the change applies to them too"
        ))
    });
    Ok(warnings.collect())
}
