//! Renders a run as a single HTML page. The page has a timeline of the nodes, network links, faults, requests
//! and replica divergence. It also lists the faults and requests as text.

mod axis;
mod canvas;
mod display_text;
mod divergence;
mod divergence_chart;
mod drill_summary;
mod escape;
mod fault_target;
mod faults;
mod header;
mod last_events;
mod links;
mod node_marks;
mod node_regions;
mod nodes;
mod request_lanes;
mod request_table;
mod requests;
#[cfg(test)]
mod tests;
mod time;
mod timeline;
mod violation_subjects;

pub use drill_summary::DrillSummary;

use crate::drill::is_probe_client;
use crate::plan::Plan;
use crate::prose::ClusterNames;
use crate::record::RunOutcome;

const STYLE: &str = include_str!("style.css");
const SCRIPT: &str = include_str!("script.js");

/// Renders a run as a self-contained HTML page, with inline styles, SVG and script. `replay` is the command
/// that reproduces the run.
///
/// The same outcome always produces the same bytes. If the run did not record its events, the page shows only
/// the plan and whether the run passed. Long runs are downsampled to keep the page below 2 MB.
#[must_use]
pub fn render_page(plan: &Plan, outcome: &RunOutcome, replay: &str) -> String {
    render_document(plan, outcome, replay, None)
}

/// Renders one run of a drill (a user-defined outage) as an HTML page, together with the combined results of
/// all its runs. Times count from the start of the workload, as they do in the drill file.
#[must_use]
pub fn render_drill_page(
    plan: &Plan,
    outcome: &RunOutcome,
    replay: &str,
    drill: &DrillSummary<'_>,
) -> String {
    render_document(plan, &drill_summary::rebase_to_workload_start(outcome), replay, Some(drill))
}

fn render_document(
    plan: &Plan,
    outcome: &RunOutcome,
    replay: &str,
    drill: Option<&DrillSummary<'_>>,
) -> String {
    let names = ClusterNames::new(&plan.shape);
    let places = node_regions::NodeRegions::new(plan, outcome);
    let named = violation_subjects::ViolationSubjects::new(outcome);
    let faults = faults::collect_histories(plan, outcome);
    let mut calls = requests::collect_requests(plan, outcome);
    // Logout probes far outnumber the users' requests. They are drawn only if they may explain a violation.
    if drill.is_some() && outcome.violation.is_none() {
        calls.retain(|call| call.planned.is_none_or(|planned| !is_probe_client(&plan.shape, planned.client)));
    }
    let parts = timeline::TimelineInput {
        plan,
        outcome,
        names: &names,
        node_regions: &places,
        violation_subjects: &named,
        faults: &faults,
        requests: &calls,
    };
    let (name, kicker) = drill_summary::heading_and_kicker(plan, drill);
    let title = header::page_title(&name, plan, outcome);
    let mut head = header::render_header(&name, &kicker, plan, &names, outcome, &calls, replay);
    head.push_str(&drill.map(DrillSummary::render_section).unwrap_or_default());
    let timeline = timeline::render_section(&parts);
    let last = last_events::render_section(plan, &names, outcome, &named);
    let faults = faults::render_section(&names, outcome, &faults);
    let table = request_table::render_section(plan, &names, &calls, &named);
    format!(
        "<!DOCTYPE html>\n<html lang=\"en\">\n<head>\n<meta charset=\"utf-8\"/>\n\
         <meta name=\"viewport\" content=\"width=device-width, initial-scale=1\"/>\n\
         <meta name=\"color-scheme\" content=\"light dark\"/>\n\
         <title>{title}</title>\n<style>\n{STYLE}</style>\n</head>\n<body>\n<main>\n\
         {head}{timeline}{last}{faults}{table}</main>\n<script>\n{SCRIPT}</script>\n</body>\n</html>\n"
    )
}
