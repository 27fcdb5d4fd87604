//! `sojourn-sim replay`: runs one plan and describes the run in text.

use sojourn_sim::internal::RunFailure;
use sojourn_sim::internal::plan::Plan;
use sojourn_sim::internal::prose::{self, ClusterNames};
use sojourn_sim::internal::record::RunOutcome;

use crate::cli::args::ReplayArgs;
use crate::cli::error::CliError;
use crate::cli::{node_logs, output, plan_source};

/// Describes the selected simulation, runs it, and reports whether an invariant was violated.
pub(crate) fn run(args: &ReplayArgs) -> Result<(), CliError> {
    let plan = plan_source::plan_from_args(&args.plan)?;
    output::print_lines(prose::describe_plan(&plan));
    output::print_line("");
    if let Some(filter) = &args.logs {
        node_logs::print_to_stderr(filter.clone());
    }
    let outcome = sojourn_sim::internal::run(&plan, args.verbose);
    if let Ok(outcome) = &outcome {
        print_outcome(&plan, outcome);
    }
    match RunFailure::from_result(&plan, &outcome) {
        None => {
            output::print_line("PASSED. No invariant was violated.");
            Ok(())
        }
        Some(RunFailure { invariant_id, description }) => {
            Err(CliError::CheckFailed(format!("seed {} failed: {invariant_id}: {description}", plan.seed)))
        }
    }
}

fn print_outcome(plan: &Plan, outcome: &RunOutcome) {
    let names = ClusterNames::new(&plan.shape);
    for (at_us, event) in &outcome.timeline {
        output::print_line(prose::format_event_line(*at_us, event, plan, &names));
    }
    for (class, observed) in &outcome.had_effect_by_fault_class {
        let effect = if *observed { "had an effect" } else { "had no effect" };
        output::print_line(format!("{}: {effect}", class.name()));
    }
    let counts = outcome.request_counts;
    output::print_line(format!(
        "{} events in {:.3} simulated seconds; requests: {} succeeded, {} rejected, {} with an unknown \
         result",
        outcome.event_count,
        outcome.simulated_duration_us as f64 / 1e6,
        counts.succeeded_count,
        counts.rejected_count,
        counts.unknown_outcome_count
    ));
    if outcome.ended_early_on_future_timestamps {
        output::print_lines(prose::describe_runs_ended_by_clock_fault(1));
    }
    output::print_line(format!("trace hash {:032x}", outcome.trace_hash));
}
