//! Sends one request over the pipeline streams: chooses the node for each attempt, and classifies the
//! outcome.

mod elsewhere;
mod hedge;

use std::sync::Arc;
use std::time::Duration;

use sojourn_proto::session::v1::Changes;
use sojourn_proto::session::v1::pipeline_call::Call;
use sojourn_proto::session::v1::pipeline_reply::Reply;
use tokio::time::Instant;

use super::node::Node;
use super::routes::Routes;
use super::{Client, Inner, Settings};
use crate::error::{Error, from_wire};
use crate::next_node::{Attempts, Limits, Problem, ask_in_turn};
use crate::pipeline::Failure;
use crate::routing::Place;
use crate::runtime;

/// The maximum amount by which the node's timeout is shorter than the client's, in milliseconds. The margin
/// lets the node's more informative error arrive before the client gives up.
const ANSWER_MARGIN_MS_MAX: u128 = 50;

/// A request and the failover state that it keeps between attempts.
struct Search<'c> {
    inner: &'c Inner,
    place: Place,
    call: Call,
    settings: Settings,
    /// True if the request may be retried at another node after an unknown outcome.
    is_repeatable: bool,
    routes: Arc<Routes>,
    spread: usize,
    /// The indexes in `routes` of the nodes that have already been tried.
    tried: Vec<usize>,
    pinned: Option<Pinned>,
}

/// The node that must receive all retries of a write with an unknown outcome. No other node knows the write's
/// idempotency key.
struct Pinned {
    node: Arc<Node>,
    incarnation: Option<u32>,
}

impl Client {
    /// Sends a request to the preferred node for `target`, and retries or fails over if that node fails.
    pub(crate) async fn call(&self, place: Place, call: Call, settings: Settings) -> Result<Reply, Error> {
        let inner = &*self.inner;
        let limits = Limits {
            attempts_max: inner.config.retries_max.saturating_add(1),
            deadline: Some(settings.deadline),
            pauses: Some(inner.pauses(inner.config.backoff_max_ms)),
        };
        let mut search = Search {
            inner,
            place,
            is_repeatable: may_be_repeated_elsewhere(&call),
            call,
            settings,
            routes: inner.routes(),
            spread: inner.next_spread(),
            tried: Vec::new(),
            pinned: None,
        };
        ask_in_turn(limits, &mut search).await
    }
}

impl Attempts for Search<'_> {
    type Answer = Reply;

    async fn attempt(&mut self, number: u32) -> Result<Reply, Problem> {
        if number > 1 {
            self.take_newest_layout();
        }
        let (node, only_for) = match &self.pinned {
            Some(pinned) => (Arc::clone(&pinned.node), pinned.incarnation),
            None => {
                let (index, node) = self.next().ok_or_else(Problem::no_node)?;
                self.tried.push(index);
                (node, None)
            }
        };
        let answer = if self.is_hedged() {
            let other = || self.next().map(|(_, node)| node);
            self.inner.ask_either(&node, other, &self.call, self.settings).await
        } else {
            self.inner.ask(&node, only_for, &self.call, self.settings).await
        };
        match answer {
            Err(Problem::Final(error)) if self.pinned.is_none() => self.ask_elsewhere(error).await,
            Err(Problem::Unknown(error, _)) if self.is_repeatable => Err(Problem::of(error)),
            Err(Problem::Unknown(doubt, incarnation)) => {
                // The write may have been applied, and another node would apply it a second time. Send all
                // further attempts to this node.
                self.pinned = Some(Pinned { node, incarnation });
                Err(Problem::Unknown(doubt, incarnation))
            }
            answer => answer,
        }
    }
}

impl Search<'_> {
    /// Switches to the latest layout. Clears `tried_nodes` if the layout has changed, because node indexes
    /// differ between layouts.
    ///
    /// The pinned node is not looked up again. If its address has changed, it has restarted and cannot
    /// recognize the write.
    fn take_newest_layout(&mut self) {
        let newest = self.inner.routes();
        if !Arc::ptr_eq(&newest, &self.routes) {
            (self.routes, self.tried) = (newest, Vec::new());
        }
    }

    /// Returns the most preferred node that has not been tried. If all nodes have been tried, returns the
    /// most preferred one again.
    fn next(&self) -> Option<(usize, Arc<Node>)> {
        let failures = |node: &Node| node.health.failures(self.is_repeatable, || self.inner.since_start());
        let (index, node) = self.routes.choose(self.place, self.spread, &self.tried, failures)?;
        Some((index, Arc::clone(node)))
    }

    /// Returns true if the request may also be sent to a second node when the first seems unresponsive.
    fn is_hedged(&self) -> bool {
        is_harmless_twice(&self.call)
            && self.settings.is_local
            && self.pinned.is_none()
            && self.inner.config.retries_max > 0
    }
}

impl Inner {
    /// Makes one attempt at `node`, and updates the node's health. If `required_incarnation` is set, the
    /// request is sent only to that incarnation of the node.
    async fn ask(
        &self,
        node: &Node,
        only_for: Option<u32>,
        call: &Call,
        settings: Settings,
    ) -> Result<Reply, Problem> {
        let Some(pipeline) = node.pipeline() else {
            return Err(Problem::of(Error::unavailable("no stream to the node is available")));
        };
        let before = pipeline.answers();
        let (give_up_at, timeout_ms) = self.attempt_window(settings);
        let failure = match pipeline.call(call.clone(), only_for, timeout_ms, give_up_at).await {
            Ok(Reply::Error(error)) => {
                let error = from_wire(error);
                if is_about_the_node(&error) {
                    node.health.failed(self.since_start(), error.retry_after_ms());
                }
                return Err(match is_write(call) {
                    true => Problem::of_write(error, pipeline.incarnation()),
                    false => Problem::of(error),
                });
            }
            Ok(reply) => {
                node.health.succeeded();
                return Ok(reply);
            }
            Err(failure) => failure,
        };
        let problem = match failure {
            Failure::Unknown(error) if is_write(call) => Problem::in_doubt(error, pipeline.incarnation()),
            Failure::Unknown(error) | Failure::NotDone(error) => Problem::of(error),
        };
        // If the node responded to other requests in the meantime, it is slow on this request but not down.
        let silent = pipeline.is_closed() || pipeline.answers() == before;
        if silent && !matches!(problem, Problem::Final(_)) {
            node.health.failed(self.since_start(), 0);
        }
        Err(problem)
    }

    /// Returns the client's deadline for one attempt, and the slightly shorter timeout to send to the node,
    /// in milliseconds.
    fn attempt_window(&self, settings: Settings) -> (Instant, u32) {
        let now = runtime::now();
        let whole = settings.deadline.saturating_duration_since(now);
        let attempt = Duration::from_millis(self.config.attempt_timeout_ms.into());
        let window = if settings.waits { whole } else { whole.min(attempt) };
        let window_ms = window.as_millis();
        let told_ms = window_ms - (window_ms / 10).min(ANSWER_MARGIN_MS_MAX);
        // Send at least 1, because 0 selects the node's default timeout.
        (now + window, u32::try_from(told_ms).unwrap_or(u32::MAX).max(1))
    }
}

fn is_write(call: &Call) -> bool {
    !matches!(call, Call::Get(_) | Call::BatchGet(_) | Call::Receipt(_))
}

/// Returns true if the error shows that the node cannot currently serve other requests either.
fn is_about_the_node(error: &Error) -> bool {
    matches!(error.reason(), "NOT_READY" | "OVERLOADED" | "STORE_FAILED")
}

/// Returns true if `changes` modifies no attributes, counters or sets. It may contain a login, because a
/// repeated login has the same effect and yields the same ID.
fn changes_no_content(changes: &Changes) -> bool {
    let Changes { set_attributes, remove_attributes, add_counters, change_sets, .. } = changes;
    set_attributes.is_empty()
        && remove_attributes.is_empty()
        && add_counters.is_empty()
        && change_sets.is_empty()
}

/// Returns true if a request may be sent to two nodes concurrently.
///
/// Logins are excluded. If a policy limits the number of sessions per principal, the duplicate could revoke
/// the first session.
fn is_harmless_twice(call: &Call) -> bool {
    match call {
        Call::Create(create) => {
            let logs_in = create.changes.as_ref().is_some_and(|changes| changes.set_auth.is_some());
            !logs_in && may_be_repeated_elsewhere(call)
        }
        Call::Rotate(_) => false,
        call => may_be_repeated_elsewhere(call),
    }
}

/// Returns true if a request with an unknown outcome may be retried at another node.
///
/// Only the node that applied a write knows its idempotency key, so the write itself must be idempotent. A
/// repeated `Create` with a generated ID is harmless, because it creates a separate session.
fn may_be_repeated_elsewhere(call: &Call) -> bool {
    match call {
        Call::Get(_) | Call::BatchGet(_) | Call::Touch(_) | Call::Revoke(_) | Call::Receipt(_) => true,
        Call::Create(create) => create.adopted_session_id.is_empty(),
        Call::Rotate(rotate) => rotate.changes.as_ref().is_none_or(changes_no_content),
        Call::Update(_) => false,
    }
}
