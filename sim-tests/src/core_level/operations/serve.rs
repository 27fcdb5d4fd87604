//! Handles a request on a node with the production coordinator, and converts the outcome to the recorder's
//! types.

use std::sync::Weak;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use parking_lot::Mutex;
use sojourn_node::coordinator::{
    self, CausalToken, Coordinator, LiveSession, Outcome, Place, PrincipalName, ReadAnswer, ReceiptWait, Stop,
};
use sojourn_node::session::{DecodeLimits, Liveness, SessionView, VersionVector};
use sojourn_node::status::{Failure, Reason};

use super::NAMESPACE;
use super::id::id_of;
use super::request::{Call, Request};
use crate::core_level::node::Shared;
use crate::core_level::world::World;
use crate::plan::NodeId;
use crate::record::{Answer, Content, Refusal, Shown};

type Me = Weak<Mutex<World>>;

/// The result of a request, with its causal token.
#[derive(Clone, Debug)]
pub(super) struct Served {
    pub(super) answer: Answer,
    pub(super) token: Option<VersionVector>,
}

/// The outcome of a successful request. Each variant contains the encoded causal token.
enum Done {
    Read(Shown, Bytes),
    Written(Bytes),
    /// A revocation, with its causal token and its receipt token.
    Revoked(Bytes, Bytes),
}

/// Handles a request on `node`. Returns `None` if the node is not ready or has no replica of the partition.
pub(super) async fn serve(me: &Me, node: &Shared, request: Request, timeout: Duration) -> Option<Served> {
    let coordinator = me.upgrade()?.lock().running(node.at())?.coordinator.clone();
    if coordinator.refuse_if_unready().is_err()
        || !node.engine.is_current()
        || !node.membership().takes_calls(node.me.replica)
        || coordinator.place(request.target.partition) != Place::Here
    {
        return None;
    }
    let (is_write, revokes) = (request.is_write(), request.revokes);
    let answered = carry_out(&coordinator, request, Some(timeout));
    let (answer, token) = match answered.await {
        Ok(Done::Read(shown, token)) => (Answer::Read { node: node.node, shown }, token),
        Ok(Done::Written(token)) => (Answer::Acknowledged { node: node.node }, token),
        Ok(Done::Revoked(token, receipt)) => {
            if let (Some(session), Some(revocation)) = (revokes, named(&receipt)) {
                me.upgrade()?.lock().follow_receipt(node.at(), session, revocation);
            }
            (Answer::Acknowledged { node: node.node }, token)
        }
        Err(failure) => {
            // A failure can include a causal token, for example after a partial success.
            let token = failure.fact("causal_token").and_then(|token| URL_SAFE_NO_PAD.decode(token).ok());
            (failed(&failure, is_write, node.node), token.unwrap_or_default().into())
        }
    };
    Some(Served { answer, token: named(&token) })
}

async fn carry_out(
    coordinator: &Coordinator,
    request: Request,
    timeout: Option<Duration>,
) -> Result<Done, Failure> {
    let wait = ReceiptWait::default();
    let receipt = match request.call {
        Call::Session(operation) => {
            let call =
                coordinator::Call { namespace: NAMESPACE, target: request.target, operation: &operation };
            return run(coordinator, call, timeout).await.map(done);
        }
        Call::LogOutEverywhere { principal, options } => {
            let of = PrincipalName { namespace: NAMESPACE, principal: &principal };
            let end = |deadline| coordinator.end_all_sessions(of, None, options, wait, deadline);
            coordinator.admitted(timeout, end).await?
        }
        Call::EndNamespace(options) => {
            let end = |deadline| coordinator.end_namespace(NAMESPACE, options, wait, deadline);
            coordinator.admitted(timeout, end).await?
        }
    };
    Ok(Done::Written(receipt.token))
}

/// Runs the production attempt, and continues with the production driver if the attempt must wait.
async fn run(
    coordinator: &Coordinator,
    call: coordinator::Call<'_>,
    timeout: Option<Duration>,
) -> Result<Outcome, Failure> {
    let wait = match coordinator.attempt(call, ReadAnswer::of) {
        Ok(outcome) => return Ok(outcome),
        Err(Stop::Failed(failure)) => return Err(failure),
        Err(Stop::Wait(wait)) => wait,
    };
    coordinator.admitted(timeout, |deadline| coordinator.resume(call, wait, deadline)).await
}

fn done(outcome: Outcome) -> Done {
    match outcome {
        Outcome::Read(read) => Done::Read(Shown::Live(content(read.session)), read.causal_token),
        Outcome::Created(written)
        | Outcome::Updated(written)
        | Outcome::Touched(written)
        | Outcome::Rotated(written) => Done::Written(written.causal_token),
        Outcome::Revoked(revoked) => Done::Revoked(revoked.causal_token, revoked.receipt.token),
        Outcome::Receipt(receipt) => Done::Written(receipt.token),
    }
}

/// Decodes a causal token to its version vector.
fn named(token: &[u8]) -> Option<VersionVector> {
    CausalToken::decode(token).ok().map(|token| token.vector)
}

/// Converts a coordinator failure to the result that a client would observe.
fn failed(failure: &Failure, is_write: bool, node: NodeId) -> Answer {
    let refusal = match failure.reason() {
        Reason::ConsistencyNotReached => return Answer::Partly { node },
        // For a read, these failures describe the session's state. For a write, they are rejections.
        Reason::SessionNotFound if !is_write => return Answer::Read { node, shown: Shown::Absent },
        Reason::SessionRevoked if !is_write => return Answer::Read { node, shown: Shown::Revoked },
        Reason::SessionRotated if !is_write => return Answer::Read { node, shown: Shown::Rotated },
        // The write may have been applied despite the error.
        Reason::TimedOut | Reason::StoreFailed | Reason::Internal if is_write => return Answer::Unknown,
        Reason::SessionNotFound => Refusal::NotFound,
        Reason::SessionRevoked => Refusal::Revoked,
        Reason::SessionRotated => Refusal::Rotated,
        Reason::SessionAlreadyRotated => Refusal::AlreadyRotated,
        Reason::SessionExists => Refusal::AlreadyExists,
        Reason::NotYet => Refusal::NotYet,
        Reason::InvalidField | Reason::LimitExceeded | Reason::NotAsExpected | Reason::TooManySessions => {
            Refusal::Invalid
        }
        _ => Refusal::Unavailable,
    };
    Answer::Refused(refusal)
}

/// Returns the session state that a reader of this record would observe at `now_ms`.
pub(in crate::core_level) fn shown(state: &Bytes, now_ms: u64) -> Shown {
    let Ok(view) = SessionView::open(state, &DecodeLimits::default()) else { return Shown::Partial };
    match view.liveness(now_ms) {
        Liveness::Partial => Shown::Partial,
        Liveness::Expired => Shown::Absent,
        Liveness::Revoked => Shown::Revoked,
        Liveness::Live => {
            LiveSession::read(view).map_or(Shown::Partial, |session| Shown::Live(content(session)))
        }
    }
}

fn content(session: LiveSession) -> Content {
    let text = |bytes: &Bytes| String::from_utf8_lossy(bytes).into_owned();
    let attributes = session.attributes.iter().map(|(name, value)| (name.clone(), text(&value.bytes)));
    let counter = session.counters.iter().find(|(name, _)| *name == "n").map_or(0, |(_, value)| *value);
    let members = session.sets.iter().filter(|(name, _)| *name == "s").flat_map(|(_, members)| members);
    Content {
        attributes: attributes.collect(),
        counter,
        members: members.map(text).collect(),
        principal: session.auth.as_ref().map(|auth| auth.principal.to_string()),
        id: session.id.map(id_of),
        absolute_deadline_ms: session.absolute_deadline_ms,
        expires_at_ms: session.expires_at_ms,
    }
}
