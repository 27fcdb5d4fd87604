//! Forwards a request to a node that stores its session. The wire format is that of the public gRPC interface.

pub(crate) mod decode;
pub(crate) mod encode;
mod sealed_ids;

use futures::stream::{FuturesUnordered, StreamExt};
use sojourn_proto::session::v1::pipeline_reply::Reply;
use tracing::Instrument;

pub(crate) use sealed_ids::IdSeal;

use super::{Origin, Response, Service};
use crate::coordinator::{Deadline, Operation};
use crate::session::ReplicaId;
use crate::status::{Failure, Reason};
use crate::telemetry::traces;

impl Service {
    /// Returns the response of the first of these replicas that has one. While one is silent, an idempotent request is
    /// also sent to the next.
    pub(super) async fn forward(
        &self,
        namespace: &str,
        session_id: &str,
        operation: &Operation,
        replicas: Vec<ReplicaId>,
        origin: Origin,
        deadline: Deadline,
    ) -> Result<Response, Failure> {
        if origin == Origin::Peer {
            let message =
                "the call was passed on by a node with another layout; the layouts are about to agree";
            return Err(Failure::new(Reason::NoReplica, message));
        }
        let pass_on = |replica| {
            let mut call = encode::call(namespace, session_id, operation);
            let wait = deadline.left_to_wait(&*self.coordinator.env.clock);
            if self.replication.opens_sealed_ids(replica) {
                self.id_seal.seal_call(&mut call);
            }
            let passed = self.replication.forward(replica, call, wait);
            async move { (replica, passed.instrument(traces::part("forward")).await) }
        };
        let mut refused = None;
        let mut replicas = replicas.into_iter();
        let mut asked = FuturesUnordered::new();
        loop {
            let next = replicas.next();
            asked.extend(next.map(pass_on));
            let patience =
                next.filter(|_| is_idempotent(operation)).map(|replica| self.replication.patience(replica));
            let (replica, outcome) = tokio::select! {
                answered = asked.next() => match answered {
                    Some(answered) => answered,
                    None => break,
                },
                () = tokio::time::sleep(patience.unwrap_or_default()), if patience.is_some() => continue,
            };
            match outcome {
                // It knows another layout than this node, or takes no calls now, and has done nothing.
                Ok(Reply::Error(error)) if error.reason == Reason::NoReplica.as_str() => {
                    refused = Some(Failure::from(error));
                }
                Ok(mut reply) => {
                    self.id_seal.open_reply(&mut reply);
                    return decode::response(reply);
                }
                Err(error) if error.is_unsent() || is_idempotent(operation) => {
                    tracing::debug!(%replica, %error, "could not pass a call on");
                }
                Err(error) => {
                    let message = format!("{error}; the write may have been applied");
                    return Err(Failure::new(Reason::TimedOut, message));
                }
            }
        }
        let unreached = || Failure::new(Reason::NoReplica, "no replica of the session could be reached");
        Err(refused.unwrap_or_else(unreached))
    }
}

/// Whether running an operation at two replicas has the same effect as running it at one.
fn is_idempotent(operation: &Operation) -> bool {
    match operation {
        Operation::Read(_) | Operation::Receipt(_) | Operation::Touch(_) | Operation::Revoke(_) => true,
        Operation::Create(_) | Operation::Update(_) | Operation::Rotate(_) => false,
    }
}
