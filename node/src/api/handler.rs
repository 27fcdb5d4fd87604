//! One handler for every way in: unary calls, pipelines, and calls forwarded by other nodes. It finds the node
//! that holds the session, and leaves the call to that node's coordinator.

use std::sync::Arc;
use std::time::Duration;

use sojourn_proto::session::v1 as pb;
use sojourn_proto::session::v1::pipeline_call::Call;
use sojourn_proto::session::v1::pipeline_reply::Reply;
use tracing::Span;

use super::status::{Failure, Reason};
use super::target::IdSecrets;
use crate::access::Access;
use crate::coordinator::{Coordinator, Deadline, Place};
use crate::engine::Durability;
use crate::replication::Replication;
use crate::service::IdSeal;
use crate::telemetry::{Method, Traces, traces};

/// How a call came here.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Hop {
    /// From a client: may be forwarded.
    First,
    /// From another node: never forwarded again.
    Forwarded,
}

/// What the handler works with.
pub(super) struct Handler {
    pub(super) coordinator: Arc<Coordinator>,
    pub(super) keys: Arc<crate::service::keys::Keys>,
    pub(super) replication: Arc<Replication>,
    pub(super) message_bytes_max: usize,
    pub(super) traces: Traces,
    /// Cores that the process may use; 0: nobody tells.
    pub(super) cores: u32,
    pub(super) key_secret: [u8; 32],
    pub(super) id_secrets: IdSecrets,
    /// For calls that go to other nodes or come from them.
    pub(super) id_seal: IdSeal,
    /// What clients may do.
    pub(super) access: Arc<Access>,
}

impl Handler {
    /// Most bytes of answers in one message of a pipeline, and most calls under way on it.
    pub(super) fn pipeline_limits(&self) -> (usize, usize) {
        let config = &self.coordinator.config;
        (config.pipeline_message_bytes, config.pipeline_calls_max)
    }

    /// This node's id, as answers name it.
    pub(super) fn replica_id(&self) -> u32 {
        self.coordinator.router.own().0.into()
    }

    /// The span of a call whose caller names a trace, or none.
    pub(super) fn span(&self, call: &Call, traceparent: &str) -> Span {
        self.traces.of_call(method(call).name(), traceparent, &self.coordinator.env.rng)
    }

    /// Answers a call if that needs no wait.
    pub(super) fn call_now(&self, call: &Call) -> Option<Reply> {
        let answer = || Some(self.answer_at_once(call, Durability::Buffered)?.0);
        self.attempt(method(call), answer, error_of)
    }

    /// An answer that needs no wait, but for the sync of a log block before it is given, where `most` is
    /// [`Durability::Synced`].
    pub(super) fn answer_at_once(&self, call: &Call, most: Durability) -> Option<(Reply, Option<u64>)> {
        match call {
            Call::Get(request) => Some((self.get_now(request)?, None)),
            Call::Update(request) => self.update_now(request, most),
            Call::Touch(request) => self.touch_now(request, most),
            _ => None,
        }
    }

    /// Counts an answer that needs no wait, if there is one. None is tried while the node is not ready.
    pub(super) fn attempt<T>(
        &self,
        method: Method,
        answer: impl FnOnce() -> Option<T>,
        error_of: impl Fn(&T) -> Option<&pb::Error>,
    ) -> Option<T> {
        // Whether the clock can be trusted is asked where it is read.
        if !self.coordinator.readiness.is_ready() {
            return None;
        }
        let began = self.coordinator.env.clock.monotonic();
        answer().inspect(|answer| self.observe(method, error_of(answer), began))
    }

    /// Answers a call.
    pub(super) async fn call(&self, call: Call, timeout: Option<Duration>, hop: Hop) -> Reply {
        let (method, began) = (method(&call), self.coordinator.env.clock.monotonic());
        let reply = self.try_call(call, timeout, hop).await;
        let reply = reply.unwrap_or_else(|failure| Reply::Error(failure.into_error()));
        self.observe(method, error_of(&reply), began);
        reply
    }

    /// Counts a call that has its answer, or an error.
    pub(super) fn observe(&self, method: Method, error: Option<&pb::Error>, began: Duration) {
        let Coordinator { env, counters, .. } = &*self.coordinator;
        let duration = env.clock.monotonic().saturating_sub(began);
        counters.durations().add(method, error.is_none(), duration);
        if let Some(error) = error {
            counters.add_error(&error.reason);
            traces::failed(&error.reason);
        }
    }

    async fn try_call(&self, call: Call, timeout: Option<Duration>, hop: Hop) -> Result<Reply, Failure> {
        let coordinator = &self.coordinator;
        match coordinator.refuse_if_unready() {
            Ok(()) => coordinator.admitted(timeout, |deadline| self.dispatch(call, deadline, hop)).await,
            // A node that stops still says what came of the writes that it took.
            Err(_) if self.has_done(&call) => {
                coordinator.in_time(timeout, |deadline| self.dispatch(call, deadline, hop)).await
            }
            // The node that passed the call on asks the next replica then, and is itself as ready as before.
            Err(_) if hop == Hop::Forwarded => {
                Err(Failure::new(Reason::NoReplica, "the replica takes no calls now"))
            }
            Err(refusal) => Err(refusal),
        }
    }

    /// Whether a call repeats a write that was made here.
    fn has_done(&self, call: &Call) -> bool {
        let options = match call {
            Call::Update(request) => request.options.as_ref(),
            Call::Rotate(request) => request.options.as_ref(),
            // All others may be made at another node, whatever came of them.
            _ => None,
        };
        let Some(key) = options.map(|options| &options.idempotency_key).filter(|key| !key.is_empty()) else {
            return false;
        };
        let (namespace, id) = subject(call);
        self.target(namespace, id).is_ok_and(|target| self.coordinator.has_done(target, key))
    }

    async fn dispatch(&self, call: Call, deadline: Deadline, hop: Hop) -> Result<Reply, Failure> {
        match call {
            Call::BatchGet(request) => self.batch_get(request, deadline, hop).await.map(Reply::BatchGet),
            Call::Create(request) => self.create(request, deadline, hop).await,
            call => self.dispatch_one(call, deadline, hop).await,
        }
    }

    /// A call about one session that is there already.
    pub(super) async fn dispatch_one(
        &self,
        call: Call,
        deadline: Deadline,
        hop: Hop,
    ) -> Result<Reply, Failure> {
        let (namespace, id) = subject(&call);
        let target = self.target(namespace, id)?;
        match self.coordinator.router.place(target.partition) {
            Place::Here => self.serve_here(call, target, deadline).await,
            Place::There(replicas) => self.forward(call, replicas, deadline, hop).await,
        }
    }
}

pub(super) fn error_of(reply: &Reply) -> Option<&pb::Error> {
    if let Reply::Error(error) = reply { Some(error) } else { None }
}

/// The kind of a call, as metrics have it.
pub(super) fn method(call: &Call) -> Method {
    match call {
        Call::Get(_) => Method::Get,
        Call::BatchGet(_) => Method::BatchGet,
        Call::Create(_) => Method::Create,
        Call::Update(_) => Method::Update,
        Call::Touch(_) => Method::Touch,
        Call::Rotate(_) => Method::Rotate,
        Call::Revoke(_) => Method::Revoke,
        Call::Receipt(_) => Method::Receipt,
    }
}

/// Namespace and id of a call about one session.
pub(super) fn subject(call: &Call) -> (&str, &str) {
    match call {
        Call::Get(request) => (&request.namespace, &request.session_id),
        Call::Update(request) => (&request.namespace, &request.session_id),
        Call::Touch(request) => (&request.namespace, &request.session_id),
        Call::Rotate(request) => (&request.namespace, &request.session_id),
        Call::Revoke(request) => (&request.namespace, &request.session_id),
        Call::Receipt(request) => (&request.namespace, &request.session_id),
        Call::Create(_) | Call::BatchGet(_) => ("", ""),
    }
}
