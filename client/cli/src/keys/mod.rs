//! The `sojourn keys` command, which shows and rotates the nodes' keys.

mod report;
mod rollout;
mod rotate;
mod source;
mod status;
mod working_copy;

use sojourn_toolkit::cluster::ClusterLocation;
use sojourn_toolkit::error::CliError;
use sojourn_toolkit::output::Output;

use self::source::ReportSource;
use crate::args::KeysCommand;

pub(crate) async fn run(
    resolve_target: impl FnOnce() -> Result<ClusterLocation, CliError>,
    command: KeysCommand,
    output: &Output,
) -> Result<(), CliError> {
    match command {
        KeysCommand::Status => status::run(&resolve_target()?, output).await,
        KeysCommand::Rotate(args) => {
            let source = match &args.status_command {
                Some(command) => ReportSource::Command(command.clone()),
                None => ReportSource::Cluster(resolve_target()?),
            };
            rotate::run(&source, &args, output).await
        }
    }
}
