//! The requests and responses of the admission workload.

use crate::internal::plan::NodeId;
use crate::internal::plan::admission::AdmissionAction;

/// The start or the end of a request that adopts, restores, reads or ends a session of the admission workload.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct AdmissionEvent {
    /// Numbers the workload's requests in the order in which they are sent.
    pub(crate) id: usize,
    pub(crate) race: usize,
    /// The node that the client contacted.
    pub(crate) node: NodeId,
    pub(crate) action: AdmissionAction,
    /// `None` when the request is sent.
    pub(crate) response: Option<AdmissionResponse>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct AdmissionResponse {
    /// `None` if the request may have been forwarded to an unknown node.
    pub(crate) served_by: Option<NodeId>,
    pub(crate) outcome: AdmissionOutcome,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum AdmissionOutcome {
    /// The request succeeded, and its response contains no session.
    Succeeded,
    /// The node returned the session. Each user's copy has one attribute, which is named after that user.
    Live {
        principal: String,
        attributes: Vec<String>,
    },
    Ended {
        reason: String,
    },
    NotFound,
    /// The request may take effect at any time, in part, or never.
    Failed {
        error: String,
    },
}
