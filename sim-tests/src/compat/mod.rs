//! The library of release 7983501e, as adapters for `internal`.
//!
//! Programs match its enums exhaustively, so they cannot grow. A generated plan or a timeline omits the entries that
//! they lack, and a file that contains one is rejected. The simulator and its command line use none of this.

mod convert;
pub mod coverage;
pub mod drill;
#[cfg(feature = "planted-bugs")]
pub mod injected_bugs;
pub mod plan;
pub mod plan_validation;
pub mod prose;
pub mod record;
pub mod recorder;
pub mod report;
pub mod scenarios;
pub mod shrink;
#[cfg(test)]
mod tests;

use self::convert::{Released, narrow_whole, released};
use self::plan::{FaultClass, Plan};
use self::record::RunOutcome;
use crate::{SimulationAborted, internal as current};

/// The fault classes that cannot be injected when whole nodes are simulated, each with the reason.
pub const FAULTS_UNSUPPORTED_IN_FULL_STACK: &[(FaultClass, &str)] = {
    let reasons = current::FAULTS_UNSUPPORTED_IN_FULL_STACK;
    &[
        (FaultClass::Duplicate, reasons[0].1),
        (FaultClass::Reorder, reasons[1].1),
        (FaultClass::Poison, reasons[2].1),
    ]
};

/// Runs a plan on a new thread. Fails if the simulator itself failed or the simulated code panicked.
pub fn run(plan: &Plan, keep_timeline: bool) -> Result<RunOutcome, SimulationAborted> {
    Ok(narrow_whole(&current::run(&plan.widen(), keep_timeline)?))
}

/// Runs a plan like [`run()`], with a deliberate bug.
#[cfg(feature = "planted-bugs")]
pub fn run_with_injected_bug(
    plan: &Plan,
    bug: sojourn_node::injected_bugs::InjectedBug,
) -> Result<RunOutcome, SimulationAborted> {
    Ok(narrow_whole(&current::run_with_injected_bug(&plan.widen(), bug.into())?))
}

released! {
    /// The reason that a run failed: an invariant violation or a panic.
    #[derive(Clone, Debug, PartialEq, Eq)]
    struct RunFailure {
        invariant_id: String, description: String,
    }
}

impl RunFailure {
    /// Returns the failure of a finished run, if it has one.
    pub fn from_outcome(plan: &Plan, outcome: &RunOutcome) -> Option<Self> {
        Self::narrow(&current::RunFailure::from_outcome(&plan.widen(), &outcome.widen())?)
    }

    /// Like [`Self::from_outcome`], but an aborted run is a failure too.
    pub fn from_result(plan: &Plan, result: &Result<RunOutcome, SimulationAborted>) -> Option<Self> {
        result.as_ref().map_or_else(|error| Some(error.into()), |outcome| Self::from_outcome(plan, outcome))
    }
}

impl From<&SimulationAborted> for RunFailure {
    fn from(error: &SimulationAborted) -> Self {
        narrow_whole(&current::RunFailure::from(error))
    }
}
