//! `sojourn manual`.

use sojourn_toolkit::error::CliError;

use crate::args::{self, ManualArgs};

/// Writes the manual pages of the command line and of the node.
pub(crate) fn run(args: &ManualArgs) -> Result<(), CliError> {
    for command in [args::command(), sojourn_node::daemon::command()] {
        clap_mangen::generate_to(command, &args.dir)
            .map_err(|error| CliError::io(format!("cannot write to {}", args.dir.display()), error))?;
    }
    Ok(())
}
