//! `sojourn-sim hash`: prints a hash of all events in a run, so that tests can check determinism across
//! processes.

use crate::cli::args::TraceHashArgs;
use crate::cli::error::CliError;
use crate::cli::{output, plan_source};

/// Runs one simulation and prints the hash of its events, even if an invariant was violated.
pub(crate) fn run(args: &TraceHashArgs) -> Result<(), CliError> {
    let plan = plan_source::plan_from_args(&args.plan)?;
    let outcome =
        sojourn_sim::internal::run(&plan, false).map_err(|error| CliError::CheckFailed(error.to_string()))?;
    output::print_line(format!("{:032x}", outcome.trace_hash));
    Ok(())
}
