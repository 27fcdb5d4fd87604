//! Tests that each front end's requests and rejections are counted.

use sojourn_proto::session::v1::CreateRequest;

use super::fixture::{FOREIGN_NAMESPACE, OWN_NAMESPACE, PASSWORD, SecuredNode, default_grants};
use super::probe::{Credentials, Probe, ProbeOutcome, post_revoke};
use super::table::{AccessPath, Guard};
use crate::support::daemon::http_get;
use crate::support::nodes::wait_until;

async fn start_with_open_metrics() -> SecuredNode {
    SecuredNode::start_customized(&default_grants(), "metrics_need_login = false", "true").await
}

/// Returns the sum of the samples of `metric` that have all of `labels`.
fn sum_samples(fixture: &SecuredNode, metric: &str, labels: &[(&str, &str)]) -> f64 {
    let page = http_get(&fixture.http_address, "/metrics").unwrap();
    assert!(page.starts_with("HTTP/1.1 200"), "{page}");
    page.lines()
        .filter(|line| line.starts_with(metric))
        .filter(|line| labels.iter().all(|(name, value)| line.contains(&format!("{name}=\"{value}\""))))
        .map(|line| line.rsplit_once(' ').unwrap().1.parse::<f64>().unwrap())
        .sum()
}

/// Revokes a real session through `/revoke`. The probe's own token names none.
async fn revoke_new_session(fixture: &SecuredNode) {
    let create = CreateRequest { namespace: OWN_NAMESPACE.into(), ..Default::default() };
    let id = fixture.node.session_client().create(create).await.unwrap().into_inner().session_id;
    let response = post_revoke(fixture, PASSWORD, "", &format!("token={id}&namespace={OWN_NAMESPACE}"));
    assert!(response.starts_with("HTTP/1.1 200"), "{response}");
}

#[tokio::test(flavor = "multi_thread")]
async fn every_path_counts_its_requests() {
    let fixture = start_with_open_metrics().await;
    for path in Guard::RequestMetrics.applicable_paths() {
        // Two paths first create a session over gRPC, which must not pass for their own request.
        let labels: &[_] = match path {
            AccessPath::Gateway => &[("outcome", "success"), ("method", "touch")],
            AccessPath::Http => &[("outcome", "success"), ("method", "revoke")],
            _ => &[("outcome", "success")],
        };
        let served = || sum_samples(&fixture, "sojourn_call_duration_seconds_count", labels);
        let before = served();
        if path == AccessPath::Http {
            revoke_new_session(&fixture).await;
        } else {
            let mut probe = Probe::open(&fixture, path, Credentials::Valid).await;
            assert_eq!(probe.send_request(OWN_NAMESPACE).await, ProbeOutcome::Served, "{path:?}");
        }
        wait_until(&format!("{path:?} is counted"), async || served() > before).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn every_path_counts_each_rejection_once() {
    let fixture = start_with_open_metrics().await;
    let denied = || sum_samples(&fixture, "sojourn_call_errors_total", &[("reason", "NOT_GRANTED")]);
    for path in Guard::RejectionMetrics.applicable_paths() {
        let mut probe = Probe::open(&fixture, path, Credentials::Valid).await;
        let before = denied();
        assert_eq!(probe.send_request(FOREIGN_NAMESPACE).await, ProbeOutcome::Denied, "{path:?}");
        assert_eq!(denied(), before + 1.0, "{path:?}");
    }
}
