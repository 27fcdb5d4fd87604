//! Shows a run's faults as timeline bars and as a list.

use std::collections::BTreeMap;

use super::canvas::{BarStyle, Canvas, RowLabel};
use super::escape::HtmlEscaped;
use super::fault_target::target_label;
use super::time::format_time_us;
use crate::plan::{Fault, FaultClass, Plan};
use crate::prose::{self, ClusterNames};
use crate::record::{RunEvent, RunOutcome};

/// A fault, with the times at which it started, first had an effect, and ended.
pub(super) struct FaultHistory<'a> {
    /// The fault's index in the plan.
    pub(super) index: usize,
    pub(super) class: FaultClass,
    /// The fault's parameters from the plan, or `None` if the fault was not planned.
    pub(super) fault: Option<&'a Fault>,
    pub(super) started_us: Option<u64>,
    first_effect_us: Option<u64>,
    ended_us: Option<u64>,
}

impl FaultHistory<'_> {
    /// Returns the fault's start and end times, or `None` if it was not injected. A fault that never ended
    /// lasts until `end_us`.
    pub(super) fn active_span_us(&self, end_us: u64) -> Option<(u64, u64)> {
        self.started_us.map(|began_us| (began_us, self.ended_us.unwrap_or(end_us)))
    }

    /// Returns a short label that consists of the fault's index in the plan and the name of its kind.
    pub(super) fn label(&self) -> String {
        format!("#{} {}", self.index, self.class.name())
    }

    fn describe_timing(&self, end_us: u64) -> String {
        match (self.active_span_us(end_us), self.ended_us) {
            (None, _) => "not injected".into(),
            (Some((from_us, _)), None) => format!("from {} to the end of the run", format_time_us(from_us)),
            (Some((from_us, to_us)), Some(_)) => {
                let duration_text = format_time_us(to_us.saturating_sub(from_us));
                format!("from {} to {} ({duration_text})", format_time_us(from_us), format_time_us(to_us))
            }
        }
    }

    fn describe_effect(&self) -> String {
        match (self.started_us, self.first_effect_us) {
            (None, _) => "–".into(),
            (_, None) => "had no effect".into(),
            (_, Some(at_us)) => format!("first effect at {}", format_time_us(at_us)),
        }
    }

    fn description(&self, names: &ClusterNames) -> String {
        self.fault.map_or_else(|| "unplanned fault".into(), |fault| prose::describe_fault(fault, names))
    }
}

/// Returns the start, first effect and end of every planned fault, and of any unplanned fault that appears in
/// the run's events.
pub(super) fn collect_histories<'a>(plan: &'a Plan, outcome: &RunOutcome) -> Vec<FaultHistory<'a>> {
    let planned = plan.faults.iter().enumerate();
    let mut histories: BTreeMap<usize, FaultHistory<'a>> = planned
        .map(|(index, planned)| (index, empty_history(index, planned.fault.class(), Some(&planned.fault))))
        .collect();
    for (at_us, event) in &outcome.timeline {
        let (RunEvent::FaultStarted { fault, class }
        | RunEvent::FaultObserved { fault, class }
        | RunEvent::FaultEnded { fault, class }) = event
        else {
            continue;
        };
        let history = histories.entry(*fault).or_insert_with(|| empty_history(*fault, *class, None));
        let timestamp = match event {
            RunEvent::FaultStarted { .. } => &mut history.started_us,
            RunEvent::FaultObserved { .. } => &mut history.first_effect_us,
            _ => &mut history.ended_us,
        };
        timestamp.get_or_insert(*at_us);
    }
    histories.into_values().collect()
}

fn empty_history(index: usize, class: FaultClass, fault: Option<&Fault>) -> FaultHistory<'_> {
    FaultHistory { index, class, fault, started_us: None, first_effect_us: None, ended_us: None }
}

/// Draws a timeline row for each fault that was injected.
pub(super) fn draw(
    canvas: &mut Canvas,
    names: &ClusterNames,
    outcome: &RunOutcome,
    faults: &[FaultHistory<'_>],
) {
    canvas.add_heading("Faults");
    for history in faults {
        let Some(span) = history.active_span_us(outcome.simulated_us) else { continue };
        let target_text = history.fault.map(|fault| target_label(fault, names)).unwrap_or_default();
        let text = format!("{} · {target_text}", history.label());
        let timing = history.describe_timing(outcome.simulated_us);
        let title = format!(
            "{}: {}, {timing}, {}",
            history.label(),
            history.description(names),
            history.describe_effect()
        );
        let top = canvas.add_row(18, &RowLabel { text: &text, tooltip: &title, ..RowLabel::default() });
        let class = if history.first_effect_us.is_some() { "fault" } else { "fault-unseen" };
        canvas.draw_bar(span, (top + 3, 12), &BarStyle { class, text: "", tooltip: &title });
        let duration_text = format_time_us(span.1.saturating_sub(span.0));
        if canvas.scale.label_fits(span.0, span.1, &format!("{duration_text}  ")) {
            let x = canvas.scale.x_percent(span.1);
            let y = top + 13;
            canvas.push_svg(format_args!(
                "<text class=\"in-bar on-{class}\" x=\"{x}\" dx=\"-5\" y=\"{y}\" text-anchor=\"end\">{duration_text}</text>"
            ));
        }
        if let Some(at_us) = history.first_effect_us {
            canvas.draw_symbol(
                at_us,
                top + 9,
                "seen",
                &format!("{} {}", history.label(), history.describe_effect()),
            );
        }
    }
    if faults.iter().all(|history| history.started_us.is_none()) {
        canvas.add_row(18, &RowLabel { text: "none injected", ..RowLabel::default() });
    }
}

/// Renders the HTML section that lists each fault with its timing and effect.
pub(super) fn render_section(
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
        let when = history.describe_timing(outcome.simulated_us);
        let class = match (history.started_us, history.first_effect_us) {
            (None, _) => "idle",
            (_, None) => "unseen",
            _ => "acted",
        };
        let observed = if history.started_us.is_some() {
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
