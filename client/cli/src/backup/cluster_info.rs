//! Asks the nodes what a backup that starts now will cover.

use std::collections::BTreeMap;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use sojourn_client::Client;
use sojourn_client::cluster_types::NodeState;
use sojourn_client::export_types::GetBackupInfoResponse;
use sojourn_toolkit::error::CliError;

use super::manifest::BackupScope;

pub(super) struct ClusterInfo {
    /// For each region, the Unix time in milliseconds up to which its logouts have replicated to all active nodes
    /// that respond, or `None` if that is unknown.
    pub(super) cutoffs_ms: BTreeMap<String, Option<u64>>,
    /// `None` if all nodes run a release without `BackupService`.
    pub(super) scope: Option<BackupScope>,
    /// The addresses of the nodes that can record a completed backup.
    pub(super) report_addresses: Vec<String>,
}

impl ClusterInfo {
    pub(super) async fn fetch(client: &Client, now_ms: u64) -> Result<Self, CliError> {
        // Unlike the member list, the layout needs no `operate` role.
        let mut nodes = client.layout().await?.nodes;
        nodes.retain(|node| node.state() == NodeState::Active);
        let infos = futures::future::join_all(nodes.iter().map(|node| ask_node(client, &node.address))).await;
        let cutoff_ms = |region: &str| {
            let lags_ms = infos.iter().flatten().map(|info| info.revocation_lags_ms.get(region));
            // `None` sorts first, so the result is unknown as soon as one node does not know its lag.
            lags_ms.map(|lag_ms| Some(now_ms.saturating_sub(*lag_ms?))).min().flatten()
        };
        let upgraded: Vec<_> = nodes
            .iter()
            .zip(&infos)
            .filter_map(|(node, info)| Some((node, info.as_ref().filter(|it| !it.lineage.is_empty())?)))
            .collect();
        Ok(Self {
            cutoffs_ms: nodes.iter().map(|node| (node.region.clone(), cutoff_ms(&node.region))).collect(),
            scope: upgraded.first().map(|(_, info)| BackupScope {
                lineage: STANDARD.encode(&info.lineage),
                has_all_namespaces: upgraded.iter().all(|(_, info)| info.can_export_all_namespaces),
            }),
            report_addresses: upgraded.iter().map(|(node, _)| node.address.clone()).collect(),
        })
    }
}

/// Returns `None` if the node is down. An older node reports only its lags, and only to an operator.
async fn ask_node(client: &Client, address: &str) -> Option<GetBackupInfoResponse> {
    use sojourn_client::Error::{DeadlineExceeded, Unavailable};
    match client.backup_info(address).await {
        Ok(info) => Some(info),
        Err(Unavailable(_) | DeadlineExceeded) => None,
        Err(_) => {
            let ages = client.status(address, false).await.unwrap_or_default().revocations_ages;
            let revocation_lags_ms =
                ages.into_iter().filter_map(|age| Some((age.region, age.age_ms?))).collect();
            Some(GetBackupInfoResponse { revocation_lags_ms, ..Default::default() })
        }
    }
}
