//! `sojourn-sim shrink`: reduces a failing plan to a smaller plan with the same failure.

use std::path::{Path, PathBuf};

use sojourn_sim::internal::RunFailure;
use sojourn_sim::internal::plan::Plan;
use sojourn_sim::internal::prose::{self, format_count};
use sojourn_sim::internal::shrink::{ShrinkResult, shrink_plan};

use crate::cli::args::ShrinkArgs;
use crate::cli::batch::ProgressDisplay;
use crate::cli::error::CliError;
use crate::cli::{output, panics, plan_source};

/// Reduces a failing simulation plan to a smaller one with the same failure. Writes the smaller plan to a
/// file, and prints a description of it.
pub(crate) fn run(args: &ShrinkArgs) -> Result<(), CliError> {
    let plan = plan_source::plan_from_args(&args.plan)?;
    panics::install_quiet_panic_hook();
    let Some(failing) = run_and_get_failure(&plan) else {
        return Err(CliError::Usage(format!("seed {} passes, so there is nothing to shrink", plan.seed)));
    };
    output::print_line(format!(
        "seed {} failed: {}: {}",
        plan.seed, failing.invariant_id, failing.description
    ));
    let path = args.out.clone().unwrap_or_else(|| PathBuf::from(format!("plan-{}.json", plan.seed)));
    let shrunk = shrink_with_progress(plan, &failing.invariant_id, args.tries);
    write_plan_file(&path, &shrunk.smallest_plan)?;
    let stop_reason =
        if shrunk.is_minimal { "nothing more can be removed" } else { "the --tries limit was reached" };
    output::print_line(format!(
        "After {}, {stop_reason}. The reduced plan:\n",
        format_count(shrunk.run_count, "run")
    ));
    output::print_lines(prose::describe_plan(&shrunk.smallest_plan));
    output::print_line(format!(
        "\nWrote {}. Replay: {}",
        path.display(),
        plan_source::format_replay_command_for_file(&path, None)
    ));
    Ok(())
}

fn run_and_get_failure(plan: &Plan) -> Option<RunFailure> {
    RunFailure::from_result(plan, &sojourn_sim::internal::run(plan, false))
}

fn shrink_with_progress(plan: Plan, invariant: &str, tries: u64) -> ShrinkResult {
    let mut progress = ProgressDisplay::new("runs", None, false);
    let run = |candidate: &Plan| run_and_get_failure(candidate).map(|failing| failing.invariant_id);
    shrink_plan(plan, invariant, tries, run, |state| {
        progress.update(state.run_count, || {
            let faults = state.fault_count as u64;
            let requests = state.operation_count as u64;
            format!(
                "smallest failing plan: {}, {}",
                format_count(faults, "fault"),
                format_count(requests, "request")
            )
        });
    })
}

fn write_plan_file(path: &Path, plan: &Plan) -> Result<(), CliError> {
    let text = serde_json::to_string_pretty(plan).map_err(|error| CliError::Usage(error.to_string()))?;
    std::fs::write(path, text).map_err(|error| CliError::from_file_error("cannot write", path, error))
}
