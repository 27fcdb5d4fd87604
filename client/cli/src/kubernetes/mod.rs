//! The `sojourn kubernetes` commands, which the Helm chart in `deploy/helm` runs in its pods. They are part
//! of the CLI because the container image has no shell and no other tools.
//!
//! | module | runs in |
//! |---|---|
//! | [`secrets`] | The install and upgrade hook, and a daily CronJob. |
//! | [`configure`] | Each pod's init container. |
//! | [`scale_in`] | Each pod's lifecycle hooks. Its decisions are in [`removal`]. |
//! | [`check_redis`] | `helm test`. |

mod api;
mod check_redis;
mod configure;
mod removal;
mod scale_in;
mod secrets;
mod volume;

use std::path::Path;

use sojourn_toolkit::cluster::ClusterLocation;
use sojourn_toolkit::error::CliError;
use sojourn_toolkit::output::Output;

use crate::args::KubernetesCommand;

/// Runs a `sojourn kubernetes` subcommand. `resolve_target` returns the Sojourn cluster, for the subcommands
/// that need one.
pub(crate) async fn run(
    resolve_target: impl FnOnce() -> Result<ClusterLocation, CliError>,
    command: KubernetesCommand,
    output: &Output,
) -> Result<(), CliError> {
    match command {
        KubernetesCommand::Secrets(args) => secrets::run(&args, output).await,
        KubernetesCommand::Configure(args) => configure::run(&args, output).await,
        KubernetesCommand::PostStart(args) => scale_in::post_start(&resolve_target()?, &args, output).await,
        KubernetesCommand::PreStop(args) => scale_in::pre_stop(&resolve_target()?, &args, output).await,
        KubernetesCommand::CheckRedis(args) => check_redis::run(&args, output),
    }
}

fn read_text_file(path: &Path) -> Result<String, CliError> {
    let text = sojourn_files::text::read(path);
    text.map(|text| text.to_string()).map_err(|error| CliError::from_file_error("cannot read", path, error))
}
