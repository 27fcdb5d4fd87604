//! Remembers which logins, IDs and values each node has shown, which proves that their writes had reached it.

use std::collections::BTreeSet;

use super::{Oracle, RequestId, TrackedRequest, WritePersistence};
use crate::internal::plan::{NodeId, SessionId, operation_index_from_value};
use crate::internal::record::{
    ObservedSessionContent, ObservedSessionState, RequestResult, RunEvent, SessionIdVersion,
};

/// A response or a probe that showed a live session.
#[derive(Clone, Copy)]
pub(crate) struct LiveObservation<'a> {
    pub(crate) session: SessionId,
    pub(crate) node: NodeId,
    pub(crate) content: &'a ObservedSessionContent,
    /// The client's read, or `None` for a probe.
    pub(crate) request: Option<&'a TrackedRequest>,
    pub(crate) span_us: (u64, u64),
}

/// Evidence that a node had an operation's write.
pub(super) struct Sighting {
    operation: usize,
    span_us: (u64, u64),
}

impl Oracle {
    /// Returns the live session that the latest event shows, if any.
    pub(crate) fn live_observation<'a>(&'a self, event: &'a RunEvent) -> Option<LiveObservation<'a>> {
        let (session, node, state, request) = match event {
            RunEvent::RequestCompleted {
                operation_index,
                is_retry,
                result: RequestResult::Read { node, observed },
            } => {
                let request = self.request((*operation_index, *is_retry))?;
                (request.planned_operation.session, *node, observed, Some(request))
            }
            RunEvent::SessionProbed { node, session, observed_session_state, .. } => {
                (*session, *node, observed_session_state, None)
            }
            _ => return None,
        };
        let ObservedSessionState::Live(content) = state else { return None };
        let from_us = request.map_or(self.earliest_probe_read_start_us(self.now_us), |read| read.sent_at_us);
        Some(LiveObservation { session, node, content, request, span_us: (from_us, self.now_us) })
    }

    /// Returns the writes that an observation must reflect.
    pub(crate) fn writes_required_by(&self, observation: LiveObservation<'_>) -> BTreeSet<RequestId> {
        let LiveObservation { session, node, request, span_us: (from_us, until_us), .. } = observation;
        let mut required = self.local_writes_node_must_retain(session, node, from_us, until_us);
        if let Some(read) = request {
            required.extend(&read.writes_covered_by_token);
            required.extend(self.writes_visible_to_quorum(read, node));
        }
        required
    }

    pub(super) fn record_sighting(&mut self, event: &RunEvent) {
        let Some(LiveObservation { session, node, content, span_us, .. }) = self.live_observation(event)
        else {
            return;
        };
        let rotation = match content.current_id {
            Some(SessionIdVersion::FromRotation(operation)) => Some(operation),
            _ => None,
        };
        let writers =
            content.attributes.values().filter_map(|value| operation_index_from_value(value.as_bytes()));
        let operations = writers.chain(rotation).chain(content.login.map(|login| login.operation_index));
        let new: Vec<_> = operations
            .filter(|operation| !self.has_shown(node, session, *operation, (self.now_us, self.now_us)))
            .map(|operation| Sighting { operation, span_us })
            .collect();
        self.sightings.entry((session, node)).or_default().extend(new);
    }

    /// Returns whether `node` must have a write throughout `span_us`, because it applied or showed it earlier.
    pub(crate) fn must_node_have(&self, node: NodeId, write: &TrackedRequest, span_us: (u64, u64)) -> bool {
        self.has_applied(node, write, span_us)
            || self.has_shown(node, write.planned_operation.session, write.id.0, span_us)
    }

    /// Returns whether `node` accepted a write before `from_us`, and must still have it at `until_us`.
    pub(crate) fn has_applied(
        &self,
        node: NodeId,
        write: &TrackedRequest,
        (from_us, until_us): (u64, u64),
    ) -> bool {
        write.write_node_and_response_time_us().is_some_and(|(applying_node, applied_us)| {
            applying_node == node
                && applied_us < from_us
                && self.cluster_history().must_retain_write(
                    node,
                    write.persistence(),
                    (write.sent_at_us, applied_us),
                    until_us,
                )
        })
    }

    fn has_shown(
        &self,
        node: NodeId,
        session: SessionId,
        operation: usize,
        (from_us, until_us): (u64, u64),
    ) -> bool {
        self.sightings.get(&(session, node)).into_iter().flatten().any(|sighting| {
            sighting.operation == operation
                && sighting.span_us.1 < from_us
                && self.cluster_history().must_retain_write(
                    node,
                    WritePersistence::AwaitingCheckpoint,
                    sighting.span_us,
                    until_us,
                )
        })
    }
}
