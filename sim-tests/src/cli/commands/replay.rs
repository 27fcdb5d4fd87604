//! `sojourn-sim replay`: runs one plan and describes the run in text.

use sojourn_sim::Failing;
use sojourn_sim::plan::Plan;
use sojourn_sim::prose::{self, Names};
use sojourn_sim::record::Outcome;

use crate::cli::args::ReplayArgs;
use crate::cli::error::CliError;
use crate::cli::{output, source};

/// Prints the plan, runs it, and reports whether an invariant was violated.
pub(crate) fn run(args: &ReplayArgs) -> Result<(), CliError> {
    let plan = source::plan(&args.plan)?;
    output::lines(prose::plan(&plan));
    output::line("");
    let outcome = sojourn_sim::run(&plan, args.verbose);
    if let Ok(outcome) = &outcome {
        tell(&plan, outcome);
    }
    match Failing::of(&plan, &outcome) {
        None => {
            output::line("PASSED. No invariant was violated.");
            Ok(())
        }
        Some(Failing { invariant, detail }) => {
            Err(CliError::Broken(format!("seed {} failed: {invariant}: {detail}", plan.seed)))
        }
    }
}

fn tell(plan: &Plan, outcome: &Outcome) {
    let names = Names::new(&plan.shape);
    for (at_us, happening) in &outcome.timeline {
        output::line(prose::happening(*at_us, happening, plan, &names));
    }
    for (class, observed) in &outcome.faults {
        let effect = if *observed { "had an effect" } else { "had no effect" };
        output::line(format!("{}: {effect}", class.name()));
    }
    let counts = outcome.counts;
    output::line(format!(
        "{} events in {:.3} simulated seconds; requests: {} succeeded, {} rejected, {} with an unknown \
         result",
        outcome.happenings,
        outcome.simulated_us as f64 / 1e6,
        counts.succeeded,
        counts.refused,
        counts.unknown
    ));
    if outcome.is_held_back {
        output::lines(prose::held_back(1));
    }
    output::line(format!("trace hash {:032x}", outcome.trace_hash));
}
