//! The pod hooks that turn a lower replica count into a safe node removal.
//!
//! [`pre_stop`] records the scale-in on the volume, drains the node, deletes the volume's claim, and removes
//! the node. If the drain is interrupted and the pod later starts again, [`post_start`] undoes the drain.
//!
//! # Invariants
//! - A volume is deleted, and its node removed, only after other replicas have confirmed that they have all
//!   of the node's data.

use std::time::Duration;

use sojourn_toolkit::cluster::ClusterLocation;
use sojourn_toolkit::error::CliError;
use sojourn_toolkit::host;
use sojourn_toolkit::output::Output;

use super::api::KubernetesApi;
use super::controller::{ControllerClient, PodRequest};
use super::membership::{self, MembershipStep, StepOutcome, parse_pod_name};
use super::removal::PodName;
use super::volume::DataVolume;
use crate::args::{HookArgs, PreStopArgs};

const POLL_INTERVAL: Duration = Duration::from_secs(1);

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
    let name = &args.hook.pod.pod;
    let pod = parse_pod_name(name)?;
    tokio::time::sleep(args.delay).await;
    let scale_in = ScaleIn {
        api: KubernetesApi::from_pod_environment()?,
        steps: StepRunner { target, args: &args.hook, output },
        pod,
        volume: DataVolume(&args.hook.pod.volume),
    };
    let drained = tokio::time::timeout(args.drain_timeout, scale_in.drain()).await.unwrap_or_else(|_| {
        Err(CliError::TimedOut(format!("the drain took more than {} s", args.drain_timeout.as_secs())))
    });
    let drained = drained.map_err(|error| {
        CliError::Other(format!("{name} is still a member of the cluster, and keeps its volume: {error}"))
    })?;
    let Some(replica_id) = drained else { return Ok(()) };

    // Delete the claim first, because a removed node exits, which also kills this hook. Kubernetes postpones
    // the deletion until the pod has stopped.
    let claim = format!("/api/v1/namespaces/{}/persistentvolumeclaims/data-{name}", scale_in.api.namespace);
    let delete_and_remove = async || {
        scale_in.api.delete(&claim).await?;
        scale_in.steps.run(MembershipStep::Remove { replica_id }).await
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
    steps: StepRunner<'a>,
    pod: PodName<'a>,
    volume: DataVolume<'a>,
}

impl ScaleIn<'_> {
    /// Returns the node's replica ID once it has handed over its data, or `None` if the pod is not being scaled
    /// in, or no longer is.
    async fn drain(&self) -> Result<Option<u32>, CliError> {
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

    async fn drain_for(&self, replicas: u64) -> Result<u32, CliError> {
        retry(async || match self.steps.run(MembershipStep::Decide { replicas }).await? {
            StepOutcome::Done { replica_id } => {
                self.volume.record_scale_in(replica_id)?;
                self.steps.run(MembershipStep::HandOver { replica_id }).await
            }
            rejected @ StepOutcome::Rejected { .. } => Ok(rejected),
        })
        .await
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
    args: &HookArgs,
    output: &Output,
) -> Result<(), CliError> {
    let volume = DataVolume(&args.pod.volume);
    let Some(replica_id) = volume.unfinished_scale_in()? else { return Ok(()) };
    let steps = StepRunner { target, args, output };
    retry(async || steps.run(MembershipStep::Return { replica_id }).await).await?;
    output.print_line(format!("canceled the unfinished scale-in of {}", args.pod.pod));
    volume.clear_scale_in()
}

/// Runs steps at the controller if there is one, and otherwise with the pod's own client certificate.
struct StepRunner<'a> {
    target: &'a ClusterLocation,
    args: &'a HookArgs,
    output: &'a Output,
}

impl StepRunner<'_> {
    async fn run(&self, step: MembershipStep) -> Result<StepOutcome, CliError> {
        match ControllerClient::from_args(&self.args.connection) {
            Some(controller) => controller.send(&PodRequest::Membership(step)).await,
            None => membership::perform(self.target, &self.args.pod.pod, step, self.output).await,
        }
    }
}

/// Repeats `step` until it has an outcome, and returns the node's replica ID. Returns the last error after `RETRY_TIMEOUT`.
async fn retry(step: impl AsyncFn() -> Result<StepOutcome, CliError>) -> Result<u32, CliError> {
    let started_at = host::now();
    loop {
        match step().await {
            Ok(StepOutcome::Done { replica_id }) => return Ok(replica_id),
            Ok(StepOutcome::Rejected { reason }) => return Err(CliError::Other(reason)),
            Err(_) if started_at.elapsed() < RETRY_TIMEOUT => tokio::time::sleep(POLL_INTERVAL).await,
            Err(error) => return Err(error),
        }
    }
}
