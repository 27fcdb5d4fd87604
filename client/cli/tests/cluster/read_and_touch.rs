//! Tests that a read extends the idle deadline only if it sets the `touch` option.

use sojourn_client::{Changes, Consistency};
use sojourn_proto::session::v1 as pb;
use sojourn_proto::session::v1::session_service_client::SessionServiceClient;
use tonic::Code;

use crate::harness::{Cluster, eventually};
use crate::raw_grpc;

const IDLE_TIMEOUT_MS: u64 = 40_000;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_read_with_touch_extends_the_idle_timeout_at_any_node() {
    // For each session, two of the five nodes store no replica and must forward its requests.
    let cluster = Cluster::start("eu", 5);
    let client = cluster.client("eu").await;
    let create = || {
        client
            .create("shop")
            .changes(Changes::new().set("a", "1").set("b", "2"))
            .idle_timeout_ms(IDLE_TIMEOUT_MS)
    };
    let mut sessions = Vec::new();
    for _ in 0..26 {
        sessions.push(create().consistency(Consistency::All).await.unwrap());
    }
    let last = sessions.pop().unwrap();
    let request = |id: &str, touch| {
        let options = pb::ReadOptions { touch, attributes: vec!["a".into()], ..Default::default() };
        pb::GetRequest { namespace: "shop".into(), session_id: id.into(), options: Some(options) }
    };

    // A node writes a touch only if it moves the deadline by at least 5% of the idle timeout.
    let initial_deadline_ms = last.session.expires_at_ms;
    eventually("a touch extends the deadline", || async {
        client.get("shop", &last.id).touch().await.unwrap().session.expires_at_ms > initial_deadline_ms
    })
    .await;
    for (address, sessions) in cluster.addresses("eu").iter().zip(sessions.chunks(5)) {
        let mut node = SessionServiceClient::new(
            raw_grpc::connect_channel(address, &cluster.tls_dir(), "client").await.unwrap(),
        );
        for created in sessions {
            let before_ms = created.session.expires_at_ms;
            let plain = node.get(request(created.id.reveal(), false)).await.unwrap().into_inner();
            assert_eq!(plain.session.unwrap().expires_at_ms, before_ms);
            let touched =
                node.get(request(created.id.reveal(), true)).await.unwrap().into_inner().session.unwrap();
            assert!(touched.expires_at_ms > before_ms, "at {address}");
            assert_eq!(Vec::from_iter(touched.attributes.keys()), ["a"]);
            let stored = client.get("shop", &created.id).consistency(Consistency::All).await.unwrap();
            assert_eq!(stored.session.expires_at_ms, touched.expires_at_ms);
        }
    }

    client.revoke("shop", &last.id, "logout").consistency(Consistency::All).await.unwrap();
    assert_eq!(client.get("shop", &last.id).touch().await.unwrap_err().reason(), "SESSION_REVOKED");

    let options = request("", true).options;
    let batch =
        pb::BatchGetRequest { namespace: "shop".into(), session_ids: vec![last.id.reveal().into()], options };
    let rejected = SessionServiceClient::new(cluster.channel("eu").await).batch_get(batch).await.unwrap_err();
    assert_eq!(rejected.code(), Code::InvalidArgument);
}
