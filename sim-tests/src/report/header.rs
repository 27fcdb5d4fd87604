//! Renders the report's header: whether the run passed, the details that identify the run, and the request
//! counts.

use std::collections::BTreeMap;

use super::display_text;
use super::escape::{HtmlEscaped, truncate_with_ellipsis};
use super::requests::{RequestResultKind, SentRequest};
use super::time::format_time_us;
use crate::internal::plan::Plan;
use crate::internal::prose::{ClusterNames, substitute_node_names};
use crate::internal::record::RunOutcome;

/// The number of characters after which the description of an invariant violation is truncated.
const VIOLATION_DETAIL_CHARS_MAX: usize = 4_000;

/// Returns the escaped text of the page's `<title>` element.
pub(super) fn page_title(name: &str, plan: &Plan, outcome: &RunOutcome) -> String {
    let verdict = match &outcome.violation {
        None => "PASSED".to_owned(),
        Some(violation) => format!("FAILED, {} violated", violation.invariant),
    };
    format!("{}, {} level: {verdict}", HtmlEscaped(name), plan.level.name())
}

/// Renders the report's header as HTML. `caption` is the small line above the heading, and `replay` is the
/// command that reproduces the run.
pub(super) fn render_header(
    name: &str,
    caption: &str,
    plan: &Plan,
    names: &ClusterNames,
    outcome: &RunOutcome,
    requests: &[SentRequest<'_>],
    replay: &str,
) -> String {
    format!(
        "<header>\n<p class=\"over\">sojourn-sim · {caption}</p>\n<h1>{}</h1>\n{}{}{}</header>\n",
        HtmlEscaped(name),
        render_pass_or_fail_banner(outcome, names),
        render_run_details(plan, outcome, replay),
        render_request_counts(outcome, requests)
    )
}

fn render_pass_or_fail_banner(outcome: &RunOutcome, names: &ClusterNames) -> String {
    let Some(violation) = &outcome.violation else {
        return "<div class=\"verdict held\"><b>✓ PASSED</b><p>No invariant was violated in this run.</p></div>\n".into();
    };
    let detail =
        truncate_with_ellipsis(&substitute_node_names(&violation.detail, names), VIOLATION_DETAIL_CHARS_MAX);
    format!(
        "<div class=\"verdict broken\"><b>✗ FAILED: {} violated after {}</b><p class=\"law\">{}.</p><p>{}</p></div>\n",
        HtmlEscaped(violation.invariant),
        format_time_us(violation.at_us),
        display_text::invariant_description(violation.invariant),
        HtmlEscaped(&detail)
    )
}

fn render_run_details(plan: &Plan, outcome: &RunOutcome, replay: &str) -> String {
    let regions: Vec<String> = plan
        .shape
        .regions
        .iter()
        .map(|region| format!("{} ({})", region.name, region.initial_node_count))
        .collect();
    let cluster = format!(
        "{} nodes in {}; {} replicas per region, {} partitions",
        plan.shape.initial_node_count(),
        regions.join(", "),
        plan.shape.replicas_per_region,
        plan.shape.partition_count
    );
    let observed = outcome.had_effect_by_fault_class.values().filter(|observed| **observed).count();
    let classes = format!(
        "fault kinds: {} injected, {observed} with an effect",
        outcome.had_effect_by_fault_class.len()
    );
    let rows = [
        ("level", plan.level.name().to_owned()),
        ("scenario", plan.scenario.clone().unwrap_or_else(|| "none (random plan)".into())),
        ("cluster", cluster),
        (
            "simulated",
            format!("{}, {} events", format_time_us(outcome.simulated_duration_us), outcome.event_count),
        ),
        ("faults", format!("{} planned; {classes}", plan.faults.len())),
        ("trace hash", format!("{:032x}", outcome.trace_hash)),
        ("replay", replay.to_owned()),
    ];
    let mut html = String::from("<dl>\n");
    for (name, value) in rows {
        let tag = if matches!(name, "trace hash" | "replay") { "code" } else { "span" };
        html.push_str(&format!("<dt>{name}</dt><dd><{tag}>{}</{tag}></dd>\n", HtmlEscaped(&value)));
    }
    html.push_str("</dl>\n");
    html
}

/// Renders the number of requests with each kind of result. If the run did not record its individual events,
/// uses the totals in `outcome` instead of `requests`.
fn render_request_counts(outcome: &RunOutcome, requests: &[SentRequest<'_>]) -> String {
    let mut counts: BTreeMap<RequestResultKind, u64> = BTreeMap::new();
    for request in requests {
        *counts.entry(request.result_kind()).or_default() += 1;
    }
    if outcome.timeline.is_empty() {
        counts.insert(RequestResultKind::Succeeded, outcome.request_counts.succeeded_count);
        counts.insert(RequestResultKind::Rejected, outcome.request_counts.rejected_count);
        counts.insert(RequestResultKind::OutcomeUnknown, outcome.request_counts.unknown_outcome_count);
    }
    let total: u64 = counts.values().sum();
    let mut html = format!("<ul class=\"tally\">\n<li><b>{total}</b> requests</li>\n");
    for kind in RequestResultKind::ALL {
        let count = counts.get(&kind).copied().unwrap_or(0);
        let name = kind.css_name();
        if count > 0 || kind == RequestResultKind::Succeeded {
            html.push_str(&format!("<li class=\"t-{name}\"><b>{count}</b> {}</li>\n", kind.label()));
        }
    }
    html.push_str("</ul>\n");
    html
}
