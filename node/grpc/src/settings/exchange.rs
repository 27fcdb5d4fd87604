//! Both sides of `sojourn.replication.v1.SettingsService`. Its streams are idle until a setting changes.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt;
use futures::stream::{BoxStream, FuturesUnordered};
use sojourn_base::security::PeerIdentity;
use sojourn_base::status::{Failure, Reason};
use sojourn_base::transport::{ExpectedPeerIdentity, PeerChannels};
use sojourn_membership::{Membership, NodeState};
use sojourn_model::session::ReplicaId;
use sojourn_proto::replication::v1::settings_service_client::SettingsServiceClient;
use sojourn_proto::replication::v1::settings_service_server::SettingsService;
use sojourn_proto::replication::v1::{WatchSettingsRequest, WatchSettingsResponse};
use tokio_stream::wrappers::WatchStream;
use tokio_util::sync::CancellationToken;
use tonic::transport::Channel;
use tonic::{Request, Response, Status};

use super::{LocalSettings, SettingsMonitor};
use crate::handler::RequestHandler;

/// How often the node looks for connected peers to which it has no stream.
const SUBSCRIBE_INTERVAL: Duration = Duration::from_secs(1);
const RESPONSE_BYTES_MAX: usize = 64 << 10;

pub(crate) struct SettingsServiceImpl {
    pub(crate) handler: Arc<RequestHandler>,
    pub(crate) shutdown_token: CancellationToken,
}

#[tonic::async_trait]
impl SettingsService for SettingsServiceImpl {
    type WatchSettingsStream = BoxStream<'static, Result<WatchSettingsResponse, Status>>;

    async fn watch_settings(
        &self,
        request: Request<WatchSettingsRequest>,
    ) -> Result<Response<Self::WatchSettingsStream>, Status> {
        let Some(PeerIdentity::Node { name, region }) = request.extensions().get().cloned() else {
            return Err(Failure::new(Reason::NodeCertificateRequired, "only nodes may compare settings")
                .into_status());
        };
        let handler = self.handler.clone();
        // Every node has the key of the digests, and could test password guesses with it. A digest therefore goes
        // only to nodes that should have the same value: none to a removed node, and no regional one to another region.
        let responses = WatchStream::new(self.handler.settings.local.subscribe()).map(move |settings| {
            let router = &handler.coordinator.router;
            if !is_member(&router.membership(), &name, &region) {
                return Err(
                    Failure::new(Reason::NodeRemoved, "only members may compare settings").into_status()
                );
            }
            Ok(encode_digests(&settings, region == router.local_region()))
        });
        Ok(Response::new(responses.take_until(self.shutdown_token.clone().cancelled_owned()).boxed()))
    }
}

fn is_member(membership: &Membership, name: &str, region: &str) -> bool {
    membership
        .nodes
        .values()
        .any(|node| node.name == name && node.region == region && node.state != NodeState::Removed)
}

fn encode_digests(settings: &LocalSettings, is_same_region: bool) -> WatchSettingsResponse {
    let digests =
        settings.cluster_digests.iter().chain(settings.region_digests.iter().filter(|_| is_same_region));
    let digests = digests.map(|(&setting, digest)| (setting.to_owned(), Bytes::copy_from_slice(digest)));
    WatchSettingsResponse { digests: digests.collect() }
}

/// Keeps a stream open to each peer. Never returns.
pub(crate) async fn follow_peers(handler: Arc<RequestHandler>, channels: Arc<dyn PeerChannels>) {
    let mut followed = BTreeSet::new();
    let mut streams = FuturesUnordered::new();
    loop {
        let pause = tokio::time::sleep(SUBSCRIBE_INTERVAL);
        tokio::pin!(pause);
        loop {
            tokio::select! {
                biased;
                Some(peer) = streams.next() => { followed.remove(&peer); }
                () = &mut pause => break,
            }
        }
        let membership = handler.coordinator.router.membership();
        // Replication shares these channels, and decides when to dial a peer that is down.
        for peer in handler.replication.peer_states().into_iter().filter(|peer| peer.connected) {
            if let Some(node) = membership.nodes.get(&peer.replica)
                && followed.insert(peer.replica)
            {
                let identity =
                    ExpectedPeerIdentity::Node { name: node.name.clone(), region: node.region.clone() };
                streams.push(follow_peer(
                    &handler.settings,
                    peer.replica,
                    channels.channel(&node.address, identity),
                ));
            }
        }
    }
}

/// Records a peer's digests until its stream ends, and returns that peer.
async fn follow_peer(monitor: &SettingsMonitor, peer: ReplicaId, channel: Channel) -> ReplicaId {
    let mut client = SettingsServiceClient::new(channel).max_decoding_message_size(RESPONSE_BYTES_MAX);
    match client.watch_settings(WatchSettingsRequest {}).await.map(Response::into_inner) {
        Ok(mut responses) => {
            while let Ok(Some(response)) = responses.message().await {
                monitor.digests_by_peer.lock().insert(peer, response.digests);
            }
            monitor.digests_by_peer.lock().remove(&peer);
        }
        Err(error) => sojourn_base::debug!(%peer, %error, "cannot watch a peer's settings"),
    }
    peer
}
