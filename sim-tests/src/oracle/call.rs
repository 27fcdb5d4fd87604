//! The oracle's record of a single request and its result.

use std::collections::BTreeSet;

use super::nodes::Custody;
use crate::plan::{Durability, NodeId, PlannedOperation};
use crate::record::{IdName, Refusal, Shown};

/// Identifies a request by its operation's index in the plan, and by whether it is that operation's retry.
pub(crate) type CallId = (usize, bool);

/// The status of a request: pending, or completed with a result.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Fate {
    /// The request has not completed yet.
    Pending,
    /// This node applied the write, which met its consistency level and durability.
    Acknowledged(NodeId),
    /// This node applied the write, but too few replicas confirmed it in time.
    Partly(NodeId),
    /// This node served the read and returned this state.
    Read(NodeId, Shown),
    /// The request was rejected and had no effect.
    Refused(Refusal),
    /// The request timed out, and may still take effect.
    Unknown,
}

/// A request that a client has sent, with its timing and status.
#[derive(Clone, Debug)]
pub(crate) struct Call {
    pub(crate) id: CallId,
    pub(crate) planned: PlannedOperation,
    /// The session ID that the request presented.
    pub(crate) shows: IdName,
    pub(crate) invoked_us: u64,
    pub(crate) answered_us: Option<u64>,
    pub(crate) fate: Fate,
    /// The writes that the request's causal token is known to cover.
    pub(crate) covered: BTreeSet<CallId>,
}

impl Call {
    /// Returns whether the request may have changed anything, which is true of every write that was not
    /// rejected.
    pub(crate) fn may_have_effect(&self) -> bool {
        self.planned.action.is_write() && !matches!(self.fate, Fate::Refused(_))
    }

    /// Returns the node that applied the write and the time of the response, if the write is known to have
    /// been applied.
    pub(crate) fn made(&self) -> Option<(NodeId, u64)> {
        match self.fate {
            Fate::Acknowledged(node) | Fate::Partly(node) => Some((node, self.answered_us?)),
            _ => None,
        }
    }

    /// Returns the acknowledging node and the time of the response, if the write was acknowledged.
    pub(crate) fn acknowledged(&self) -> Option<(NodeId, u64)> {
        self.made().filter(|_| matches!(self.fate, Fate::Acknowledged(_)))
    }

    /// Returns how durably the responding node is known to have stored the write.
    pub(crate) fn custody(&self) -> Custody {
        match (self.planned.durability, &self.fate) {
            (Durability::Synced, Fate::Acknowledged(_)) => Custody::Synced,
            _ => Custody::Logged,
        }
    }

    /// Returns whether the write is known to have been applied before `at_us`.
    pub(crate) fn ended_before(&self, at_us: u64) -> bool {
        self.made().is_some_and(|(_, answered_us)| answered_us < at_us)
    }
}
