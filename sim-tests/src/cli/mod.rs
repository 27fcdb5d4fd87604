//! The `sojourn-sim` command-line interface.

mod args;
mod batch;
mod commands;
mod error;
mod host;
mod node_logs;
mod output;
mod panics;
mod plan_source;

use std::process::ExitCode;

use clap::Parser;

use self::args::{Cli, Command};
use self::error::CliError;

/// Parses the arguments, runs the command, and returns the process's exit code.
pub(crate) fn main() -> ExitCode {
    match run_command(Cli::parse().command) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            output::print_diagnostic(format!("error: {error}"));
            ExitCode::from(error.exit_code())
        }
    }
}

fn run_command(command: Command) -> Result<(), CliError> {
    match command {
        Command::Run(args) => commands::run::run(&args),
        Command::Replay(args) => commands::replay::run(&args),
        Command::Scenarios => commands::scenarios::run(),
        Command::Shrink(args) => commands::shrink::run(&args),
        Command::Report(args) => commands::report::run(&args),
        Command::Drill(args) => commands::drill::run(&args),
        Command::Plants(args) => commands::plants::run(&args),
        Command::Hash(args) => commands::hash::run(&args),
    }
}
