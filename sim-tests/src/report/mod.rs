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
mod node_annotations;
mod node_regions;
mod nodes;
mod request_lanes;
mod request_table;
mod requests;
#[cfg(test)]
mod tests;
mod time;
mod timeline;
mod timeline_input;
mod violation_subjects;

pub use drill_summary::DrillSummary;

use crate::internal::drill::is_logout_probe_client;
use crate::internal::plan::Plan;
use crate::internal::prose::ClusterNames;
use crate::internal::record::RunOutcome;

const PAGE_CSS: &str = include_str!("style.css");
const PAGE_JAVASCRIPT: &str = include_str!("script.js");

/// Renders a run as a self-contained HTML page, with inline styles, SVG and script. `replay` is the command
/// that reproduces the run.
///
/// The same outcome always produces the same bytes. If the run did not record its events, the page shows only
/// the plan and whether the run passed. Long runs are downsampled to keep the page below 2 MB.
#[must_use]
pub fn render_run_page(plan: &Plan, outcome: &RunOutcome, replay: &str) -> String {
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
    render_document(plan, &drill_summary::shift_times_to_workload_start(outcome), replay, Some(drill))
}

fn render_document(
    plan: &Plan,
    outcome: &RunOutcome,
    replay: &str,
    drill: Option<&DrillSummary<'_>>,
) -> String {
    let names = ClusterNames::new(&plan.shape);
    let regions_by_node = node_regions::NodeToRegionMap::new(plan, outcome);
    let subjects = violation_subjects::EntitiesInViolation::new(outcome);
    let faults = faults::collect_fault_histories(plan, outcome);
    let mut sent_requests = requests::collect_requests(plan, outcome);
    // Logout probes far outnumber the users' requests. They are drawn only if they may explain a violation.
    if drill.is_some() && outcome.violation.is_none() {
        sent_requests.retain(|call| {
            call.planned_operation
                .is_none_or(|planned| !is_logout_probe_client(&plan.shape, planned.client_index))
        });
    }
    let parts = timeline_input::TimelineInput {
        plan,
        outcome,
        cluster_names: &names,
        node_regions: &regions_by_node,
        mentioned_in_violation_message: &subjects,
        fault_histories: &faults,
        requests: &sent_requests,
    };
    let (name, kicker) = drill_summary::page_heading_and_caption(plan, drill);
    let title = header::page_title(&name, plan, outcome);
    let mut head = header::render_header(&name, &kicker, plan, &names, outcome, &sent_requests, replay);
    head.push_str(&drill.map(DrillSummary::render_all_runs_section).unwrap_or_default());
    let timeline = timeline::render_timeline_section(&parts);
    let last = last_events::render_last_events_table(plan, &names, outcome, &subjects);
    let faults = faults::render_fault_list(&names, outcome, &faults);
    let table = request_table::render_request_table(plan, &names, &sent_requests, &subjects);
    format!(
        "<!DOCTYPE html>\n<html lang=\"en\">\n<head>\n<meta charset=\"utf-8\"/>\n\
         <meta name=\"viewport\" content=\"width=device-width, initial-scale=1\"/>\n\
         <meta name=\"color-scheme\" content=\"light dark\"/>\n\
         <title>{title}</title>\n<style>\n{PAGE_CSS}</style>\n</head>\n<body>\n<main>\n\
         {head}{timeline}{last}{faults}{table}</main>\n<script>\n{PAGE_JAVASCRIPT}</script>\n</body>\n</html>\n"
    )
}
