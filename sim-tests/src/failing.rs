//! Describes why a simulated run failed.

use crate::plan::Plan;
use crate::prose::{Names, with_names};
use crate::record::Outcome;
use crate::run::RunError;

/// The reason that a run failed: an invariant violation or a panic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failing {
    /// The ID of the violated invariant, such as `I6`, or `panic` if the run did not finish.
    pub invariant: String,
    /// A one-line description of the observed and the expected behavior.
    pub detail: String,
}

impl Failing {
    /// Returns the failure in a run's result, or `None` if the run passed.
    #[must_use]
    pub fn of(plan: &Plan, outcome: &Result<Outcome, RunError>) -> Option<Self> {
        match outcome {
            Ok(outcome) => Self::shown_by(plan, outcome),
            Err(error) => Some(error.into()),
        }
    }

    /// Returns the invariant violation of a finished run, with node numbers replaced by node names. Returns
    /// `None` if the run passed.
    #[must_use]
    pub fn shown_by(plan: &Plan, outcome: &Outcome) -> Option<Self> {
        let violation = outcome.violation.as_ref()?;
        let detail = with_names(&violation.to_string(), &Names::new(&plan.shape));
        Some(Self { invariant: violation.invariant.to_owned(), detail: on_one_line(&detail) })
    }
}

/// Does not replace node numbers with names, because the numbers in a panic message are not the plan's node
/// IDs.
impl From<&RunError> for Failing {
    fn from(error: &RunError) -> Self {
        Self { invariant: "panic".to_owned(), detail: on_one_line(&error.to_string()) }
    }
}

fn on_one_line(text: &str) -> String {
    text.replace('\n', " ")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::{Level, draw};
    use crate::record::{Counts, Violation};

    #[test]
    fn a_violation_names_nodes_and_a_panic_stays() {
        let plan = draw(7, Level::Core);
        let detail = "node 0 differs\nfrom node 900".to_owned();
        let outcome = Outcome {
            violation: Some(Violation { invariant: "I17", at_us: 1_500_000, detail }),
            is_held_back: false,
            trace_hash: 0,
            happenings: 0,
            simulated_us: 0,
            counts: Counts::default(),
            redis: Default::default(),
            faults_begun: 0,
            faults: Default::default(),
            timeline: Vec::new(),
        };
        let failing = Failing::of(&plan, &Ok(outcome)).unwrap();
        let first = format!("{}-1", plan.shape.regions[0].name);
        assert_eq!(failing.invariant, "I17");
        assert_eq!(
            failing.detail,
            format!("I17 violated after 1.500 simulated seconds: {first} differs from node 900")
        );
        let failing = Failing::of(&plan, &Err(RunError("node 0\nis gone".into()))).unwrap();
        assert_eq!(failing.invariant, "panic");
        assert!(failing.detail.ends_with("node 0 is gone"), "{}", failing.detail);
    }
}
