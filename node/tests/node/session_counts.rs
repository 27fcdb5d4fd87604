//! Tests the live session counts, in total and per namespace, with more records than one scan covers.

use std::collections::BTreeMap;

use sojourn_proto::export::v1 as export;
use sojourn_proto::export::v1::export_service_client::ExportServiceClient;
use sojourn_proto::session::v1 as pb;
use tokio::task::JoinSet;

use crate::support::nodes::{TestCluster, TestNode};

/// The number of sessions to create, which is slightly more than one scan covers.
const SESSION_COUNT: u64 = 4_416;

/// The number of tasks that create sessions concurrently.
const CONCURRENCY: u64 = 16;

/// Creates three quarters of the sessions in `shop` and the rest in `bank`. Each task revokes all but the
/// first of its `bank` sessions.
async fn create_sessions(node: &TestNode) {
    let mut tasks = JoinSet::new();
    for _ in 0..CONCURRENCY {
        let mut sessions = node.session_client();
        tasks.spawn(async move {
            for number in 0..SESSION_COUNT / CONCURRENCY {
                let namespace = if number % 4 == 0 { "bank" } else { "shop" }.to_owned();
                let create = pb::CreateRequest { namespace: namespace.clone(), ..Default::default() };
                let session_id = sessions.create(create).await.unwrap().into_inner().session_id;
                if namespace == "bank" && number > 0 {
                    let reason = "logout".into();
                    let revoke = pb::RevokeRequest { namespace, session_id, reason, ..Default::default() };
                    sessions.revoke(revoke).await.unwrap();
                }
            }
        });
    }
    tasks.join_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn counts_live_sessions_in_total_and_per_namespace() {
    let cluster = TestCluster::new(&[("eu", "eu-1")]);
    let node = cluster.start(0, "[membership]\npartition_count = 1\n").await;
    create_sessions(&node).await;

    let mut exports = ExportServiceClient::new(node.channel.clone());
    let mut request = export::ListNamespacesRequest::default();
    let mut live = BTreeMap::<String, u64>::new();
    let mut page_count = 0;
    loop {
        let page = exports.list_namespaces(request.clone()).await.unwrap().into_inner();
        page_count += 1;
        page.live_records.into_iter().for_each(|(name, count)| *live.entry(name).or_default() += count);
        request.after_key = page.rest_after_key;
        if request.after_key.is_empty() {
            break;
        }
    }
    let expected =
        BTreeMap::from([("bank".to_owned(), CONCURRENCY), ("shop".to_owned(), SESSION_COUNT / 4 * 3)]);
    assert_eq!((live, page_count), (expected, 2));

    let status = node.status().await.unwrap();
    assert_eq!(status.sessions, SESSION_COUNT, "ended sessions must still count as records");
    // The count is estimated from a sample of most records. The 2% tolerance is eight times the expected
    // deviation.
    let live = status.live_sessions.unwrap();
    let true_live = SESSION_COUNT / 4 * 3 + CONCURRENCY;
    assert!(live.abs_diff(true_live) < true_live / 50, "{live} of {true_live}");
    node.stop().await;
}
