//! Tests that the HTML report is complete, properly escaped, small and deterministic.

mod fixture;
mod markup;

use fixture::{example_plan, failing_outcome, huge_run, passing_outcome};

use super::drill_summary::shift_times_to_workload_start;
use super::{DrillSummary, render_drill_page};

use crate::internal::plan::{NodeId, Plan};
use crate::internal::prose::ClusterNames;
use crate::internal::record::{RecordedSimulationPhase, RunEvent, RunOutcome};

const REPLAY_COMMAND: &str = "sojourn-sim replay 4711 --scenario <any>";

fn render_report(plan: &Plan, outcome: &RunOutcome) -> String {
    super::render_run_page(plan, outcome, REPLAY_COMMAND)
}

#[test]
fn shows_verdict_nodes_and_faults() {
    let plan = example_plan();
    let outcome = passing_outcome();
    let page = render_report(&plan, &outcome);
    assert!(page.contains("No invariant was violated"));
    assert!(page.contains("<code>sojourn-sim replay 4711 --scenario &lt;any&gt;</code>"));
    assert!(page.contains(&format!("{:032x}", outcome.trace_hash)));
    for name in ClusterNames::new(&plan.shape).initial_node_names() {
        assert!(page.contains(&format!(">{name}<title>")), "{name} has no lane");
    }
    assert!(page.contains(&format!(">{}<title>", NodeId(9))), "the node that a fault added has no lane");
    for (index, planned) in plan.faults.iter().enumerate() {
        let name = format!("<b>#{index} {}</b>", planned.fault.class().name());
        assert!(page.contains(&name), "{name} is missing from the report");
    }
    assert!(page.contains("not injected"));
    assert!(page.contains(", had no effect"));
}

#[test]
fn shows_violation_and_selects_involved_session() {
    let page = render_report(&example_plan(), &failing_outcome());
    assert!(page.contains("I6 violated after 31.25 s"));
    assert!(page.contains("No resurrection"));
    assert!(page.contains("class=\"break\""));
    assert!(page.contains("<option value=\"3\" selected=\"selected\">"));
    assert!(page.contains("▸ tokyo-2<title>"));
    assert!(page.contains("Last events before I6 was violated"));
    assert!(!page.contains("No invariant was violated"));
}

#[test]
fn refers_to_initial_nodes_by_name() {
    let mut outcome = failing_outcome();
    let detail = "node 1 hides what node 9 and node 8 show".to_owned();
    outcome.timeline.push((31_250_000, RunEvent::ViolationDetected { invariant: "I17", detail }));
    let page = render_report(&example_plan(), &outcome);
    for (node, _) in example_plan().shape.nodes_with_regions() {
        for after in ["<", " ", ",", ":", "."] {
            assert!(!page.contains(&format!("{node}{after}")), "{node} must be referred to by name");
        }
    }
    for expected in [
        "<p>tokyo-2 shows session 3 as live",
        "acknowledged by frankfurt-1 at 14.823 s",
        "frankfurt-1, virginia-1, tokyo-1 from the other nodes (messages are delayed until it heals), from",
        "frankfurt-1 → virginia-1 stalled",
        "frankfurt-2 loses power in the middle of a disk write: from",
        "virginia-3 lost its disk, at 21 s",
        "tokyo-3 rejected an invalid log entry, 5 times, at 26.2 s",
        "the clock of virginia-2 was off by",
        ": frankfurt-1 returned: live,",
        "frankfurt-2 hides what node 9 and tokyo-3 show",
    ] {
        assert!(page.contains(expected), "{expected}");
    }
}

#[test]
fn drill_report_shows_name_verdict_and_rebased_times() {
    let plan = example_plan();
    let outcome = passing_outcome();
    let verdict = vec!["PASSED. <all>".to_owned(), "  eu  with no fault: 7 requests".to_owned()];
    let summary = DrillSummary { name: "A region & its outage", result_summary_lines: &verdict };
    let page = render_drill_page(&plan, &outcome, REPLAY_COMMAND, &summary);
    assert!(page.contains("<title>A region &amp; its outage, "));
    assert!(page.contains("<h1>A region &amp; its outage</h1>"));
    assert!(page.contains("<pre>PASSED. &lt;all&gt;\n  eu  with no fault: 7 requests</pre>"));
    markup::check_well_formed(&page).unwrap();
    let (began_us, _) = outcome
        .timeline
        .iter()
        .find(|(_, it)| *it == RunEvent::PhaseStarted(RecordedSimulationPhase::Chaos))
        .unwrap();
    let first = |outcome: &RunOutcome| {
        let faults = outcome.timeline.iter().filter(|(_, it)| matches!(it, RunEvent::FaultStarted { .. }));
        faults.map(|(at_us, _)| *at_us).min().unwrap()
    };
    assert_eq!(first(&shift_times_to_workload_start(&outcome)), first(&outcome) - began_us);
}

#[test]
fn the_markup_is_balanced_and_ids_are_unique() {
    for outcome in [passing_outcome(), failing_outcome()] {
        markup::check_well_formed(&render_report(&example_plan(), &outcome)).unwrap();
    }
}

#[test]
fn escapes_text_from_plan_and_violation() {
    let mut plan = example_plan();
    let mut outcome = failing_outcome();
    let hostile = "</svg><script>alert(\"1\")</script>&'";
    plan.scenario = Some(hostile.into());
    plan.shape.regions[0].name = hostile.into();
    outcome.violation.as_mut().unwrap().detail = hostile.into();
    let page = render_report(&plan, &outcome);
    assert!(!page.contains("<script>alert"));
    assert!(page.contains("&lt;script&gt;alert(&quot;1&quot;)&lt;/script&gt;&amp;&#39;"));
    markup::check_well_formed(&page).unwrap();
}

#[test]
fn references_no_external_resources() {
    let page = render_report(&example_plan(), &passing_outcome());
    for outside in ["http:", "https:", "src=", "@import", "url(\"", "//cdn"] {
        assert!(!page.contains(outside), "{outside}");
    }
}

#[test]
fn rendering_is_deterministic() {
    assert!(
        render_report(&example_plan(), &passing_outcome())
            == render_report(&example_plan(), &passing_outcome())
    );
    assert!(
        render_report(&example_plan(), &passing_outcome())
            != render_report(&example_plan(), &failing_outcome())
    );
}

#[test]
fn report_of_long_run_stays_below_2_mb() {
    let (plan, outcome) = huge_run();
    let page = render_report(&plan, &outcome);
    assert!(page.len() < 2_000_000, "{} bytes", page.len());
    assert!(page.contains("1500 of 30000 shown"));
    markup::check_well_formed(&page).unwrap();
}

#[test]
fn a_run_without_a_timeline_still_has_a_verdict() {
    let mut outcome = failing_outcome();
    outcome.timeline.clear();
    let page = render_report(&example_plan(), &outcome);
    assert!(page.contains("I6 violated after"));
    markup::check_well_formed(&page).unwrap();
}

/// Writes sample reports for manual inspection: `REPORT_FOLDER=... cargo test write_sample_reports --
/// --ignored`.
#[test]
#[ignore = "writes files to look at"]
fn write_sample_reports() {
    let directory = std::path::PathBuf::from(std::env::var("REPORT_FOLDER").unwrap());
    let (huge_plan, huge) = huge_run();
    std::fs::write(directory.join("held.html"), render_report(&example_plan(), &passing_outcome())).unwrap();
    std::fs::write(directory.join("broken.html"), render_report(&example_plan(), &failing_outcome()))
        .unwrap();
    std::fs::write(directory.join("huge.html"), render_report(&huge_plan, &huge)).unwrap();
}
