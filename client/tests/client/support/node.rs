//! A fake node that serves the gRPC API, and that tests can make fail in several ways.

use std::pin::Pin;
use std::sync::atomic::{AtomicU32, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use futures::{Stream, StreamExt, stream};
use sojourn_proto::cluster::v1::cluster_service_server::ClusterService;
use sojourn_proto::cluster::v1::{
    ChangeNodesResponse, GetLayoutRequest, GetStatusRequest, GetStatusResponse, Layout, ListMembersRequest,
    ListMembersResponse, Member, NodeChange, NodeChangePlan, SetLogFilterRequest, SetLogFilterResponse,
    WatchLayoutRequest,
};
use sojourn_proto::metadata;
use sojourn_proto::session::v1::pipeline_call::Call;
use sojourn_proto::session::v1::pipeline_reply::Reply;
use sojourn_proto::session::v1::session_service_server::SessionService;
use sojourn_proto::session::v1::{self as v1, PipelineReply, PipelineRequest, PipelineResponse};
use tokio::sync::watch;
use tokio_stream::wrappers::WatchStream;
use tonic::{Code, Request, Response, Status, Streaming};

use super::sessions::{FakeSessionStore, build_error};

/// How a fake node responds to requests.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Behavior {
    #[default]
    Normal,
    /// Accepts requests but never responds.
    Unresponsive,
    /// Rejects all requests with `NOT_READY`.
    NotReady,
    /// Applies the next request, but breaks the stream before responding. Behaves normally afterward.
    BreakStreamOnce,
    /// Applies the next request, but breaks the stream before responding. Rejects all later requests with
    /// `NOT_READY`.
    BreakStreamThenNotReady,
    /// Applies the next request, breaks the stream before responding, and simulates a restart. Behaves
    /// normally afterward.
    BreakStreamThenRestart,
    /// Rejects revocations with `NOT_READY`, and serves all other requests.
    RejectRevocations,
    /// Rejects rotations with `NOT_READY`, and serves all other requests.
    RejectRotations,
    /// Simulates replication lag: reads that carry a causal token fail with `NOT_YET`.
    Lagging,
    /// Simulates a network partition from region `us`: all requests fail with `NOT_YET` and list `us` as
    /// unreachable.
    Partitioned,
    /// Simulates slow replicas: a request fails with `CONSISTENCY_NOT_REACHED` unless it may take a second.
    SlowQuorum,
    /// Fails the next request with `CONSISTENCY_NOT_REACHED`, and all later ones with `NOT_READY`.
    MissQuorumThenNotReady,
}

/// A fake node's current behavior, and a record of the traffic that it has received.
#[derive(Default)]
pub(crate) struct FakeNodeState {
    pub(crate) behavior: Mutex<Behavior>,
    pub(crate) requests: Mutex<Vec<Call>>,
    pub(crate) messages_received: AtomicUsize,
    pub(crate) streams_opened_total: AtomicUsize,
    pub(crate) layout_watches: AtomicUsize,
    pub(crate) open_streams: AtomicUsize,
    /// The number of simulated restarts, which the node reports as its incarnation.
    pub(crate) restarts: AtomicU32,
}

#[derive(Clone)]
pub(crate) struct FakeNode {
    pub(crate) member: Member,
    pub(crate) state: Arc<FakeNodeState>,
    pub(crate) sessions: Arc<FakeSessionStore>,
    pub(crate) layout: watch::Receiver<Layout>,
}

/// Decrements the node's count of open streams when dropped.
struct OpenStreamGuard(Arc<FakeNodeState>);

impl Drop for OpenStreamGuard {
    fn drop(&mut self) {
        self.0.open_streams.fetch_sub(1, Ordering::SeqCst);
    }
}

impl FakeNode {
    /// Handles one pipeline message. The replies are in reverse order, to show that the client does not rely
    /// on their order.
    fn handle_message(&self, request: PipelineRequest) -> Result<PipelineResponse, Status> {
        self.state.messages_received.fetch_add(1, Ordering::SeqCst);
        let behavior = *self.state.behavior.lock().unwrap();
        let mut replies = Vec::new();
        for call in request.calls.into_iter().rev() {
            let id = call.id;
            let timeout_ms = call.timeout_ms;
            let Some(call) = call.call else {
                if !matches!(behavior, Behavior::Unresponsive) {
                    let reply = Reply::Error(build_error(Code::InvalidArgument, "INVALID_ARGUMENT"));
                    replies.push(PipelineReply { id, reply: Some(reply) });
                }
                continue;
            };
            self.state.requests.lock().unwrap().push(call.clone());
            let reply = match behavior {
                Behavior::Unresponsive => continue,
                Behavior::NotReady => Reply::Error(build_error(Code::Unavailable, "NOT_READY")),
                Behavior::RejectRevocations if matches!(call, Call::Revoke(_)) => {
                    Reply::Error(build_error(Code::Unavailable, "NOT_READY"))
                }
                Behavior::RejectRotations if matches!(call, Call::Rotate(_)) => {
                    Reply::Error(build_error(Code::Unavailable, "NOT_READY"))
                }
                Behavior::Lagging if is_read_with_causal_token(&call) => {
                    Reply::Error(build_error(Code::Unavailable, "NOT_YET"))
                }
                Behavior::Partitioned => Reply::Error(v1::Error {
                    metadata: [("unasked_regions".to_owned(), "us".to_owned())].into(),
                    ..build_error(Code::Unavailable, "NOT_YET")
                }),
                Behavior::SlowQuorum if timeout_ms < 1_000 => missed_quorum(),
                Behavior::MissQuorumThenNotReady => {
                    *self.state.behavior.lock().unwrap() = Behavior::NotReady;
                    missed_quorum()
                }
                Behavior::SlowQuorum
                | Behavior::RejectRevocations
                | Behavior::RejectRotations
                | Behavior::Lagging
                | Behavior::Normal
                | Behavior::BreakStreamOnce
                | Behavior::BreakStreamThenRestart
                | Behavior::BreakStreamThenNotReady => self.sessions.handle_request(call),
            };
            replies.push(PipelineReply { id, reply: Some(reply) });
        }
        let next = match behavior {
            Behavior::BreakStreamOnce => Some(Behavior::Normal),
            Behavior::BreakStreamThenNotReady => Some(Behavior::NotReady),
            Behavior::BreakStreamThenRestart => {
                self.state.restarts.fetch_add(1, Ordering::SeqCst);
                Some(Behavior::Normal)
            }
            _ => None,
        };
        if let Some(next) = next {
            *self.state.behavior.lock().unwrap() = next;
            return Err(Status::unavailable("broken by a test"));
        }
        Ok(PipelineResponse { replies, congested: false })
    }
}

fn missed_quorum() -> Reply {
    Reply::Error(build_error(Code::DeadlineExceeded, "CONSISTENCY_NOT_REACHED"))
}

fn is_read_with_causal_token(call: &Call) -> bool {
    let Call::Get(request) = call else { return false };
    request.options.as_ref().is_some_and(|options| !options.causal_token.is_empty())
}

type ResponseStream<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

#[tonic::async_trait]
impl SessionService for FakeNode {
    type PipelineStream = ResponseStream<PipelineResponse>;

    async fn pipeline(
        &self,
        request: Request<Streaming<PipelineRequest>>,
    ) -> Result<Response<Self::PipelineStream>, Status> {
        self.state.streams_opened_total.fetch_add(1, Ordering::SeqCst);
        self.state.open_streams.fetch_add(1, Ordering::SeqCst);
        let node = self.clone();
        let guard = OpenStreamGuard(self.state.clone());
        let state = (request.into_inner(), node, guard);
        let responses = stream::unfold(Some(state), |state| async move {
            let (mut requests, node, guard) = state?;
            let request = requests.message().await.ok().flatten()?;
            match node.handle_message(request) {
                Ok(response) => Some((Ok(response), Some((requests, node, guard)))),
                Err(status) => Some((Err(status), None)),
            }
        });
        let mut response = Response::new(Box::pin(responses) as Self::PipelineStream);
        let incarnation = self.state.restarts.load(Ordering::SeqCst);
        response.metadata_mut().insert(metadata::INCARNATION, incarnation.into());
        Ok(response)
    }

    async fn create(&self, _: Request<v1::CreateRequest>) -> Result<Response<v1::CreateResponse>, Status> {
        Err(Status::unimplemented("streams only"))
    }

    async fn get(&self, _: Request<v1::GetRequest>) -> Result<Response<v1::GetResponse>, Status> {
        Err(Status::unimplemented("streams only"))
    }

    async fn update(&self, _: Request<v1::UpdateRequest>) -> Result<Response<v1::UpdateResponse>, Status> {
        Err(Status::unimplemented("streams only"))
    }

    async fn touch(&self, _: Request<v1::TouchRequest>) -> Result<Response<v1::TouchResponse>, Status> {
        Err(Status::unimplemented("streams only"))
    }

    async fn revoke(&self, _: Request<v1::RevokeRequest>) -> Result<Response<v1::RevokeResponse>, Status> {
        Err(Status::unimplemented("streams only"))
    }

    async fn rotate(&self, _: Request<v1::RotateRequest>) -> Result<Response<v1::RotateResponse>, Status> {
        Err(Status::unimplemented("streams only"))
    }

    async fn receipt(&self, _: Request<v1::ReceiptRequest>) -> Result<Response<v1::ReceiptResponse>, Status> {
        Err(Status::unimplemented("streams only"))
    }

    async fn batch_get(
        &self,
        _: Request<v1::BatchGetRequest>,
    ) -> Result<Response<v1::BatchGetResponse>, Status> {
        Err(Status::unimplemented("streams only"))
    }
}

#[tonic::async_trait]
impl ClusterService for FakeNode {
    type WatchLayoutStream = ResponseStream<Layout>;

    async fn get_status(&self, _: Request<GetStatusRequest>) -> Result<Response<GetStatusResponse>, Status> {
        let node = Some(self.member.clone());
        Ok(Response::new(GetStatusResponse { node, ready: true, ..GetStatusResponse::default() }))
    }

    async fn list_members(
        &self,
        _: Request<ListMembersRequest>,
    ) -> Result<Response<ListMembersResponse>, Status> {
        let members = self.layout.borrow().nodes.clone();
        Ok(Response::new(ListMembersResponse { members, ..ListMembersResponse::default() }))
    }

    async fn get_layout(&self, _: Request<GetLayoutRequest>) -> Result<Response<Layout>, Status> {
        Ok(Response::new(self.layout.borrow().clone()))
    }

    async fn watch_layout(
        &self,
        _: Request<WatchLayoutRequest>,
    ) -> Result<Response<Self::WatchLayoutStream>, Status> {
        self.state.layout_watches.fetch_add(1, Ordering::SeqCst);
        Ok(Response::new(Box::pin(WatchStream::new(self.layout.clone()).map(Ok))))
    }

    async fn plan_node_change(&self, _: Request<NodeChange>) -> Result<Response<NodeChangePlan>, Status> {
        Err(Status::unimplemented("its nodes do not change"))
    }

    async fn change_nodes(&self, _: Request<NodeChange>) -> Result<Response<ChangeNodesResponse>, Status> {
        Err(Status::unimplemented("its nodes do not change"))
    }

    async fn set_log_filter(
        &self,
        _: Request<SetLogFilterRequest>,
    ) -> Result<Response<SetLogFilterResponse>, Status> {
        Err(Status::unimplemented("its nodes log nothing"))
    }
}
