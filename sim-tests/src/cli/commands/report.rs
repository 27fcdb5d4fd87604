//! `sojourn-sim report`: writes an HTML report of one run.

use std::path::Path;

use sojourn_sim::internal::RunFailure;
use sojourn_sim::internal::plan::Plan;
use sojourn_sim::internal::record::RunOutcome;

use crate::cli::args::ReportArgs;
use crate::cli::error::CliError;
use crate::cli::{output, plan_source};

/// Runs one simulation and writes its HTML report. If an invariant was violated, still writes the report, and
/// then returns an error.
pub(crate) fn run(args: &ReportArgs) -> Result<(), CliError> {
    let plan = plan_source::plan_from_args(&args.plan)?;
    let outcome = sojourn_sim::internal::run(&plan, true);
    let failure = RunFailure::from_result(&plan, &outcome);
    let outcome = outcome.map_err(|error| CliError::CheckFailed(error.to_string()))?;
    write_run_report(&args.out, &plan, &outcome, &plan_source::replay_command_for_args(&args.plan, &plan))?;
    match failure {
        None => {
            output::print_line("PASSED. No invariant was violated.");
            Ok(())
        }
        Some(RunFailure { invariant_id, description }) => {
            Err(CliError::CheckFailed(format!("seed {} failed: {invariant_id}: {description}", plan.seed)))
        }
    }
}

/// Renders a run's report and writes it to `path`. `replay` is the command that reproduces the run.
pub(crate) fn write_run_report(
    path: &Path,
    plan: &Plan,
    outcome: &RunOutcome,
    replay: &str,
) -> Result<(), CliError> {
    save_html_page(path, &sojourn_sim::internal::report::render_run_page(plan, outcome, replay))
}

/// Writes a rendered report to `path`, and prints the path.
pub(crate) fn save_html_page(path: &Path, page: &str) -> Result<(), CliError> {
    std::fs::write(path, page).map_err(|error| CliError::from_file_error("cannot write", path, error))?;
    output::print_line(format!("Wrote {}.", path.display()));
    Ok(())
}
