//! The `sojourn keys` command, which shows and rotates the nodes' keys.

mod rollout;
mod rotate;
mod status;
mod working_copy;

use sojourn_toolkit::cluster::ClusterLocation;
use sojourn_toolkit::error::CliError;
use sojourn_toolkit::output::Output;

use crate::args::KeysCommand;

pub(crate) async fn run(
    target: &ClusterLocation,
    command: KeysCommand,
    output: &Output,
) -> Result<(), CliError> {
    match command {
        KeysCommand::Status => status::run(target, output).await,
        KeysCommand::Rotate(args) => rotate::run(target, &args, output).await,
    }
}
