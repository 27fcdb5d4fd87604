//! The messages that the nodes of a region exchange.

use std::collections::BTreeMap;

use sojourn_model::session::ReplicaId;

use super::{Backlogs, InSyncSet, NodeFault};
use crate::vectors::PartitionVectors;

/// The faults that one node observes, which may include its own. `Unspecified` marks a node that has
/// recovered, but not for long enough.
pub(crate) type Faults = BTreeMap<ReplicaId, NodeFault>;

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Message {
    Report(Report),
    Request(LeaseRequest),
    Grant(LeaseGrant),
}

/// The first message on a link, which is sent again after each change. Links are ordered, so it applies to
/// the grants and acknowledgments that follow it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Report {
    pub(crate) set: InSyncSet,
    pub(crate) faults: Faults,
    pub(crate) backlogs: Backlogs,
    /// Whether the sender has acknowledged entries of the recipient that it has not applied yet.
    pub(crate) has_deferred_entries: bool,
    /// Whether the sender has begun to shut down.
    pub(crate) is_stopping: bool,
}

/// Asks another node of the region for a lease, which permits the sender to serve Redis reads from its own
/// copy.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct LeaseRequest {
    /// The send time on the sender's monotonic clock, in microseconds.
    pub sent_at_us: u64,
    /// The ID of the sender's claim to be a partition owner, that is, the replica that commits a partition's
    /// Redis writes. 0 if the sender has no claim.
    pub partition_ownership_claim_id: u64,
    /// The sender's version vector for each partition in which it is missing writes. Until those writes
    /// arrive, the sender cannot use the read lease that it already has.
    pub vectors_of_lagging_partitions: PartitionVectors,
}

/// The response to a [`LeaseRequest`].
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct LeaseGrant {
    /// The `sent_at_us` of the lease request. The lease's validity starts at that time, so a slow response
    /// cannot extend it.
    pub request_sent_at_us: u64,
    /// Whether the granting node is unable to open connections to the requester. If so, it cannot forward
    /// Redis writes there, so the requester must not own partitions.
    pub cannot_dial_requester: bool,
    /// How many times the granting node has continued without the requester.
    pub times_requester_was_down: u64,
    /// Whether the requester gets the lease, which lets it serve Redis reads from its own copy. Only members of
    /// the in-sync set do.
    pub is_granted: bool,
    /// Acknowledges that the requester has claimed the right to commit Redis writes. The value is the ID of
    /// the requester's claim as the granting node knew it before this request, or 0 if it knew of no claim.
    pub acked_partition_ownership_claim_id: u64,
    /// The ID of the granting node's claim to be a partition owner, that is, the replica that commits a
    /// partition's Redis writes. 0 if it has no claim.
    pub grantor_partition_claim_id: u64,
    /// The version of the layout (assignment of partitions to nodes) that the lease's grantor currently uses
    /// for reads.
    pub layout_version: u64,
    /// A hash of the region's partition assignment, as known to the node that grants this lease. The
    /// recipient compares it with its own hash.
    pub region_placement_hash: u64,
    /// The writes from this region that the requester must apply before the lease lets it serve reads from
    /// its own copy. Omits the writes that earlier grants on this connection already listed.
    pub writes_required_before_use: PartitionVectors,
}
