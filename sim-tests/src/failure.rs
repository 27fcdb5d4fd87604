//! Describes why a simulated run failed.

use crate::internal::plan::Plan;
use crate::internal::prose::{ClusterNames, substitute_node_names};
use crate::internal::record::RunOutcome;
use crate::run_error::SimulationAborted;

/// The reason that a run failed: an invariant violation or a panic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RunFailure {
    /// The ID of the violated invariant, such as `I6`, or `panic` if the run did not finish.
    pub invariant_id: String,
    /// A one-line description of the observed and the expected behavior.
    pub description: String,
}

impl RunFailure {
    /// Returns the panic or invariant violation that failed a run, or `None` if the run passed.
    #[must_use]
    pub fn from_result(plan: &Plan, outcome: &Result<RunOutcome, SimulationAborted>) -> Option<Self> {
        match outcome {
            Ok(outcome) => Self::from_outcome(plan, outcome),
            Err(error) => Some(error.into()),
        }
    }

    /// Returns the invariant violation of a finished run, with node numbers replaced by node names. Returns
    /// `None` if the run passed.
    #[must_use]
    pub fn from_outcome(plan: &Plan, outcome: &RunOutcome) -> Option<Self> {
        let violation = outcome.violation.as_ref()?;
        let detail = substitute_node_names(&violation.to_string(), &ClusterNames::new(&plan.shape));
        Some(Self { invariant_id: violation.invariant.to_owned(), description: to_single_line(&detail) })
    }
}

/// Converts the error that aborted a simulation, such as a panic, into a failure report. The message keeps
/// its raw node numbers: they are not the simulation plan's node IDs, so they cannot be mapped to node names.
impl From<&SimulationAborted> for RunFailure {
    fn from(error: &SimulationAborted) -> Self {
        Self { invariant_id: "panic".to_owned(), description: to_single_line(&error.to_string()) }
    }
}

fn to_single_line(text: &str) -> String {
    text.replace('\n', " ")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::internal::plan::{SimulationDetailLevel, generate_simulation_plan};
    use crate::internal::record::{RequestCounts, Violation};

    #[test]
    fn substitutes_node_names_in_violations_but_not_in_panics() {
        let plan = generate_simulation_plan(7, SimulationDetailLevel::Core);
        let detail = "node 0 differs\nfrom node 900".to_owned();
        let outcome = RunOutcome {
            violation: Some(Violation { invariant: "I17", at_us: 1_500_000, detail }),
            ended_early_on_future_timestamps: false,
            trace_hash: 0,
            event_count: 0,
            simulated_duration_us: 0,
            request_counts: RequestCounts::default(),
            redis_request_counts: Default::default(),
            started_fault_count: 0,
            had_effect_by_fault_class: Default::default(),
            timeline: Vec::new(),
        };
        let failing = RunFailure::from_result(&plan, &Ok(outcome)).unwrap();
        let first = format!("{}-1", plan.shape.regions[0].name);
        assert_eq!(failing.invariant_id, "I17");
        assert_eq!(
            failing.description,
            format!("I17 violated after 1.500 simulated seconds: {first} differs from node 900")
        );
        let failing =
            RunFailure::from_result(&plan, &Err(SimulationAborted("node 0\nis gone".into()))).unwrap();
        assert_eq!(failing.invariant_id, "panic");
        assert!(failing.description.ends_with("node 0 is gone"), "{}", failing.description);
    }
}
