//! Renders the report's header: the verdict, the details that identify the run, and the request counts.

use std::collections::BTreeMap;

use super::calls::{Call, Ending};
use super::escape::{Escaped, shortened};
use super::time::spoken;
use super::words;
use crate::plan::Plan;
use crate::prose::{Names, with_names};
use crate::record::Outcome;

/// The length at which a violation's description is truncated.
const DETAIL_LETTERS_MAX: usize = 4_000;

/// Returns the escaped text of the page's `<title>` element.
pub(super) fn title(name: &str, plan: &Plan, outcome: &Outcome) -> String {
    let verdict = match &outcome.violation {
        None => "PASSED".to_owned(),
        Some(violation) => format!("FAILED, {} violated", violation.invariant),
    };
    format!("{}, {} level: {verdict}", Escaped(name), plan.level.name())
}

/// Renders the header. `kicker` is the small line above the heading, and `replay` is the command that
/// reproduces the run.
pub(super) fn section(
    name: &str,
    over: &str,
    plan: &Plan,
    names: &Names,
    outcome: &Outcome,
    calls: &[Call<'_>],
    replay: &str,
) -> String {
    format!(
        "<header>\n<p class=\"over\">sojourn-sim · {over}</p>\n<h1>{}</h1>\n{}{}{}</header>\n",
        Escaped(name),
        verdict(outcome, names),
        facts(plan, outcome, replay),
        tally(outcome, calls)
    )
}

fn verdict(outcome: &Outcome, names: &Names) -> String {
    let Some(violation) = &outcome.violation else {
        return "<div class=\"verdict held\"><b>✓ PASSED</b><p>No invariant was violated in this run.</p></div>\n".into();
    };
    let detail = shortened(&with_names(&violation.detail, names), DETAIL_LETTERS_MAX);
    format!(
        "<div class=\"verdict broken\"><b>✗ FAILED: {} violated after {}</b><p class=\"law\">{}.</p><p>{}</p></div>\n",
        Escaped(violation.invariant),
        spoken(violation.at_us),
        words::invariant(violation.invariant),
        Escaped(&detail)
    )
}

fn facts(plan: &Plan, outcome: &Outcome, replay: &str) -> String {
    let regions: Vec<String> =
        plan.shape.regions.iter().map(|region| format!("{} ({})", region.name, region.nodes)).collect();
    let cluster = format!(
        "{} nodes in {}; {} replicas per region, {} partitions",
        plan.shape.nodes(),
        regions.join(", "),
        plan.shape.replicas_per_region,
        plan.shape.partition_count
    );
    let observed = outcome.faults.values().filter(|observed| **observed).count();
    let classes = format!("fault kinds: {} injected, {observed} with an effect", outcome.faults.len());
    let rows = [
        ("level", plan.level.name().to_owned()),
        ("scenario", plan.scenario.clone().unwrap_or_else(|| "none (random plan)".into())),
        ("cluster", cluster),
        ("simulated", format!("{}, {} events", spoken(outcome.simulated_us), outcome.happenings)),
        ("faults", format!("{} planned; {classes}", plan.faults.len())),
        ("trace hash", format!("{:032x}", outcome.trace_hash)),
        ("replay", replay.to_owned()),
    ];
    let mut html = String::from("<dl>\n");
    for (name, value) in rows {
        let tag = if matches!(name, "trace hash" | "replay") { "code" } else { "span" };
        html.push_str(&format!("<dt>{name}</dt><dd><{tag}>{}</{tag}></dd>\n", Escaped(&value)));
    }
    html.push_str("</dl>\n");
    html
}

/// Renders the number of requests with each kind of result. Uses the outcome's counters if the run did not
/// keep its timeline.
fn tally(outcome: &Outcome, calls: &[Call<'_>]) -> String {
    let mut counts: BTreeMap<Ending, u64> = BTreeMap::new();
    for call in calls {
        *counts.entry(call.ending()).or_default() += 1;
    }
    if outcome.timeline.is_empty() {
        counts.insert(Ending::Succeeded, outcome.counts.succeeded);
        counts.insert(Ending::Refused, outcome.counts.refused);
        counts.insert(Ending::Unknown, outcome.counts.unknown);
    }
    let all: u64 = counts.values().sum();
    let mut html = format!("<ul class=\"tally\">\n<li><b>{all}</b> requests</li>\n");
    for ending in Ending::ALL {
        let (count, name) = (counts.get(&ending).copied().unwrap_or(0), ending.name());
        if count > 0 || ending == Ending::Succeeded {
            html.push_str(&format!("<li class=\"t-{name}\"><b>{count}</b> {}</li>\n", ending.label()));
        }
    }
    html.push_str("</ul>\n");
    html
}
