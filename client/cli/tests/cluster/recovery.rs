//! Tests that a restarted node never serves a session that was revoked while it was down.

use sojourn_proto::session::v1::GetRequest;
use sojourn_proto::session::v1::session_service_client::SessionServiceClient;
use tonic::Code;

use crate::harness::{Cluster, eventually, poll_rapidly};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restarted_node_rejects_sessions_revoked_while_down() {
    let cluster = Cluster::start("eu", 3);
    let eu = cluster.client("eu").await;
    let create = |_| eu.create("shop").into_future();
    let sessions = futures::future::try_join_all((0..200).map(create)).await.unwrap();
    eventually("all replicas have the sessions", || async { cluster.digests_agree() }).await;
    let node = SessionServiceClient::new(cluster.channel("eu").await);
    cluster.cli_ok(&["node", "stop", "eu-1"]);
    for session in &sessions {
        eu.revoke("shop", &session.id, "logout").await.unwrap();
    }

    let read_all = async {
        for session in sessions.iter().rev() {
            let session_id = session.id.reveal().to_owned();
            let request = GetRequest { namespace: "shop".into(), session_id, options: None };
            poll_rapidly("the node rejects the session", || async {
                let status =
                    node.clone().get(request.clone()).await.expect_err("reading a revoked session must fail");
                status.code() == Code::FailedPrecondition
            })
            .await;
        }
    };
    std::thread::scope(|scope| {
        scope.spawn(|| cluster.cli_ok(&["node", "restart", "eu-1"]));
        tokio::task::block_in_place(|| tokio::runtime::Handle::current().block_on(read_all));
    });
}
