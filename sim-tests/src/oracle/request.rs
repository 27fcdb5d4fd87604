//! A single client request and its result, as the invariant checks track it.

use std::collections::BTreeSet;

use super::cluster_history::WritePersistence;
use crate::internal::plan::{Action, Durability, NodeId, PlannedOperation};
use crate::internal::record::{
    ObservedSessionContent, ObservedSessionState, RequestRejectionReason, SessionIdVersion,
};

/// Identifies a request as `(operation index in the plan, is_retry)`. A planned operation has up to two
/// requests: the original and one retry.
pub(crate) type RequestId = (usize, bool);

/// The status of a request: pending, or completed with a result.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum RequestStatus {
    /// The request has not completed yet.
    Pending,
    /// The given node applied the write, and the write met its consistency level and durability.
    Acknowledged(NodeId),
    /// The given node applied the write, but too few replicas confirmed it in time.
    AppliedWithoutQuorumOn(NodeId),
    /// The given node served the read, and returned the given session state.
    Read(NodeId, ObservedSessionState),
    /// The request was rejected and had no effect.
    Rejected(RequestRejectionReason),
    /// The client does not know the outcome, for example after a timeout. The request may still take effect.
    OutcomeUnknown,
    /// The request succeeded on an unknown node.
    Succeeded,
}

/// A request that a client has sent, with its timing and status.
#[derive(Clone, Debug)]
pub(crate) struct TrackedRequest {
    pub(crate) id: RequestId,
    pub(crate) planned_operation: PlannedOperation,
    /// The session ID that the client sent with the request.
    pub(crate) presented_session_id: SessionIdVersion,
    pub(crate) sent_at_us: u64,
    pub(crate) completed_at_us: Option<u64>,
    pub(crate) status: RequestStatus,
    /// The earlier writes that this request must see, because the causal token that it sent includes them.
    pub(crate) writes_covered_by_token: BTreeSet<RequestId>,
}

impl TrackedRequest {
    pub(crate) fn action(&self) -> Action {
        self.planned_operation.action
    }

    /// Returns the user whom the request logs in, if any.
    pub(crate) fn login_principal(&self) -> Option<u8> {
        self.action().login()?.principal
    }

    /// Returns whether this request's operation wrote the login that `content` shows.
    pub(crate) fn wrote_login_of(&self, content: &ObservedSessionContent) -> bool {
        content.login.is_some_and(|login| {
            login.operation_index == self.id.0 && Some(login.privileges) == self.action().login()
        })
    }

    /// Returns the latest time at which the request may have been handled.
    pub(crate) fn latest_effect_us(&self) -> u64 {
        self.completed_at_us.filter(|_| self.status != RequestStatus::OutcomeUnknown).unwrap_or(u64::MAX)
    }

    /// Returns whether the request may have changed anything, which is true of every write that was not
    /// rejected.
    pub(crate) fn may_have_effect(&self) -> bool {
        self.planned_operation.action.is_write() && !matches!(self.status, RequestStatus::Rejected(_))
    }

    /// Returns the node that applied the write and the time of the response, if the write is known to have
    /// been applied.
    pub(crate) fn write_node_and_response_time_us(&self) -> Option<(NodeId, u64)> {
        match self.status {
            RequestStatus::Acknowledged(node) | RequestStatus::AppliedWithoutQuorumOn(node) => {
                Some((node, self.completed_at_us?))
            }
            _ => None,
        }
    }

    /// Returns the acknowledging node and the time of the response, if the write was acknowledged.
    pub(crate) fn acknowledging_node_and_time(&self) -> Option<(NodeId, u64)> {
        self.write_node_and_response_time_us()
            .filter(|_| matches!(self.status, RequestStatus::Acknowledged(_)))
    }

    /// Returns how durably the responding node is known to have stored the write.
    pub(crate) fn persistence(&self) -> WritePersistence {
        match (self.planned_operation.durability, &self.status) {
            (Durability::Synced, RequestStatus::Acknowledged(_)) => WritePersistence::Synced,
            _ => WritePersistence::AwaitingLogSync,
        }
    }

    /// Returns whether the write is known to have been applied before `at_us`.
    pub(crate) fn was_applied_before(&self, at_us: u64) -> bool {
        self.write_node_and_response_time_us().is_some_and(|(_, completed_us)| completed_us < at_us)
    }
}
