//! Shows a run's faults as timeline bars and as a list.

use std::collections::BTreeMap;

use super::canvas::{BarStyle, RowLabel, TimelineCanvas};
use super::escape::HtmlEscaped;
use super::fault_target::fault_target_label;
use super::time::format_time_us;
use crate::internal::plan::{Fault, FaultClass, Plan};
use crate::internal::prose::{self, ClusterNames};
use crate::internal::record::{RunEvent, RunOutcome};

/// A fault, with the times at which it started, first had an effect, and ended.
pub(super) struct FaultHistory<'a> {
    /// The fault's index in the plan.
    pub(super) fault_index: usize,
    pub(super) fault_class: FaultClass,
    /// The fault's parameters from the plan, or `None` if the fault was not planned.
    pub(super) planned_fault: Option<&'a Fault>,
    pub(super) started_at_us: Option<u64>,
    first_effect_at_us: Option<u64>,
    ended_at_us: Option<u64>,
}

impl FaultHistory<'_> {
    /// Returns the fault's start and end times, or `None` if it was not injected. A fault that never ended
    /// lasts until `end_us`.
    pub(super) fn active_span_us(&self, end_us: u64) -> Option<(u64, u64)> {
        self.started_at_us.map(|began_us| (began_us, self.ended_at_us.unwrap_or(end_us)))
    }

    /// Returns a short label that consists of the fault's index in the plan and the name of its kind.
    pub(super) fn label(&self) -> String {
        format!("#{} {}", self.fault_index, self.fault_class.name())
    }

    fn describe_timing(&self, end_us: u64) -> String {
        match (self.active_span_us(end_us), self.ended_at_us) {
            (None, _) => "not injected".into(),
            (Some((from_us, _)), None) => format!("from {} to the end of the run", format_time_us(from_us)),
            (Some((from_us, to_us)), Some(_)) => {
                let duration_text = format_time_us(to_us.saturating_sub(from_us));
                format!("from {} to {} ({duration_text})", format_time_us(from_us), format_time_us(to_us))
            }
        }
    }

    fn describe_effect(&self) -> String {
        match (self.started_at_us, self.first_effect_at_us) {
            (None, _) => "–".into(),
            (_, None) => "had no effect".into(),
            (_, Some(at_us)) => format!("first effect at {}", format_time_us(at_us)),
        }
    }

    fn description(&self, names: &ClusterNames) -> String {
        self.planned_fault
            .map_or_else(|| "unplanned fault".into(), |fault| prose::describe_fault(fault, names))
    }
}

/// Returns when each fault started, first had an effect, and ended. Covers all planned faults, and any
/// unplanned fault that appears in the run's events.
pub(super) fn collect_fault_histories<'a>(plan: &'a Plan, outcome: &RunOutcome) -> Vec<FaultHistory<'a>> {
    let planned = plan.faults.iter().enumerate();
    let mut histories: BTreeMap<usize, FaultHistory<'a>> = planned
        .map(|(index, planned)| {
            (index, empty_fault_history(index, planned.fault.class(), Some(&planned.fault)))
        })
        .collect();
    for (at_us, event) in &outcome.timeline {
        let (RunEvent::FaultStarted { fault_index, class }
        | RunEvent::FaultTookEffect { fault_index, class }
        | RunEvent::FaultEnded { fault_index, class }) = event
        else {
            continue;
        };
        let history =
            histories.entry(*fault_index).or_insert_with(|| empty_fault_history(*fault_index, *class, None));
        let timestamp = match event {
            RunEvent::FaultStarted { .. } => &mut history.started_at_us,
            RunEvent::FaultTookEffect { .. } => &mut history.first_effect_at_us,
            _ => &mut history.ended_at_us,
        };
        timestamp.get_or_insert(*at_us);
    }
    histories.into_values().collect()
}

fn empty_fault_history(
    fault_index: usize,
    fault_class: FaultClass,
    planned_fault: Option<&Fault>,
) -> FaultHistory<'_> {
    FaultHistory {
        fault_index,
        fault_class,
        planned_fault,
        started_at_us: None,
        first_effect_at_us: None,
        ended_at_us: None,
    }
}

/// Draws a timeline row for each fault that was injected.
pub(super) fn draw_fault_rows(
    canvas: &mut TimelineCanvas,
    names: &ClusterNames,
    outcome: &RunOutcome,
    faults: &[FaultHistory<'_>],
) {
    canvas.add_heading("Faults");
    for history in faults {
        let Some(span) = history.active_span_us(outcome.simulated_duration_us) else { continue };
        let target_text =
            history.planned_fault.map(|fault| fault_target_label(fault, names)).unwrap_or_default();
        let text = format!("{} · {target_text}", history.label());
        let timing = history.describe_timing(outcome.simulated_duration_us);
        let title = format!(
            "{}: {}, {timing}, {}",
            history.label(),
            history.description(names),
            history.describe_effect()
        );
        let top = canvas.add_row(18, &RowLabel { text: &text, tooltip: &title, ..RowLabel::default() });
        let css_class = if history.first_effect_at_us.is_some() { "fault" } else { "fault-unseen" };
        canvas.draw_bar(span, (top + 3, 12), &BarStyle { css_class, text: "", tooltip: &title });
        let duration_text = format_time_us(span.1.saturating_sub(span.0));
        if canvas.time_scale.label_fits_in_span(span.0, span.1, &format!("{duration_text}  ")) {
            let x = canvas.time_scale.svg_x_percent(span.1);
            let y = top + 13;
            canvas.push_svg(format_args!(
                "<text class=\"in-bar on-{css_class}\" x=\"{x}\" dx=\"-5\" y=\"{y}\" text-anchor=\"end\">{duration_text}</text>"
            ));
        }
        if let Some(at_us) = history.first_effect_at_us {
            canvas.draw_symbol(
                at_us,
                top + 9,
                "seen",
                &format!("{} {}", history.label(), history.describe_effect()),
            );
        }
    }
    if faults.iter().all(|history| history.started_at_us.is_none()) {
        canvas.add_row(18, &RowLabel { text: "none injected", ..RowLabel::default() });
    }
}

/// Renders the HTML section that lists each fault with its timing and effect.
pub(super) fn render_fault_list(
    names: &ClusterNames,
    outcome: &RunOutcome,
    faults: &[FaultHistory<'_>],
) -> String {
    let mut html = String::from("<section>\n<h2>Faults</h2>\n");
    if faults.is_empty() {
        html.push_str("<p>The plan has no faults.</p>\n</section>\n");
        return html;
    }
    html.push_str("<ul class=\"faults\">\n");
    for history in faults {
        let name = history.label();
        let when = history.describe_timing(outcome.simulated_duration_us);
        let class = match (history.started_at_us, history.first_effect_at_us) {
            (None, _) => "idle",
            (_, None) => "unseen",
            _ => "acted",
        };
        let observed = if history.started_at_us.is_some() {
            format!(", {}", history.describe_effect())
        } else {
            String::new()
        };
        html.push_str(&format!(
            "<li class=\"{class}\"><b>{}</b> {}: {when}{observed}.</li>\n",
            HtmlEscaped(&name),
            HtmlEscaped(&history.description(names)),
        ));
    }
    html.push_str("</ul>\n</section>\n");
    html
}
