//! The parts of an HTML report that are specific to drills (user-defined outages): the heading, the summary
//! of all runs, and where time 0 is.

use super::escape::HtmlEscaped;
use crate::internal::plan::Plan;
use crate::internal::record::{RecordedSimulationPhase, RunEvent, RunOutcome};

/// The name of a drill (a user-defined outage) and the combined results of its runs, for display in its HTML
/// report.
#[derive(Clone, Copy, Debug)]
pub struct DrillSummary<'a> {
    /// The drill's name, as set in its file.
    pub name: &'a str,
    /// The combined results of all runs, as the same lines of text that the CLI prints.
    pub result_summary_lines: &'a [String],
}

impl DrillSummary<'_> {
    pub(super) fn render_all_runs_section(&self) -> String {
        let lines: Vec<String> =
            self.result_summary_lines.iter().map(|line| HtmlEscaped(line).to_string()).collect();
        format!("<section>\n<h2>All runs</h2>\n<pre>{}</pre>\n</section>\n", lines.join("\n"))
    }
}

/// Returns the page's heading, and the small caption that is shown above the heading.
pub(super) fn page_heading_and_caption(plan: &Plan, drill: Option<&DrillSummary<'_>>) -> (String, String) {
    let seed = format!("Seed {}", plan.seed);
    match drill {
        Some(drill) => (drill.name.to_owned(), format!("drill · {}", seed.to_lowercase())),
        None => (seed, "simulated run".to_owned()),
    }
}

/// Returns a copy of `outcome` in which time 0 is the start of the workload, instead of the start of the
/// simulation. This matches the times in a drill file. Earlier events, from cluster startup, are moved to
/// time 0.
pub(super) fn shift_times_to_workload_start(outcome: &RunOutcome) -> RunOutcome {
    let is_chaos_start =
        |(_, event): &&(u64, RunEvent)| *event == RunEvent::PhaseStarted(RecordedSimulationPhase::Chaos);
    let start_us = outcome.timeline.iter().find(is_chaos_start).map_or(0, |(at_us, _)| *at_us);
    let mut outcome = outcome.clone();
    outcome.simulated_duration_us = outcome.simulated_duration_us.saturating_sub(start_us);
    for (at_us, _) in &mut outcome.timeline {
        *at_us = at_us.saturating_sub(start_us);
    }
    if let Some(violation) = &mut outcome.violation {
        violation.at_us = violation.at_us.saturating_sub(start_us);
    }
    outcome
}
