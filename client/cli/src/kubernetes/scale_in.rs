//! The pod hooks that turn a lower replica count into a safe node removal.
//!
//! [`pre_stop`] records the scale-in on the volume, drains the node, deletes the volume's claim, and removes
//! the node. If the drain is interrupted and the pod later starts again, [`post_start`] undoes the drain.
//!
//! # Invariants
//! - A volume is deleted, and its node removed, only after other replicas have confirmed that they have all
//!   of the node's data.

use std::time::Duration;

use sojourn_client::Client;
use sojourn_client::cluster_types::{Member, NodeAction, NodeState};
use sojourn_toolkit::cluster::{ClusterLocation, connect_to_region};
use sojourn_toolkit::error::CliError;
use sojourn_toolkit::host;
use sojourn_toolkit::output::Output;

use super::api::KubernetesApi;
use super::removal::{PodName, RemovalDecision, decide_removal};
use super::volume::DataVolume;
use crate::args::{PodArgs, PreStopArgs};
use crate::nodes::{hand_over_data, submit_node_action};

const POLL_INTERVAL: Duration = Duration::from_secs(1);

const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);

/// How long to retry a step that needs the Kubernetes API, a Raft leader, or a node that is still joining.
/// The chart's termination grace period allows for this time in addition to the drain timeout.
const RETRY_TIMEOUT: Duration = Duration::from_secs(60);

/// Runs `sojourn kubernetes pre-stop`. Kubernetes stops the node when this returns, and reports an error as a
/// `FailedPreStopHook` event.
pub(super) async fn pre_stop(
    target: &ClusterLocation,
    args: &PreStopArgs,
    output: &Output,
) -> Result<(), CliError> {
    let name = &args.pod.pod;
    let pod = PodName::parse(name)
        .ok_or_else(|| CliError::Usage(format!("{name:?} is not the name of a StatefulSet's pod")))?;
    tokio::time::sleep(args.delay).await;
    let scale_in = ScaleIn {
        api: KubernetesApi::from_pod_environment()?,
        target,
        pod,
        volume: DataVolume(&args.pod.volume),
        output,
    };
    let drained = tokio::time::timeout(args.drain_timeout, scale_in.drain()).await.unwrap_or_else(|_| {
        Err(CliError::TimedOut(format!("the drain took more than {} s", args.drain_timeout.as_secs())))
    });
    let drained = drained.map_err(|error| {
        CliError::Other(format!("{name} is still a member of the cluster, and keeps its volume: {error}"))
    })?;
    let Some(node) = drained else { return Ok(()) };

    // Delete the claim first, because a removed node exits, which also kills this hook. Kubernetes postpones
    // the deletion until the pod has stopped.
    let claim = format!("/api/v1/namespaces/{}/persistentvolumeclaims/data-{name}", scale_in.api.namespace);
    let delete_and_remove = async || {
        scale_in.api.delete(&claim).await?;
        submit_action(target, node.replica_id, NodeAction::Remove).await
    };
    retry(delete_and_remove).await.map_err(|error| {
        CliError::Other(format!(
            "{name} has handed over its data, but is still a member; run `sojourn node remove {name}` and \
             delete its volume: {error}"
        ))
    })?;
    output.print_line(format!("removed {name} and deleted its volume"));
    Ok(())
}

/// The inputs of the drain that precedes a removal.
struct ScaleIn<'a> {
    api: KubernetesApi,
    target: &'a ClusterLocation,
    pod: PodName<'a>,
    volume: DataVolume<'a>,
    output: &'a Output,
}

impl ScaleIn<'_> {
    /// Returns the pod's member once it has handed over its data, or `None` if the pod is not being scaled
    /// in, or no longer is.
    async fn drain(&self) -> Result<Option<Member>, CliError> {
        // This request is not retried, so that ordinary stops stay fast when the API is down, or when
        // `helm uninstall` has deleted the service account.
        let mut desired = self.fetch_scale_in_target().await?;
        while let Some(replicas) = desired {
            // The decision to remove the node is valid for only one replica count.
            tokio::select! {
                drained = self.drain_for(replicas) => return drained.map(Some),
                changed = self.wait_for_other_target(replicas) => desired = changed,
            }
        }
        Ok(None)
    }

    async fn drain_for(&self, replicas: u64) -> Result<Member, CliError> {
        // The outer error is retried, and the inner one is final.
        retry(async || {
            let client = connect(self.target).await?;
            let members = client.members().await?.members;
            let replication_factor = client.layout().await?.replicas_per_region;
            match decide_removal(self.pod, replicas, &members, replication_factor) {
                RemovalDecision::Keep(reason) => Ok(Err(CliError::Other(reason))),
                RemovalDecision::Wait(reason) => Err(CliError::Other(reason)),
                RemovalDecision::Remove(node) => {
                    self.volume.record_scale_in(node.replica_id)?;
                    hand_over_data(&client, node, self.output).await?;
                    Ok(Ok(node.clone()))
                }
            }
        })
        .await?
    }

    async fn fetch_scale_in_target(&self) -> Result<Option<u64>, CliError> {
        let path =
            format!("/apis/apps/v1/namespaces/{}/statefulsets/{}", self.api.namespace, self.pod.stateful_set);
        Ok(self.pod.scale_in_target(self.api.get(&path).await?.as_ref()))
    }

    async fn wait_for_other_target(&self, replicas: u64) -> Option<u64> {
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            // An API outage is no reason to abandon the drain.
            match self.fetch_scale_in_target().await {
                Ok(target) if target != Some(replicas) => return target,
                _ => {}
            }
        }
    }
}

/// Runs `sojourn kubernetes post-start`, which undoes the drain of an interrupted scale-in. This cannot run
/// before the node starts, because the Raft majority may need the node's vote.
pub(super) async fn post_start(
    target: &ClusterLocation,
    args: &PodArgs,
    output: &Output,
) -> Result<(), CliError> {
    let volume = DataVolume(&args.volume);
    let Some(replica_id) = volume.unfinished_scale_in()? else { return Ok(()) };
    retry(async || submit_action(target, replica_id, NodeAction::Return).await).await?;
    output.print_line(format!("canceled the unfinished scale-in of {}", args.pod));
    volume.clear_scale_in()
}

async fn connect(target: &ClusterLocation) -> Result<Client, CliError> {
    connect_to_region(&target.load_cluster_state().await?, None, REQUEST_TIMEOUT).await
}

/// Submits a membership change for the node with this replica ID, unless the node has been removed.
async fn submit_action(
    target: &ClusterLocation,
    replica_id: u32,
    action: NodeAction,
) -> Result<(), CliError> {
    let client = connect(target).await?;
    let members = client.members().await?.members;
    match members.iter().find(|member| member.replica_id == replica_id) {
        Some(node) if node.state() == NodeState::Removed => Ok(()),
        Some(node) => submit_node_action(&client, node, action).await,
        None => Err(CliError::Other(format!("the cluster has no replica {replica_id}"))),
    }
}

/// Repeats `step` until it succeeds. Returns its last error after `RETRY_TIMEOUT`.
async fn retry<T>(step: impl AsyncFn() -> Result<T, CliError>) -> Result<T, CliError> {
    let started_at = host::now();
    loop {
        match step().await {
            Err(_) if started_at.elapsed() < RETRY_TIMEOUT => tokio::time::sleep(POLL_INTERVAL).await,
            outcome => return outcome,
        }
    }
}
