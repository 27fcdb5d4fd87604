//! The steps of a scale-in that need the operator's certificate. The controller runs them, or else the pod's own hooks.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use sojourn_client::Client;
use sojourn_client::cluster_types::{NodeAction, NodeState};
use sojourn_toolkit::cluster::{ClusterLocation, connect_to_region};
use sojourn_toolkit::error::CliError;
use sojourn_toolkit::output::Output;

use super::removal::{PodName, RemovalDecision, decide_removal};
use crate::nodes::{hand_over_data, submit_node_action};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);

/// Every step is safe to repeat.
#[derive(Clone, Copy, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum MembershipStep {
    /// Checks that the node may leave a StatefulSet of this size.
    Decide {
        replicas: u64,
    },
    HandOver {
        replica_id: u32,
    },
    Remove {
        replica_id: u32,
    },
    Return {
        replica_id: u32,
    },
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum StepOutcome {
    Done {
        replica_id: u32,
    },
    /// Unlike an error, this is final.
    Rejected {
        reason: String,
    },
}

pub(super) async fn connect(target: &ClusterLocation, region: Option<&str>) -> Result<Client, CliError> {
    connect_to_region(&target.load_cluster_state().await?, region, REQUEST_TIMEOUT).await
}

/// Performs a step for the node of `pod`, and rejects a replica ID of any other node.
pub(super) async fn perform(
    target: &ClusterLocation,
    pod: &str,
    step: MembershipStep,
    output: &Output,
) -> Result<StepOutcome, CliError> {
    let client = connect(target, None).await?;
    let members = client.members().await?.members;
    let (replica_id, action) = match step {
        MembershipStep::Decide { replicas } => {
            let replication_factor = client.layout().await?.replicas_per_region;
            return match decide_removal(parse_pod_name(pod)?, replicas, &members, replication_factor) {
                RemovalDecision::Remove(node) => Ok(StepOutcome::Done { replica_id: node.replica_id }),
                RemovalDecision::Keep(reason) => Ok(StepOutcome::Rejected { reason }),
                RemovalDecision::Wait(reason) => Err(CliError::Other(reason)),
            };
        }
        MembershipStep::HandOver { replica_id } => (replica_id, NodeAction::Drain),
        MembershipStep::Remove { replica_id } => (replica_id, NodeAction::Remove),
        MembershipStep::Return { replica_id } => (replica_id, NodeAction::Return),
    };
    let node = members.iter().find(|member| member.replica_id == replica_id);
    let node = node.ok_or_else(|| CliError::Other(format!("the cluster has no replica {replica_id}")))?;
    if node.name != pod {
        return Ok(StepOutcome::Rejected {
            reason: format!("replica {replica_id} is not the node of {pod}"),
        });
    }
    match action {
        NodeAction::Drain => hand_over_data(&client, node, output).await?,
        _ if node.state() == NodeState::Removed => {}
        _ => submit_node_action(&client, node, action).await?,
    }
    Ok(StepOutcome::Done { replica_id })
}

pub(super) fn parse_pod_name(name: &str) -> Result<PodName<'_>, CliError> {
    PodName::parse(name)
        .ok_or_else(|| CliError::Usage(format!("{name:?} is not the name of a StatefulSet's pod")))
}
