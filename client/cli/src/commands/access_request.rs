//! Connects the commands for the cluster's access rules, and reports where a change is in effect.

use serde_json::{Value as Json, json};
use sojourn_client::Client;
use sojourn_client::access_types::ChangeResponse;
use sojourn_toolkit::cluster::{ClusterLocation, ClusterState, connect_to_region};
use sojourn_toolkit::error::CliError;
use sojourn_toolkit::output::Output;

use super::receipt::ALL_REGIONS_KEYWORD;
use crate::args::{AccessChangeArgs, AccessRequestArgs};

impl AccessRequestArgs {
    pub(super) async fn connect(&self, target: &ClusterLocation) -> Result<Client, CliError> {
        connect_to_region(&target.load_cluster_state().await?, self.region.as_deref(), self.timeout).await
    }
}

impl AccessChangeArgs {
    pub(super) async fn connect(&self, target: &ClusterLocation) -> Result<Client, CliError> {
        self.connect_to(&target.load_cluster_state().await?).await
    }

    pub(super) async fn connect_to(&self, state: &ClusterState) -> Result<Client, CliError> {
        for region in self.wait.iter().filter(|region| *region != ALL_REGIONS_KEYWORD) {
            state.ensure_region_exists(region)?;
        }
        connect_to_region(state, self.request.region.as_deref(), self.request.timeout).await
    }

    /// Prints `result` with each region's status, and fails if an awaited region is pending.
    pub(super) fn report(
        &self,
        response: &ChangeResponse,
        mut result: Json,
        output: &Output,
    ) -> Result<(), CliError> {
        let mut regions = Vec::new();
        let mut awaited = Vec::new();
        for status in &response.regions {
            let name = &status.region;
            // A note keeps a new key alone on the standard output.
            let state = if status.applied { "applied" } else { "pending" };
            output.print_note(format!(
                "{state} in {name} ({} of {} nodes confirmed)",
                status.replicas_applied, status.replicas
            ));
            regions.push(json!({
                "region": name, "applied": status.applied,
                "replicas_applied": status.replicas_applied, "replicas": status.replicas,
            }));
            if !status.applied && self.wait.iter().any(|it| it == name || it == ALL_REGIONS_KEYWORD) {
                awaited.push(name.as_str());
            }
        }
        if response.awaits_upgrade {
            output.print_note(
                "some nodes may run an older release, which follows only its files until you upgrade it",
            );
        }
        let is_complete = response.regions.iter().all(|status| status.applied);
        result["receipt"] =
            json!({ "complete": is_complete, "regions": regions, "awaits_upgrade": response.awaits_upgrade });
        output.print_json(&result);
        if awaited.is_empty() {
            return Ok(());
        }
        Err(CliError::RevocationPending(format!(
            "the change was accepted, but is not yet applied in {}",
            awaited.join(", ")
        )))
    }
}
