//! Tests the live session counts, in total and per namespace, with more records than one scan covers.

use std::collections::BTreeMap;

use sojourn_proto::export::v1 as export;
use sojourn_proto::export::v1::export_service_client::ExportServiceClient;
use sojourn_proto::session::v1 as pb;
use tokio::task::JoinSet;

use crate::support::nodes::{TestNode, World};

/// The number of sessions to create, which is slightly more than one scan covers.
const SESSIONS: u64 = 4_416;

/// The number of tasks that create sessions concurrently.
const CALLERS: u64 = 16;

/// Creates three quarters of the sessions in `shop` and the rest in `bank`. Each task revokes all but the
/// first of its `bank` sessions.
async fn make(node: &TestNode) {
    let mut callers = JoinSet::new();
    for _ in 0..CALLERS {
        let mut sessions = node.sessions();
        callers.spawn(async move {
            for number in 0..SESSIONS / CALLERS {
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
    callers.join_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn sessions_that_live_are_counted() {
    let world = World::new(&[("eu", "eu-1")]);
    let node = world.start(0, "[membership]\npartition_count = 1\n").await;
    make(&node).await;

    let mut exports = ExportServiceClient::new(node.channel.clone());
    let mut request = export::ListNamespacesRequest::default();
    let (mut live, mut answers) = (BTreeMap::<String, u64>::new(), 0);
    loop {
        let page = exports.list_namespaces(request.clone()).await.unwrap().into_inner();
        answers += 1;
        page.live_records.into_iter().for_each(|(name, count)| *live.entry(name).or_default() += count);
        request.after_key = page.rest_after_key;
        if request.after_key.is_empty() {
            break;
        }
    }
    let expected = BTreeMap::from([("bank".to_owned(), CALLERS), ("shop".to_owned(), SESSIONS / 4 * 3)]);
    assert_eq!((live, answers), (expected, 2));

    let status = node.status().await.unwrap();
    assert_eq!(status.sessions, SESSIONS, "ended ones are records, too");
    // The count is estimated from a sample of most records. The 2% tolerance is eight times the expected
    // deviation.
    let (live, true_live) = (status.live_sessions.unwrap(), SESSIONS / 4 * 3 + CALLERS);
    assert!(live.abs_diff(true_live) < true_live / 50, "{live} of {true_live}");
    node.stop().await;
}
