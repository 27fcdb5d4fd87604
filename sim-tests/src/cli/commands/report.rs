//! `sojourn-sim report`: writes an HTML report of one run.

use std::path::Path;

use sojourn_sim::Failing;
use sojourn_sim::plan::Plan;
use sojourn_sim::record::Outcome;

use crate::cli::args::ReportArgs;
use crate::cli::error::CliError;
use crate::cli::{output, source};

/// Runs the plan and writes its report. If an invariant was violated, the command writes the report first and
/// then fails.
pub(crate) fn run(args: &ReportArgs) -> Result<(), CliError> {
    let plan = source::plan(&args.plan)?;
    let outcome = sojourn_sim::run(&plan, true);
    let failing = Failing::of(&plan, &outcome);
    let outcome = outcome.map_err(|error| CliError::Broken(error.to_string()))?;
    write(&args.out, &plan, &outcome, &source::replay_command_of(&args.plan, &plan))?;
    match failing {
        None => {
            output::line("PASSED. No invariant was violated.");
            Ok(())
        }
        Some(Failing { invariant, detail }) => {
            Err(CliError::Broken(format!("seed {} failed: {invariant}: {detail}", plan.seed)))
        }
    }
}

/// Renders a run's report and writes it to `path`. `replay` is the command that reproduces the run.
pub(crate) fn write(path: &Path, plan: &Plan, outcome: &Outcome, replay: &str) -> Result<(), CliError> {
    keep(path, &sojourn_sim::report::page(plan, outcome, replay))
}

/// Writes a rendered report to `path`, and prints the path.
pub(crate) fn keep(path: &Path, page: &str) -> Result<(), CliError> {
    std::fs::write(path, page).map_err(|error| CliError::file("cannot write", path, error))?;
    output::line(format!("Wrote {}.", path.display()));
    Ok(())
}
