//! Tests which releases may open a link.

use futures::{StreamExt, stream};
use sojourn_model::session::ReplicaId;
use sojourn_proto::replication::v1::frame::Kind;

use super::cluster::{Cluster, eventually};
use crate::driver::hello::build_hello_frame;

#[tokio::test]
async fn link_needs_data_format_7() {
    let cluster = Cluster::start(&["eu", "eu"]).await;
    cluster.wait_until_linked().await;
    cluster.nodes[1].stop();
    eventually("the link is closed", || !cluster.nodes[0].replication.has_open_link(ReplicaId(2))).await;
    let dialer = &cluster.nodes[1].replication.context;
    let mut client = dialer.replication_client(&dialer.find_member(ReplicaId(1)).unwrap());
    for format in 5..=7 {
        let mut first = build_hello_frame(&dialer.membership(), dialer.local_origin);
        let Some(Kind::Hello(hello)) = &mut first.kind else { panic!("not a handshake") };
        hello.supports_generations = format >= 6;
        hello.supports_recovery = format >= 7;
        hello.supports_user_generations = false;
        hello.data_format = 0;
        let frames = client.link(stream::iter([first]).chain(stream::pending())).await.unwrap().into_inner();
        let continues_after_handshake = matches!(frames.skip(1).next().await, Some(Ok(_)));
        assert_eq!(continues_after_handshake, format == 7, "format {format}");
    }
}
