//! The `sojourn kubernetes` commands, which the Helm chart in `deploy/helm` runs in its pods. They are part
//! of the CLI because the container image has no shell and no other tools.
//!
//! | module | runs in |
//! |---|---|
//! | [`secrets`] | The install and upgrade hook, and a daily CronJob. |
//! | [`replica_count`] | The same hook, in rendered manifests. |
//! | [`controller`] | The controller's Deployment. It acts for the pods that lack the operator's certificate. |
//! | [`certificate`] | Each pod's first init container, and its sidecar. |
//! | [`configure`] | Each pod's init container. The hook uses it to validate new settings. |
//! | [`scale_in`] | Each pod's lifecycle hooks. Its decisions are in [`removal`], and its steps in [`membership`]. |
//! | [`wait`] | The init container of the restore job. |
//! | [`check_redis`], [`check_http`] | `helm test`. |

mod api;
mod certificate;
mod check_http;
mod check_redis;
mod configure;
mod controller;
mod https;
mod membership;
mod removal;
mod replica_count;
mod scale_in;
mod secrets;
mod volume;
mod wait;

use std::path::Path;

use sojourn_toolkit::cluster::ClusterLocation;
use sojourn_toolkit::error::CliError;
use sojourn_toolkit::output::Output;

use self::controller::{ControllerClient, PodRequest};
use crate::args::{CONTROLLER_VARIABLE, KubernetesCommand, RequestGrantArgs, SecretsArgs};
use crate::commands::signals::ShutdownSignals;

/// Runs a `sojourn kubernetes` subcommand. `resolve_target` returns the Sojourn cluster, for the subcommands
/// that need one.
pub(crate) async fn run(
    resolve_target: impl FnOnce() -> Result<ClusterLocation, CliError>,
    command: KubernetesCommand,
    output: &Output,
) -> Result<(), CliError> {
    match command {
        KubernetesCommand::Secrets(args) => set_up(&args, output).await,
        KubernetesCommand::Configure(args) => configure::run(&args, output).await,
        KubernetesCommand::Controller(args) => {
            until_stopped(controller::run(resolve_target()?, args, output), true).await
        }
        KubernetesCommand::FetchCertificate(args) => {
            until_stopped(certificate::fetch(&args, output), args.every.is_some()).await
        }
        KubernetesCommand::RequestGrant(args) => until_stopped(request_grant(&args, output), false).await,
        KubernetesCommand::PostStart(args) => scale_in::post_start(&resolve_target()?, &args, output).await,
        KubernetesCommand::PreStop(args) => scale_in::pre_stop(&resolve_target()?, &args, output).await,
        KubernetesCommand::CheckRedis(args) => check_redis::run(&args, output),
        KubernetesCommand::CheckHttp(args) => check_http::run(&args, output).await,
        KubernetesCommand::Wait(args) => wait::run(&resolve_target()?, &args, output).await,
        KubernetesCommand::Idle => until_stopped(std::future::pending(), true).await,
    }
}

/// A container's first process ignores SIGTERM by default, which would delay its pod for the whole grace period.
async fn until_stopped(
    command: impl Future<Output = Result<(), CliError>>,
    is_endless: bool,
) -> Result<(), CliError> {
    let mut signals = ShutdownSignals::new()?;
    tokio::select! {
        result = command => result,
        () = signals.wait_for_signal() => if is_endless { Ok(()) } else { Err(CliError::Other("interrupted".to_owned())) },
    }
}

async fn request_grant(args: &RequestGrantArgs, output: &Output) -> Result<(), CliError> {
    let request = PodRequest::ForwarderGrant { namespace: args.namespace.clone() };
    ControllerClient::require(&args.connection)?.send_at_startup::<()>(&request, output).await?;
    output.print_line(format!("this pod's client now has only watch:{}", args.namespace));
    Ok(())
}

/// Replaces the error of a command that found no cluster, if it ran in a pod that has no client certificate.
pub(crate) fn explain_missing_cluster(error: CliError) -> CliError {
    match (&error, std::env::var(CONTROLLER_VARIABLE)) {
        (CliError::ClusterUnreachable(_), Ok(address)) => CliError::ClusterUnreachable(format!(
            "this pod has no client certificate; use `kubectl exec deployment/{} -- sojourn ...`",
            address.split('.').next().unwrap_or_default()
        )),
        _ => error,
    }
}

/// Prepares an install or upgrade. Invalid settings change nothing.
async fn set_up(args: &SecretsArgs, output: &Output) -> Result<(), CliError> {
    let stateful_set = format!("{}-{}", args.name, args.region);
    if let Some(directory) = &args.validate {
        configure::validate(directory, &stateful_set)?;
    }
    if args.preserve_replicas {
        replica_count::preserve(&stateful_set, args.autoscaling_min).await?;
    }
    secrets::run(args, output).await
}

fn read_text_file(path: &Path) -> Result<String, CliError> {
    let text = sojourn_files::text::read(path);
    text.map(|text| text.to_string()).map_err(|error| CliError::from_file_error("cannot read", path, error))
}
