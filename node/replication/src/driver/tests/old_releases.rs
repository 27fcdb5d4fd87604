//! Tests which releases may open a link.

use futures::{StreamExt, stream};
use sojourn_model::session::ReplicaId;
use sojourn_proto::replication::v1::frame::Kind;

use super::cluster::{Cluster, eventually};
use crate::driver::hello::build_hello_frame;

#[tokio::test]
async fn link_needs_the_required_data_format() {
    let cluster = Cluster::start(&["eu", "eu"]).await;
    cluster.wait_until_linked().await;
    cluster.nodes[1].stop();
    eventually("the link is closed", || !cluster.nodes[0].replication.has_open_link(ReplicaId(2))).await;
    let dialer = &cluster.nodes[1].replication.context;
    let mut client = dialer.replication_client(&dialer.find_member(ReplicaId(1)).unwrap());
    for (required, format) in [(0, 0), (0, 11), (0, 12), (13, 12), (13, 13)] {
        cluster.nodes[0].replication.require_data_format(required);
        let mut first = build_hello_frame(&dialer.membership(), dialer.local_origin);
        let Some(Kind::Hello(hello)) = &mut first.kind else { panic!("not a handshake") };
        hello.data_format = format;
        let frames = client.link(stream::iter([first]).chain(stream::pending())).await.unwrap().into_inner();
        let continues_after_handshake = matches!(frames.skip(1).next().await, Some(Ok(_)));
        assert_eq!(continues_after_handshake, format >= required.max(12), "format {format}");
    }
}
