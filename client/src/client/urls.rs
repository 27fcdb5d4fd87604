//! Routes the requests of a client with an API key. It cannot see the layout, so each URL counts as one node,
//! which forwards the requests that it cannot serve.

use sojourn_proto::cluster::v1::{Layout, Member, PartitionReplicas};
use sojourn_proto::metadata;
use sojourn_proto::session::v1::session_service_client::SessionServiceClient;

use super::layout_watch::InitialLayout;
use crate::error::{Error, from_unary_failure};
use crate::transport::Channel;

/// Checks that `channel` leads to a node that accepts the API key. Returns a layout with one partition, whose
/// replicas are `addresses` in order of preference.
pub(super) async fn check_api_key(channel: Channel, addresses: &[String]) -> Result<InitialLayout, Error> {
    // An empty stream needs no particular role.
    let response = SessionServiceClient::new(channel).pipeline(futures::stream::empty()).await;
    let response = response.map_err(|status| from_unary_failure(&status))?;
    if !response.metadata().contains_key(metadata::INCARNATION) {
        return Err(Error::protocol_violation("the URL does not lead to a node's HTTP port"));
    }
    let region =
        response.metadata().get(metadata::REGION).and_then(|it| it.to_str().ok()).unwrap_or_default();
    let member = |(replica_id, address): (u32, &String)| Member {
        replica_id,
        name: address.clone(),
        address: address.clone(),
        ..Member::default()
    };
    let nodes: Vec<Member> = (1..).zip(addresses).map(member).collect();
    let partitions =
        vec![PartitionReplicas { replica_ids: nodes.iter().map(|node| node.replica_id).collect() }];
    let layout = Layout { partition_count: 1, nodes, partitions, ..Layout::default() };
    Ok(InitialLayout { layout, preferred_region: region.to_owned() })
}
