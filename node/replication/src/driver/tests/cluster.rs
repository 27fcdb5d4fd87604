//! A test cluster on loopback. Instead of using TLS, each connection starts with the caller's node name.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use futures::StreamExt;
use futures::stream::BoxStream;
use hyper_util::rt::TokioIo;
use sojourn_base::env::Environment;
use sojourn_base::security::PeerIdentity;
use sojourn_base::transport::{ExpectedPeerIdentity, PeerChannels};
use sojourn_membership::{Membership, Node, NodeState};
use sojourn_model::placement::Layout;
use sojourn_model::session::ReplicaId;
use sojourn_proto::session::v1::pipeline_call::Call;
use sojourn_proto::session::v1::pipeline_reply::Reply;
use sojourn_proto::session::v1::{PipelineReply, PipelineRequest, PipelineResponse, TouchResponse};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, ReadBuf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::server::Connected;
use tonic::transport::{Channel, Endpoint, Server, Uri};
use tonic::{Request, Status};

use super::memory::{InMemoryReplica, PARTITION_COUNT};
use crate::{ForwardHandler, MembershipReporter, Replica, ReplicaError, Replication, ReplicationConfig};

pub(super) async fn eventually(what: &str, condition: impl Fn() -> bool) {
    let poll = async {
        while !condition() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(20), poll)
        .await
        .unwrap_or_else(|_| panic!("timed out waiting for: {what}"));
}

pub(super) struct TestNode<R = InMemoryReplica> {
    pub(super) replica: Arc<R>,
    pub(super) replication: Arc<Replication>,
    pub(super) has_forgotten_a_connection: Arc<AtomicBool>,
    /// Canceling this simulates that membership discards the node's connections.
    pub(super) connections_forgotten: CancellationToken,
    /// Whether the node's server drops everything that it would send.
    pub(super) is_muted: Arc<AtomicBool>,
    server_shutdown: CancellationToken,
    pub(super) membership_sender: watch::Sender<Arc<Membership>>,
}

impl<R> TestNode<R> {
    pub(super) fn stop(&self) {
        self.server_shutdown.cancel();
        self.replication.context.shutdown_token.cancel();
    }
}

pub(super) struct Cluster<R = InMemoryReplica> {
    pub(super) nodes: Vec<TestNode<R>>,
    membership: Arc<Membership>,
}

impl<R: Replica> Cluster<R> {
    pub(super) async fn start_with(regions: &[&str], replica: impl Fn(u16) -> Arc<R>) -> Self {
        let mut listeners = Vec::new();
        let mut nodes = BTreeMap::new();
        let mut replicas: BTreeMap<String, Vec<ReplicaId>> = BTreeMap::new();
        for (id, region) in (1..).zip(regions) {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let node = Node {
                replica: ReplicaId(id),
                name: format!("n{id}"),
                region: (*region).to_owned(),
                address: listener.local_addr().unwrap().to_string(),
                weight: 1,
                state: NodeState::Active,
                zone: String::new(),
                store_id: String::new(),
            };
            replicas.entry(node.region.clone()).or_default().push(node.replica);
            nodes.insert(node.replica, node);
            listeners.push(listener);
        }
        let layout = Layout {
            version: 1,
            partition_count: PARTITION_COUNT,
            replicas_per_region: 3,
            partitions: vec![replicas; PARTITION_COUNT as usize],
            next: None,
        };
        let membership = Arc::new(Membership {
            cluster_id: "test".into(),
            epoch: 1,
            nodes,
            layout: Arc::new(layout),
            voters: Vec::new(),
            leader: None,
            term: 1,
            keys: BTreeMap::new(),
        });
        let nodes = (1..)
            .zip(listeners)
            .map(|(id, listener)| start_node(id, listener, &membership, replica(id)))
            .collect();
        Self { nodes, membership }
    }

    pub(super) async fn wait_until_linked(&self) {
        let linked = |node: &TestNode<R>| node.replication.peer_states().iter().all(|peer| peer.connected);
        eventually("all nodes are connected", || self.nodes.iter().all(linked)).await;
    }
}

impl Cluster {
    pub(super) async fn start(regions: &[&str]) -> Self {
        Self::start_with(regions, InMemoryReplica::new).await
    }

    /// Restarts the node at `index` on the same address, with an empty replica.
    pub(super) async fn restart(&mut self, index: usize) {
        self.nodes[index].stop();
        let id = u16::try_from(index + 1).unwrap();
        let address = &self.membership.nodes[&ReplicaId(id)].address;
        let listener = loop {
            match TcpListener::bind(address).await {
                Ok(listener) => break listener,
                Err(_) => tokio::time::sleep(Duration::from_millis(5)).await,
            }
        };
        self.nodes[index] = start_node(id, listener, &self.membership, InMemoryReplica::new(id));
    }
}

fn start_node<R: Replica>(
    id: u16,
    listener: TcpListener,
    membership: &Arc<Membership>,
    replica: Arc<R>,
) -> TestNode<R> {
    let (sender, watch) = watch::channel(membership.clone());
    let config = ReplicationConfig {
        gossip_interval_ms: 50,
        gossip_stall_ms: 100,
        reconnect_ms_max: 100,
        // Longer than `eventually` waits, so that no test passes because a dial or a probe has timed out.
        connect_timeout_ms: 60_000,
        fetch_timeout_ms: 60_000,
        ..ReplicationConfig::default()
    };
    let has_forgotten_a_connection = Arc::<AtomicBool>::default();
    let connections_forgotten = CancellationToken::new();
    let channels = Arc::new(PlaintextChannels {
        forgotten: connections_forgotten.clone(),
        name: format!("n{id}"),
        has_forgotten: has_forgotten_a_connection.clone(),
    });
    let replication = Replication::start_with_replica(
        replica.clone(),
        watch,
        channels,
        Arc::new(FailingSyncReports),
        config,
        Environment::real(),
    );
    let server_shutdown = CancellationToken::new();
    let members = membership.clone();
    let identify = move |mut request: Request<()>| {
        let CallerName(name) = request.extensions().get::<CallerName>().cloned().unwrap();
        let region = members.nodes.values().find(|node| node.name == name).map(|node| node.region.clone());
        let region = region.ok_or_else(|| Status::unauthenticated(name.clone()))?;
        request.extensions_mut().insert(PeerIdentity::Node { name, region });
        Ok(request)
    };
    let service = InterceptedService::new(replication.grpc_service(Arc::new(IdLengthHandler)), identify);
    let is_muted = Arc::<AtomicBool>::default();
    let incoming = futures::stream::unfold((listener, is_muted.clone()), |(listener, is_muted)| async move {
        let (mut stream, _) = listener.accept().await.ok()?;
        let mut name = vec![0; 2];
        let name_read = stream.read_exact(&mut name).await;
        let caller = CallerName(String::from_utf8(name).unwrap());
        Some((
            name_read.map(|_| IdentifiedStream { stream, caller, is_muted: is_muted.clone() }),
            (listener, is_muted),
        ))
    });
    let serving = Server::builder()
        .add_service(service)
        .serve_with_incoming_shutdown(incoming.boxed(), server_shutdown.clone().cancelled_owned());
    let stopped = server_shutdown.clone();
    Environment::real().spawn.spawn(
        "test.server",
        Box::pin(async move {
            // Skip the graceful shutdown, to simulate a crash.
            tokio::select! {
                _ = serving => {}
                () = stopped.cancelled() => {}
            }
        }),
    );
    TestNode {
        replica,
        replication,
        has_forgotten_a_connection,
        connections_forgotten,
        is_muted,
        server_shutdown,
        membership_sender: sender,
    }
}

/// A `SyncReports` stub that fails every report, because these tests never change the layout.
struct FailingSyncReports;

#[async_trait::async_trait]
impl MembershipReporter for FailingSyncReports {
    async fn report_synced(&self, _: u64) -> Result<(), ReplicaError> {
        Err(ReplicaError("nothing was to be synced".into()))
    }
}

/// Opens plain TCP channels that first send this node's name, in place of a certificate.
struct PlaintextChannels {
    name: String,
    has_forgotten: Arc<AtomicBool>,
    forgotten: CancellationToken,
}

impl PeerChannels for PlaintextChannels {
    fn forget(&self, _: &str, _: &ExpectedPeerIdentity) {
        self.has_forgotten.store(true, Ordering::Relaxed);
    }

    fn channel_until_forgotten(
        &self,
        address: &str,
        expect: ExpectedPeerIdentity,
    ) -> (Channel, CancellationToken) {
        (self.channel(address, expect), self.forgotten.clone())
    }

    fn channel(&self, address: &str, _: ExpectedPeerIdentity) -> Channel {
        let address = address.to_owned();
        let name = self.name.clone();
        let endpoint = Endpoint::from_static("http://peer.test");
        endpoint.connect_with_connector_lazy(tower::service_fn(move |_: Uri| {
            let address = address.clone();
            let name = name.clone();
            async move {
                let mut stream = TcpStream::connect(address).await?;
                stream.set_nodelay(true)?;
                stream.write_all(name.as_bytes()).await?;
                Ok::<_, std::io::Error>(TokioIo::new(stream))
            }
        }))
    }
}

#[derive(Clone)]
struct CallerName(String);

struct IdentifiedStream {
    stream: TcpStream,
    caller: CallerName,
    is_muted: Arc<AtomicBool>,
}

impl Connected for IdentifiedStream {
    type ConnectInfo = CallerName;

    fn connect_info(&self) -> CallerName {
        self.caller.clone()
    }
}

impl AsyncRead for IdentifiedStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<std::io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(cx, buf)
    }
}

impl AsyncWrite for IdentifiedStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<std::io::Result<usize>> {
        if self.is_muted.load(Ordering::Relaxed) {
            return Poll::Ready(Ok(buf.len()));
        }
        Pin::new(&mut self.stream).poll_write(cx, buf)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<std::io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<std::io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

/// A forward handler that responds to each touch request with the length of its session ID. A touch in the
/// namespace `congested` reports congestion, and one in `stalled` stops the handler from reading.
struct IdLengthHandler;

impl ForwardHandler for IdLengthHandler {
    fn answer(
        &self,
        calls: BoxStream<'static, Result<PipelineRequest, Status>>,
        opens_sealed_ids: bool,
    ) -> BoxStream<'static, Result<PipelineResponse, Status>> {
        assert!(opens_sealed_ids, "session IDs must always be encrypted");
        let responses = calls.then(async |request| {
            let calls = request?.calls;
            let uses_namespace = |name| {
                calls
                    .iter()
                    .any(|call| matches!(&call.call, Some(Call::Touch(touch)) if touch.namespace == name))
            };
            if uses_namespace("stalled") {
                std::future::pending::<()>().await;
            }
            let congested = uses_namespace("congested");
            let replies = calls.into_iter().map(|call| {
                let Some(Call::Touch(touch)) = call.call else { panic!("unexpected request type") };
                let expires_at_ms = touch.session_id.len() as u64;
                let reply = TouchResponse { expires_at_ms, ..TouchResponse::default() };
                PipelineReply { id: call.id, reply: Some(Reply::Touch(reply)) }
            });
            Ok(PipelineResponse { replies: replies.collect(), congested })
        });
        responses.boxed()
    }
}
