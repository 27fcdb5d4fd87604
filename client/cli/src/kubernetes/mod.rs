//! The `sojourn kubernetes` commands, which the Helm chart in `deploy/helm` runs in its pods. They are part
//! of the CLI because the container image has no shell and no other tools.
//!
//! | module | runs in |
//! |---|---|
//! | [`secrets`] | The install and upgrade hook, and a daily CronJob. |
//! | [`replica_count`] | The same hook, in rendered manifests. |
//! | [`configure`] | Each pod's init container. The hook uses it to validate new settings. |
//! | [`scale_in`] | Each pod's lifecycle hooks. Its decisions are in [`removal`]. |
//! | [`wait`] | The init container of the restore job. |
//! | [`check_redis`], [`check_http`] | `helm test`. |

mod api;
mod check_http;
mod check_redis;
mod configure;
mod https;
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

use crate::args::{KubernetesCommand, SecretsArgs};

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
        KubernetesCommand::PostStart(args) => scale_in::post_start(&resolve_target()?, &args, output).await,
        KubernetesCommand::PreStop(args) => scale_in::pre_stop(&resolve_target()?, &args, output).await,
        KubernetesCommand::CheckRedis(args) => check_redis::run(&args, output),
        KubernetesCommand::CheckHttp(args) => check_http::run(&args, output).await,
        KubernetesCommand::Wait(args) => wait::run(&resolve_target()?, &args, output).await,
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
