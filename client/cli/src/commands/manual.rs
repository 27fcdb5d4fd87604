//! The `sojourn manual` command, which generates man pages.

use sojourn_toolkit::error::CliError;

use crate::args::{self, ManPagesArgs};

/// Writes the man pages for `sojourn` and `sojournd` to a directory.
pub(crate) fn run(args: &ManPagesArgs) -> Result<(), CliError> {
    for command in [args::build_cli_parser(), sojourn_node::daemon::command()] {
        clap_mangen::generate_to(command, &args.dir).map_err(|error| {
            CliError::from_io_error(format!("cannot write to {}", args.dir.display()), error)
        })?;
    }
    Ok(())
}
