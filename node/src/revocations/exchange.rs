//! Both sides of `sojourn.replication.v1.RevocationService`.

use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use sojourn_base::internal::CertificateRegistry;
use sojourn_base::transport::{ExpectedPeerIdentity, PeerChannels};
use sojourn_membership::{MembershipHandle, NodeState};
use sojourn_proto::replication::v1::revocation_service_client::RevocationServiceClient;
use sojourn_proto::replication::v1::revocation_service_server::{RevocationService, RevocationServiceServer};
use sojourn_proto::replication::v1::{GetRevocationsRequest, GetRevocationsResponse};
use tonic::{Request, Response, Status};

/// How long unreachable peers can delay the node's startup.
const FETCH_TIMEOUT: Duration = Duration::from_secs(1);
/// One response is not enough, because it could come from the revoked node.
const RESPONSES_NEEDED: usize = 2;

pub(crate) struct RevocationServiceImpl(Arc<CertificateRegistry>);

#[tonic::async_trait]
impl RevocationService for RevocationServiceImpl {
    async fn get_revocations(
        &self,
        _: Request<GetRevocationsRequest>,
    ) -> Result<Response<GetRevocationsResponse>, Status> {
        Ok(Response::new(GetRevocationsResponse { revocations: self.0.revocations().to_vec() }))
    }
}

pub(crate) fn service(registry: &Arc<CertificateRegistry>) -> RevocationServiceServer<RevocationServiceImpl> {
    RevocationServiceServer::new(RevocationServiceImpl(registry.clone()))
}

/// Applies the revocations that were made while this node was down, or before it joined.
pub(crate) async fn fetch_from_peers(
    registry: &CertificateRegistry,
    members: &MembershipHandle,
    channels: &dyn PeerChannels,
) {
    let membership = members.current_membership();
    let peers = membership
        .nodes
        .values()
        .filter(|node| node.replica != members.replica_id() && node.state != NodeState::Removed);
    let requests: FuturesUnordered<_> = peers
        .map(|node| {
            let identity =
                ExpectedPeerIdentity::Node { name: node.name.clone(), region: node.region.clone() };
            let mut client = RevocationServiceClient::new(channels.channel(&node.address, identity));
            async move { client.get_revocations(GetRevocationsRequest {}).await.ok() }
        })
        .collect();
    let apply = requests.filter_map(std::future::ready).take(RESPONSES_NEEDED).for_each(|response| {
        registry.revoke(response.into_inner().revocations);
        std::future::ready(())
    });
    // Replication delivers the rest, once it reaches a peer.
    let _ = tokio::time::timeout(FETCH_TIMEOUT, apply).await;
}
