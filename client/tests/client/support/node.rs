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

use super::sessions::{Sessions, error};

/// How a fake node responds to requests.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Behaviour {
    #[default]
    Answer,
    /// Accepts requests but never responds.
    Silent,
    /// Rejects all requests with `NOT_READY`.
    NotReady,
    /// Applies the next request, but breaks the stream before responding. Behaves normally afterward.
    BreakOnce,
    /// Applies the next request, but breaks the stream before responding. Rejects all later requests with
    /// `NOT_READY`.
    BreakThenNotReady,
    /// Applies the next request, breaks the stream before responding, and simulates a restart. Behaves
    /// normally afterward.
    BreakThenRestart,
    /// Rejects revocations with `NOT_READY`, and serves all other requests.
    NoRevocation,
    /// Rejects rotations with `NOT_READY`, and serves all other requests.
    NoRotation,
    /// Simulates replication lag: reads that carry a causal token fail with `NOT_YET`.
    Behind,
    /// Simulates a network partition from region `us`: all requests fail with `NOT_YET` and list `us` as
    /// unreachable.
    CutOff,
}

/// A fake node's current behavior, and a record of the traffic that it has received.
#[derive(Default)]
pub(crate) struct Observed {
    pub(crate) behaviour: Mutex<Behaviour>,
    pub(crate) calls: Mutex<Vec<Call>>,
    pub(crate) messages: AtomicUsize,
    pub(crate) streams: AtomicUsize,
    pub(crate) layout_watches: AtomicUsize,
    pub(crate) open_streams: AtomicUsize,
    /// The number of simulated restarts, which the node reports as its incarnation.
    pub(crate) restarts: AtomicU32,
}

#[derive(Clone)]
pub(crate) struct FakeNode {
    pub(crate) member: Member,
    pub(crate) observed: Arc<Observed>,
    pub(crate) sessions: Arc<Sessions>,
    pub(crate) layout: watch::Receiver<Layout>,
}

/// Decrements the node's count of open streams when dropped.
struct Open(Arc<Observed>);

impl Drop for Open {
    fn drop(&mut self) {
        self.0.open_streams.fetch_sub(1, Ordering::SeqCst);
    }
}

impl FakeNode {
    /// Handles one pipeline message. The replies are in reverse order, to show that the client does not rely
    /// on their order.
    fn replies(&self, request: PipelineRequest) -> Result<PipelineResponse, Status> {
        self.observed.messages.fetch_add(1, Ordering::SeqCst);
        let behaviour = *self.observed.behaviour.lock().unwrap();
        let mut replies = Vec::new();
        for call in request.calls.into_iter().rev() {
            let (id, call) = (call.id, call.call.unwrap());
            self.observed.calls.lock().unwrap().push(call.clone());
            let reply = match behaviour {
                Behaviour::Silent => continue,
                Behaviour::NotReady => Reply::Error(error(Code::Unavailable, "NOT_READY")),
                Behaviour::NoRevocation if matches!(call, Call::Revoke(_)) => {
                    Reply::Error(error(Code::Unavailable, "NOT_READY"))
                }
                Behaviour::NoRotation if matches!(call, Call::Rotate(_)) => {
                    Reply::Error(error(Code::Unavailable, "NOT_READY"))
                }
                Behaviour::Behind if shows_token(&call) => Reply::Error(error(Code::Unavailable, "NOT_YET")),
                Behaviour::CutOff => Reply::Error(v1::Error {
                    metadata: [("unasked_regions".to_owned(), "us".to_owned())].into(),
                    ..error(Code::Unavailable, "NOT_YET")
                }),
                Behaviour::NoRevocation
                | Behaviour::NoRotation
                | Behaviour::Behind
                | Behaviour::Answer
                | Behaviour::BreakOnce
                | Behaviour::BreakThenRestart
                | Behaviour::BreakThenNotReady => self.sessions.answer(call),
            };
            replies.push(PipelineReply { id, reply: Some(reply) });
        }
        let next = match behaviour {
            Behaviour::BreakOnce => Some(Behaviour::Answer),
            Behaviour::BreakThenNotReady => Some(Behaviour::NotReady),
            Behaviour::BreakThenRestart => {
                self.observed.restarts.fetch_add(1, Ordering::SeqCst);
                Some(Behaviour::Answer)
            }
            _ => None,
        };
        if let Some(next) = next {
            *self.observed.behaviour.lock().unwrap() = next;
            return Err(Status::unavailable("broken by a test"));
        }
        Ok(PipelineResponse { replies })
    }
}

fn shows_token(call: &Call) -> bool {
    let Call::Get(request) = call else { return false };
    request.options.as_ref().is_some_and(|options| !options.causal_token.is_empty())
}

type Responses<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

#[tonic::async_trait]
impl SessionService for FakeNode {
    type PipelineStream = Responses<PipelineResponse>;

    async fn pipeline(
        &self,
        request: Request<Streaming<PipelineRequest>>,
    ) -> Result<Response<Self::PipelineStream>, Status> {
        self.observed.streams.fetch_add(1, Ordering::SeqCst);
        self.observed.open_streams.fetch_add(1, Ordering::SeqCst);
        let (node, open) = (self.clone(), Open(self.observed.clone()));
        let state = (request.into_inner(), node, open);
        let answers = stream::unfold(Some(state), |state| async move {
            let (mut requests, node, open) = state?;
            let request = requests.message().await.ok().flatten()?;
            match node.replies(request) {
                Ok(response) => Some((Ok(response), Some((requests, node, open)))),
                Err(status) => Some((Err(status), None)),
            }
        });
        let mut response = Response::new(Box::pin(answers) as Self::PipelineStream);
        let incarnation = self.observed.restarts.load(Ordering::SeqCst);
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
    type WatchLayoutStream = Responses<Layout>;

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
        self.observed.layout_watches.fetch_add(1, Ordering::SeqCst);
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
