//! Renders a run as an HTML page.

use crate::compat::convert::Released;
use crate::compat::plan::Plan;
use crate::compat::record::RunOutcome;
use crate::internal::report as current;
pub use crate::internal::report::DrillSummary;

/// Renders the timeline of one run.
pub fn render_run_page(plan: &Plan, outcome: &RunOutcome, replay_command: &str) -> String {
    current::render_run_page(&plan.widen(), &outcome.widen(), replay_command)
}

/// Renders one run of a drill, below the summary of all.
pub fn render_drill_page(
    plan: &Plan,
    outcome: &RunOutcome,
    replay_command: &str,
    drill: &DrillSummary<'_>,
) -> String {
    current::render_drill_page(&plan.widen(), &outcome.widen(), replay_command, drill)
}
