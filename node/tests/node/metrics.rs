//! Tests the Prometheus metrics that a node exports.

use std::collections::BTreeSet;
use std::process::Stdio;

use crate::support::daemon::{ChildGuard, DaemonFixture, http_get};
use crate::support::nodes::{free_address, wait_until};

/// Returns the metric names listed in docs/reference/metrics.md.
fn documented_metric_names() -> BTreeSet<String> {
    let page = sojourn_docs::Page::read("docs/reference/metrics.md").unwrap();
    let headings = ["Requests", "Redis", "Sessions", "Memory and disk", "Replication", "Node"];
    let rows = headings.iter().flat_map(|heading| page.table_rows(heading));
    rows.map(|row| row[0].trim_matches('`').to_owned()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn exported_metrics_match_the_documented_metrics() {
    let address = free_address();
    let daemon = DaemonFixture::new(&format!("[api]\nhealth_listen = '{address}'\n"));
    let _running = ChildGuard(daemon.command().stderr(Stdio::null()).spawn().unwrap());
    let node = daemon.cluster.connect_to_process(0).await;
    let id = node.create_session().await.session_id;
    node.get_session(&id).await.unwrap();
    node.get_session(&format!("{id}x")).await.unwrap_err();
    wait_until("told", || async {
        http_get(&address, "/metrics").is_some_and(|response| response.starts_with("HTTP/1.1 200"))
    })
    .await;
    let response = http_get(&address, "/metrics").unwrap();
    assert!(
        response.contains("application/openmetrics-text") && response.trim_end().ends_with("# EOF"),
        "{response}"
    );
    let type_lines = response.lines().filter_map(|line| line.strip_prefix("# TYPE "));
    let names = type_lines.map(|line| match line.split_once(' ').unwrap() {
        (name, "counter") => format!("{name}_total"),
        (name, _) => name.to_owned(),
    });
    assert_eq!(names.collect::<BTreeSet<_>>(), documented_metric_names());
    for line in [
        "sojourn_call_duration_seconds_count{method=\"create\",outcome=\"success\"} 1",
        "sojourn_call_duration_seconds_count{method=\"get\",outcome=\"success\"} 1",
        "sojourn_call_duration_seconds_count{method=\"get\",outcome=\"error\"} 1",
        "sojourn_ready 1",
        "sojourn_live_sessions 1",
    ] {
        assert!(response.contains(line), "no {line} in {response}");
    }
    assert!(!response.contains(&id), "metrics must not contain a session ID");
}
