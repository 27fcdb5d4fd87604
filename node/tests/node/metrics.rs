//! Tests the Prometheus metrics that a node exports.

use std::collections::BTreeSet;
use std::process::Stdio;

use crate::support::daemon::{Daemon, Running, ask};
use crate::support::nodes::{free_address, until};

/// Returns the metric names listed in docs/reference/metrics.md.
fn documented() -> BTreeSet<String> {
    let page = sojourn_docs::Page::read("docs/reference/metrics.md").unwrap();
    let headings = ["Requests", "Redis", "Sessions", "Memory and disk", "Replication", "Node"];
    let rows = headings.iter().flat_map(|heading| page.table(heading));
    rows.map(|row| row[0].trim_matches('`').to_owned()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn every_metric_is_on_its_page_and_the_page_has_no_others() {
    let address = free_address();
    let daemon = Daemon::new(&format!("[api]\nhealth_listen = '{address}'\n"));
    let _running = Running(daemon.command().stderr(Stdio::null()).spawn().unwrap());
    let node = daemon.world.attach(0).await;
    let id = node.create().await.session_id;
    node.get(&id).await.unwrap();
    node.get(&format!("{id}x")).await.unwrap_err();
    until("told", || async {
        ask(&address, "/metrics").is_some_and(|told| told.starts_with("HTTP/1.1 200"))
    })
    .await;
    let told = ask(&address, "/metrics").unwrap();
    assert!(told.contains("application/openmetrics-text") && told.trim_end().ends_with("# EOF"), "{told}");
    let told_types = told.lines().filter_map(|line| line.strip_prefix("# TYPE "));
    let names = told_types.map(|line| match line.split_once(' ').unwrap() {
        (name, "counter") => format!("{name}_total"),
        (name, _) => name.to_owned(),
    });
    assert_eq!(names.collect::<BTreeSet<_>>(), documented());
    for line in [
        "sojourn_call_duration_seconds_count{method=\"create\",outcome=\"success\"} 1",
        "sojourn_call_duration_seconds_count{method=\"get\",outcome=\"success\"} 1",
        "sojourn_call_duration_seconds_count{method=\"get\",outcome=\"error\"} 1",
        "sojourn_ready 1",
        "sojourn_live_sessions 1",
    ] {
        assert!(told.contains(line), "no {line} in {told}");
    }
    assert!(!told.contains(&id), "metrics must not contain a session ID");
}
