//! Renders a run as a single HTML page. The page has a timeline of the nodes, links, faults, requests and
//! digests, and also lists the faults and requests as text.

mod axis;
mod calls;
mod canvas;
mod digest_strip;
mod digests;
mod escape;
mod faults;
mod head;
mod heading;
mod last;
mod links;
mod named;
mod node_marks;
mod nodes;
mod operations;
mod places;
mod table;
mod target;
#[cfg(test)]
mod tests;
mod time;
mod timeline;
mod words;

pub use heading::DrillStory;

use crate::drill::is_probe_client;
use crate::plan::Plan;
use crate::prose::Names;
use crate::record::Outcome;

const STYLE: &str = include_str!("style.css");
const SCRIPT: &str = include_str!("script.js");

/// Renders a run as a self-contained HTML page, with inline styles, SVG and script. `replay` is the command
/// that reproduces the run.
///
/// The same outcome always produces the same bytes. If the run did not keep its timeline, the page shows only
/// the verdict and the plan. Long runs are downsampled to keep the page below 2 MB.
#[must_use]
pub fn page(plan: &Plan, outcome: &Outcome, replay: &str) -> String {
    whole(plan, outcome, replay, None)
}

/// Renders one run of a drill, together with the verdict of all its runs. Times count from the start of the
/// workload, as they do in the drill file.
#[must_use]
pub fn drill_page(plan: &Plan, outcome: &Outcome, replay: &str, drill: &DrillStory<'_>) -> String {
    whole(plan, &heading::since_users_began(outcome), replay, Some(drill))
}

fn whole(plan: &Plan, outcome: &Outcome, replay: &str, drill: Option<&DrillStory<'_>>) -> String {
    let names = Names::new(&plan.shape);
    let places = places::Places::new(plan, outcome);
    let named = named::Named::new(outcome);
    let faults = faults::collect(plan, outcome);
    let mut calls = calls::collect(plan, outcome);
    // Logout probes far outnumber the users' requests. They are drawn only if they may explain a violation.
    if drill.is_some() && outcome.violation.is_none() {
        calls.retain(|call| call.planned.is_none_or(|planned| !is_probe_client(&plan.shape, planned.client)));
    }
    let parts = timeline::Parts {
        plan,
        outcome,
        names: &names,
        places: &places,
        named: &named,
        faults: &faults,
        calls: &calls,
    };
    let (name, over) = heading::names(plan, drill);
    let title = head::title(&name, plan, outcome);
    let mut head = head::section(&name, &over, plan, &names, outcome, &calls, replay);
    head.push_str(&drill.map(DrillStory::section).unwrap_or_default());
    let timeline = timeline::section(&parts);
    let last = last::section(plan, &names, outcome, &named);
    let faults = faults::section(&names, outcome, &faults);
    let table = table::section(plan, &names, &calls, &named);
    format!(
        "<!DOCTYPE html>\n<html lang=\"en\">\n<head>\n<meta charset=\"utf-8\"/>\n\
         <meta name=\"viewport\" content=\"width=device-width, initial-scale=1\"/>\n\
         <meta name=\"color-scheme\" content=\"light dark\"/>\n\
         <title>{title}</title>\n<style>\n{STYLE}</style>\n</head>\n<body>\n<main>\n\
         {head}{timeline}{last}{faults}{table}</main>\n<script>\n{SCRIPT}</script>\n</body>\n</html>\n"
    )
}
