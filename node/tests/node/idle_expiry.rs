//! Tests that idle sessions free their space long before their absolute deadline, and that tombstones are
//! deleted soon after that deadline.

use sojourn_proto::feed::v1 as feed;
use sojourn_proto::feed::v1::explain_service_client::ExplainServiceClient;
use sojourn_proto::session::v1 as pb;
use tonic::Code;

use crate::support::nodes::{
    TestCluster, TestNode, assert_converged_and_stop, assert_rejected, set_attribute_request, start_nodes,
    text_value, wait_until,
};

/// Engine settings that sweep constantly and delete records as early as the clock skew limit allows.
const FAST_SWEEP_CONFIG: &str = "[engine]\nsweep_interval_ms = 200\nremoval_margin_ms = 100\n";
const ONE_NODE_PER_REGION: &[(&str, &str)] = &[("eu", "eu-1"), ("us", "us-1"), ("ap", "ap-1")];
const ATTRIBUTE_BYTES: usize = 10_000;
const SESSION_COUNT: usize = 20;

async fn create_large_session(node: &TestNode, idle_timeout_ms: u64) -> String {
    let set_attributes = [("a".to_owned(), text_value(&"x".repeat(ATTRIBUTE_BYTES)))].into();
    let changes = Some(pb::Changes { set_attributes, ..Default::default() });
    let request =
        pb::CreateRequest { namespace: "shop".into(), idle_timeout_ms, changes, ..Default::default() };
    node.session_client().create(request).await.unwrap().into_inner().session_id
}

async fn known_write_kinds(node: &TestNode, id: &str) -> Vec<feed::WriteKind> {
    let request = feed::ExplainRequest { namespace: "shop".into(), session_id: id.into() };
    let explained = ExplainServiceClient::new(node.channel.clone()).explain(request).await.unwrap();
    explained.into_inner().writes.iter().map(feed::KnownWrite::kind).collect()
}

async fn resident_bytes(node: &TestNode) -> u64 {
    node.status().await.unwrap().resident_bytes
}

#[tokio::test(flavor = "multi_thread")]
async fn idle_sessions_free_their_memory_and_lapse() {
    let cluster = TestCluster::new(ONE_NODE_PER_REGION);
    let nodes = start_nodes(&cluster, 3, FAST_SWEEP_CONFIG).await;
    let mut idle = Vec::new();
    for number in 0..SESSION_COUNT {
        idle.push(create_large_session(&nodes[number % 3], 3_600_000).await);
    }
    let long_lived_id = create_large_session(&nodes[0], 3_600_000).await;
    for node in &nodes {
        wait_until("all sessions are resident in memory", || async {
            resident_bytes(node).await as usize > SESSION_COUNT * ATTRIBUTE_BYTES
        })
        .await;
    }
    // Shorten the timeouts only now, so that no session is freed before all have been counted.
    for (number, id) in idle.iter().enumerate() {
        set_idle_timeout(&nodes[number % 3], id, 1_000).await;
    }
    for node in &nodes {
        wait_until("memory is reclaimed", || async {
            (resident_bytes(node).await as usize) < SESSION_COUNT * ATTRIBUTE_BYTES / 5
        })
        .await;
        for id in &idle {
            wait_until("expired", || async { node.get_session(id).await.is_err() }).await;
            assert_rejected(node.get_session(id).await, Code::NotFound, "SESSION_NOT_FOUND");
            let late = node.update_session(set_attribute_request(id, "b", text_value("c"))).await;
            assert_rejected(late, Code::NotFound, "SESSION_NOT_FOUND");
        }
        assert_eq!(
            node.get_session(&long_lived_id).await.unwrap().attributes["a"],
            text_value(&"x".repeat(ATTRIBUTE_BYTES))
        );
        let has_lapsed =
            || async { known_write_kinds(node, &idle[0]).await.contains(&feed::WriteKind::Lapse) };
        wait_until("the last session has expired", has_lapsed).await;
    }
    assert_converged_and_stop(nodes).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn idle_session_does_not_lapse_while_a_region_is_unreachable() {
    let cluster = TestCluster::new(ONE_NODE_PER_REGION);
    let mut nodes = start_nodes(&cluster, 3, FAST_SWEEP_CONFIG).await;
    let id = create_large_session(&nodes[0], 1_000).await;
    wait_until("the session is replicated", || async { nodes[2].get_session(&id).await.is_ok() }).await;
    nodes.pop().unwrap().stop().await;
    for node in &nodes {
        wait_until("expired", || async { node.get_session(&id).await.is_err() }).await;
    }
    // Wait for a second session to expire, so that several sweeps have visited the first one.
    let other = create_large_session(&nodes[1], 1_000).await;
    wait_until("expired", || async { nodes[0].get_session(&other).await.is_err() }).await;
    assert!(!known_write_kinds(&nodes[0], &id).await.contains(&feed::WriteKind::Lapse));
    nodes.push(cluster.start(2, FAST_SWEEP_CONFIG).await);
    wait_until("the idle expiry is recorded", || async {
        known_write_kinds(&nodes[0], &id).await.contains(&feed::WriteKind::Lapse)
    })
    .await;
    for node in nodes {
        node.stop().await;
    }
}

async fn record_count(node: &TestNode) -> u64 {
    node.status().await.unwrap().digests.iter().map(|digest| digest.records).sum()
}

/// Guards against a known problem of other stores, whose tombstones accumulate until the process crashes.
#[tokio::test(flavor = "multi_thread")]
async fn tombstones_are_deleted_in_every_region_once_no_longer_needed() {
    let cluster = TestCluster::new(ONE_NODE_PER_REGION);
    let nodes = start_nodes(&cluster, 3, FAST_SWEEP_CONFIG).await;
    let initial_bytes = futures::future::join_all(nodes.iter().map(resident_bytes)).await;
    for _ in 0..3 {
        let mut revoked = Vec::new();
        for number in 0..SESSION_COUNT {
            let creator = &nodes[number % 3];
            let revoker = &nodes[(number + 1) % 3];
            let request = pb::CreateRequest {
                namespace: "shop".into(),
                absolute_timeout_ms: 4_000,
                ..Default::default()
            };
            let created = creator.session_client().create(request).await.unwrap().into_inner();
            let session_id = created.session_id;
            let options = pb::WriteOptions { causal_token: created.causal_token, ..Default::default() };
            let revoke = pb::RevokeRequest {
                namespace: "shop".into(),
                session_id: session_id.clone(),
                reason: "logout".into(),
                options: Some(options),
                ..Default::default()
            };
            revoker.session_client().revoke(revoke).await.unwrap();
            revoked.push(session_id);
        }
        assert!(record_count(&nodes[1]).await > 0, "a tombstone must be retained");
        for (node, initial_bytes) in nodes.iter().zip(&initial_bytes) {
            wait_until("no tombstone is left", || async { record_count(node).await == 0 }).await;
            wait_until("the tombstones' memory is reclaimed", || async {
                resident_bytes(node).await <= *initial_bytes
            })
            .await;
            for id in &revoked {
                assert_rejected(node.get_session(id).await, Code::NotFound, "SESSION_NOT_FOUND");
            }
        }
    }
    assert_converged_and_stop(nodes).await;
}

async fn set_idle_timeout(node: &TestNode, id: &str, idle_timeout_ms: u64) {
    wait_until("the session is replicated", || async { node.get_session(id).await.is_ok() }).await;
    let touch = pb::TouchRequest {
        namespace: "shop".into(),
        session_id: id.into(),
        idle_timeout_ms: Some(idle_timeout_ms),
        ..Default::default()
    };
    let touched = node.session_client().touch(touch).await.unwrap().into_inner();
    assert_eq!(touched.expires_after_ms, idle_timeout_ms);
}

#[tokio::test(flavor = "multi_thread")]
async fn lapse_follows_the_most_recently_set_idle_timeout() {
    let cluster = TestCluster::new(ONE_NODE_PER_REGION);
    let nodes = start_nodes(&cluster, 3, FAST_SWEEP_CONFIG).await;
    let longer = create_large_session(&nodes[0], 10_000).await;
    let shorter = create_large_session(&nodes[1], 3_600_000).await;
    set_idle_timeout(&nodes[1], &longer, 3_600_000).await;
    set_idle_timeout(&nodes[2], &shorter, 1_000).await;
    let unchanged = create_large_session(&nodes[0], 10_000).await;
    for node in &nodes {
        for id in [&shorter, &unchanged] {
            wait_until("the idle expiry is recorded", || async {
                known_write_kinds(node, id).await.contains(&feed::WriteKind::Lapse)
            })
            .await;
        }
        assert_eq!(
            node.get_session(&longer).await.unwrap().attributes["a"],
            text_value(&"x".repeat(ATTRIBUTE_BYTES))
        );
    }
    assert_converged_and_stop(nodes).await;
}
