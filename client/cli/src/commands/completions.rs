//! The `sojourn completions` command, which generates shell completion scripts.

use sojourn_toolkit::error::CliError;
use sojourn_toolkit::output::Output;

use crate::args::{self, CompletionsArgs};

/// Prints the completion script for the selected shell.
pub(crate) fn run(args: &CompletionsArgs, output: &Output) -> Result<(), CliError> {
    let mut script = Vec::new();
    clap_complete::generate(args.shell, &mut args::build_cli_parser(), "sojourn", &mut script);
    output.print_unescaped(&script);
    Ok(())
}
