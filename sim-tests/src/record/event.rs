//! The events that both simulation levels record, and the outcome of a run.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use super::{AdmissionEvent, RedisReply, RedisRequest, RedisRequestCounts};
use crate::internal::plan::{FaultClass, NodeId, Privileges, SessionId};

/// The sentinel that is recorded instead of a session's state hash if the node has lost the session to disk
/// corruption.
pub const LOST_RECORD_SENTINEL_HASH: u128 = 1;

/// A phase of a simulated run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum RecordedSimulationPhase {
    /// The cluster is up, and clients send requests while faults are injected.
    Chaos,
    /// All faults have ended, and the replicas are converging.
    Heal,
    /// New requests are sent in every region, and must succeed.
    LivenessCheck,
    /// Every session is read from each of its replicas, and the results are compared.
    ReplicaComparison,
}

/// The lifecycle state of a simulated node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum NodeState {
    /// The node is running and ready to serve requests.
    Up,
    /// The node is running, but reports that it is not ready.
    Unready,
    /// The node has lost power, was killed, or has shut down gracefully.
    Down,
    /// The node is suspended, and will resume later.
    Paused,
    /// The node has exited with an error, because it shut itself down or the cluster rejected it.
    Exited,
    /// The node has been removed from the cluster.
    Removed,
}

/// The part of its disk contents that a node has permanently lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum DiskLoss {
    /// The node lost the writes that it had not synced.
    UnsyncedWrites,
    /// Disk corruption, which the node can detect, destroyed at most one stored record, such as a session.
    OneRecord,
    /// The node lost its whole disk.
    WholeDisk,
    /// The node restarted from a backup of its disk, and lost everything written since that backup.
    WritesSinceBackup {
        /// The index in the plan of the fault that restored the backup. The backup was taken when that fault
        /// started.
        restore_fault_index: usize,
    },
}

/// Identifies one of a session's IDs by the request that created it. The secret ID itself is never recorded.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum SessionIdVersion {
    /// The ID that the session was created with.
    #[default]
    Original,
    /// A new session ID that replaced an earlier one. The value is the index, in the test plan, of the
    /// operation that changed the ID.
    FromRotation(usize),
}

impl fmt::Display for SessionIdVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Original => f.write_str("the original ID"),
            Self::FromRotation(operation) => write!(f, "the ID from request {operation}"),
        }
    }
}

/// The login that a session or an access token shows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct ObservedLogin {
    /// The index in the plan of the operation that wrote the login.
    pub operation_index: usize,
    /// The user, level and roles.
    pub privileges: Privileges,
}

/// The content of a live session, as a reader sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct ObservedSessionContent {
    /// The session's attribute values, by name.
    pub attributes: BTreeMap<String, String>,
    /// The value of the session's only counter (`n`), or 0 if the counter does not exist.
    pub counter: i64,
    /// The members of the session's only set (`s`).
    pub set_members: BTreeSet<String>,
    /// The user (principal) who is logged in, if any.
    pub principal: Option<String>,
    /// The details of that login.
    pub login: Option<ObservedLogin>,
    /// The session's current ID, if the node revealed it.
    pub current_id: Option<SessionIdVersion>,
    /// The absolute deadline that the node reports, in milliseconds since the Unix epoch.
    pub absolute_deadline_ms: u64,
    /// The earlier of the idle and absolute deadlines, in milliseconds since the Unix epoch.
    pub expires_at_ms: u64,
}

/// The state of a session, as one replica reports it.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum ObservedSessionState {
    /// The session is live and has this content.
    Live(ObservedSessionContent),
    /// The session was revoked.
    Revoked,
    /// The session ID that the read used is no longer accepted, because a rotation has replaced it with a new
    /// ID.
    IdRotated,
    /// The session does not exist or has expired. Nodes do not distinguish the two cases.
    Absent,
    /// The replica has received only some of the session's writes, and knows that its record is incomplete.
    MissingSomeWrites,
}

/// The reason why a request was rejected. A rejected request is guaranteed to have had no effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum RequestRejectionReason {
    /// The session does not exist or has expired.
    NotFound,
    /// The session was revoked.
    Revoked,
    /// The request's session ID is no longer accepted, because a rotation has replaced it with a new ID.
    IdRotated,
    /// The request tried to replace (rotate) a session ID that has already been replaced. The old ID is still
    /// accepted during its grace period, but cannot be rotated a second time.
    SessionIdAlreadyRotatedOnce,
    /// The session to create already exists.
    AlreadyExists,
    /// The request timed out while the node was waiting for the earlier writes that its causal token requires
    /// (`NOT_YET`).
    ReplicaBehindCausalToken,
    /// The node was not ready, or the client could not reach any node and never sent the request.
    Unavailable,
    /// The request itself was invalid.
    InvalidRequest,
}

/// The result of a request, as the client sees it.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum RequestResult {
    /// The write was applied, and met its consistency level and durability.
    Acknowledged {
        /// The node that applied the write.
        node: NodeId,
    },
    /// The write was applied, but too few replicas confirmed it in time. It is not rolled back.
    AppliedButUnconfirmed {
        /// The node that applied the write.
        node: NodeId,
    },
    /// The read was served.
    Read {
        /// The node that served the read.
        node: NodeId,
        /// The session state that the node returned.
        observed: ObservedSessionState,
    },
    /// The request was rejected and had no effect.
    Rejected(RequestRejectionReason),
    /// The client does not know whether the request took effect, for example after a timeout.
    OutcomeUnknown,
    /// The request succeeded, and its response does not name a node.
    Succeeded,
}

/// A snapshot of a node's internal state, which the simulator takes periodically for the invariant checks.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct NodeSample {
    /// For each partition that the node stores, a hash of all of its records.
    pub digests_by_partition: BTreeMap<u16, u128>,
    /// The number of records in all of the node's partitions.
    pub record_count: u64,
    /// The size of the node's largest per-peer replication buffer, in bytes.
    pub largest_peer_buffer_bytes: u64,
    /// The total size of the replicated writes that the node has not applied yet because their timestamps are
    /// too far in the future, in bytes.
    pub deferred_write_bytes: u64,
    /// The node's wall clock minus true time, in milliseconds.
    pub clock_offset_ms: i64,
    /// The version number (epoch) of the node's cluster membership, and a hash of that membership.
    pub membership_epoch_and_hash: (u64, u64),
    /// Whether partitions are being moved to new replicas that do not have all of their data yet.
    pub is_rebalancing: bool,
    /// The number of bytes of gossip (anti-entropy) messages that the node has sent since it started. It is
    /// `None` if only the core logic is simulated, because these messages are then not encoded.
    pub sent_gossip_bytes: Option<u64>,
    /// The number of peers that the node is connected to. Always 0 in simulations that run only the core
    /// logic instead of the full server.
    pub connected_peer_count: usize,
}

/// How far a node has caught up with one region's writes, as reported by that node.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct RegionReplicationProgress {
    /// The name of the region.
    pub region: String,
    /// The time up to which the node reports having received every write from the region's `replicas`, in
    /// microseconds since the start of the run.
    pub caught_up_to_us: u64,
    /// The replicas in the region whose writes the node reports having received.
    pub replicas: Vec<NodeId>,
}

/// An event that a client received from the change feed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum FeedEvent {
    /// An attribute was written.
    AttributeWritten {
        /// The index in the plan of the operation that wrote the attribute.
        operation_index: usize,
        /// The ID of the replica that accepted the write.
        replica_id: u32,
        /// The time of the write according to the accepting replica's clock, in milliseconds since the Unix
        /// epoch.
        at_ms: u64,
    },
    /// A single session was revoked.
    Revoked {
        /// The revoked session.
        session: SessionId,
    },
    /// The change feed reported a gap: some writes to the partition cannot be delivered to the client.
    WritesMissed,
}

impl FeedEvent {
    /// A write whose value, which identifies the operation, an erasure has removed. The released enum cannot grow.
    pub(crate) const ERASED_WRITE: Self =
        Self::AttributeWritten { operation_index: usize::MAX, replica_id: 0, at_ms: 0 };
}

/// An event in a simulated run, which is recorded and checked against the invariants.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum RunEvent {
    /// The run entered a new phase.
    PhaseStarted(RecordedSimulationPhase),
    /// A client sent a request.
    RequestSent {
        /// The operation's index in the plan. An index past the end of the plan identifies a request that
        /// checks recovery after all faults have ended.
        operation_index: usize,
        /// Whether this request is a deliberate retry. The simulation sends some operations twice, and this
        /// is true for the second request.
        is_retry: bool,
        /// The session ID that the client sent with the request.
        presented_id: SessionIdVersion,
    },
    /// A client received the response to a request, or stopped waiting for it.
    RequestCompleted {
        /// The operation's index in the plan.
        operation_index: usize,
        /// Whether this is the second request for an operation that the simulated client deliberately sends
        /// twice.
        is_retry: bool,
        /// The result that the client saw.
        result: RequestResult,
    },
    /// A Redis client sent a request.
    RedisRequestSent(RedisRequest),
    /// A Redis client received the reply to a request, or stopped waiting for it.
    RedisRequestCompleted {
        /// The request's ID.
        id: usize,
        /// The reply, or the reason why the request failed.
        reply: RedisReply,
    },
    /// A node's state changed.
    NodeStateChanged {
        /// The node whose state changed.
        node: NodeId,
        /// The lifecycle state that the node has entered, such as `Down`.
        state: NodeState,
    },
    /// A node lost some or all of its disk contents.
    DiskDataLost {
        /// The node that lost data.
        node: NodeId,
        /// The data that the node lost, such as its unsynced writes or its whole disk.
        loss: DiskLoss,
    },
    /// A node finished draining: it reported that the other replicas have all of its data, so it may delete
    /// its own copy.
    HandoverCompleted {
        /// The drained node.
        node: NodeId,
    },
    /// A planned fault was injected. There is no such event for a fault that was skipped, for example because
    /// its node was already down.
    FaultStarted {
        /// The fault's index in the plan.
        fault_index: usize,
        /// The kind of fault.
        class: FaultClass,
    },
    /// A fault had its first observable effect, such as dropping a message or making a node read a wrong
    /// time. This event is recorded at most once per fault.
    FaultTookEffect {
        /// The fault's index in the plan.
        fault_index: usize,
        /// The kind of fault.
        class: FaultClass,
    },
    /// A fault ended.
    FaultEnded {
        /// The fault's index in the plan.
        fault_index: usize,
        /// The kind of fault.
        class: FaultClass,
    },
    /// The simulator inspected one replica's state of a session, outside of the planned requests.
    SessionProbed {
        /// The node whose copy of the session was inspected.
        node: NodeId,
        /// The session that was inspected.
        session: SessionId,
        /// The session's state as the node would report it to a client. Expiry is judged by the node's own
        /// clock.
        observed_session_state: ObservedSessionState,
        /// A hash of the encoded session state. It is 0 if the node has no record of the session, and
        /// [`LOST_RECORD_SENTINEL_HASH`] if the node has lost the record to disk corruption.
        state_hash: u128,
    },
    /// A node reported that every replica in one region has applied a session's revocation.
    RevocationConfirmedInRegion {
        /// The node that reported the revocation as applied.
        node: NodeId,
        /// The revoked session.
        session: SessionId,
        /// The name of the region that applied the revocation.
        region: String,
        /// The region's replicas that were reported to have applied the revocation.
        replicas: Vec<NodeId>,
    },
    /// A node returned a live session, and reported how far it has caught up with each region's writes.
    ReplicationProgressReported {
        /// The node that reported its replication progress.
        node: NodeId,
        /// The session that the node reports as live.
        session: SessionId,
        /// How far the node has caught up with each region's writes. A region is omitted if its progress is
        /// unknown.
        regions: Vec<RegionReplicationProgress>,
    },
    /// A region's change feed delivered an event.
    FeedEventReceived {
        /// The region's index in the plan.
        region: usize,
        /// The partition that the event belongs to.
        partition: u32,
        /// The event that the feed delivered.
        event: FeedEvent,
    },
    /// The simulator took a snapshot of a node's internal state.
    NodeStateSampled {
        /// The node whose state was captured.
        node: NodeId,
        /// The snapshot of the node's state.
        sample: NodeSample,
    },
    /// A node accepted a write, and assigned it a unique ID and a timestamp.
    WriteTimestamped {
        /// The node that accepted the write.
        node: NodeId,
        /// The replica ID that the cluster assigned to the node.
        replica_id: u16,
        /// A number that increases each time the node starts.
        incarnation: u32,
        /// The partition that was written.
        partition: u16,
        /// The write's sequence number. It counts the writes to this partition that the node has accepted
        /// since it started.
        sequence_number: u64,
        /// The write's hybrid logical clock timestamp.
        hlc_timestamp: u64,
    },
    /// A node rejected a malformed or forged log entry from a peer.
    InvalidEntryRejected {
        /// The node that rejected the entry.
        node: NodeId,
    },
    /// A node accepted or forwarded a malformed or forged log entry. The entry's content appeared in a stored
    /// record, a replication message or a response.
    InvalidEntryPropagated {
        /// The node that accepted or forwarded the entry.
        node: NodeId,
    },
    /// A removed, cloned or wiped node was admitted to the cluster, or served a request.
    IllegitimateNodeAccepted {
        /// The node that the cluster should have rejected.
        node: NodeId,
    },
    /// The run ended early because the replicas could not converge in time. A faulty clock gave some writes
    /// timestamps far in the future, and nodes defer applying such writes.
    EndedEarlyWithDeferredWrites,
    /// The simulator's own code detected an invariant violation, as opposed to an invariant check on the
    /// recorded events.
    ViolationDetected {
        /// The ID of the violated invariant, such as `I6`.
        invariant: &'static str,
        /// A description of the violation.
        detail: String,
    },
    /// A node reported why a session has ended.
    EndingReported {
        /// The reporting node, if it is known.
        node: Option<NodeId>,
        /// The ended session.
        session: SessionId,
        /// The `revoke_reason`.
        reason: String,
        /// When the node was asked, in microseconds.
        asked_at_us: u64,
    },
    /// A client received an access token.
    TokenIssued {
        /// The index in the plan of the operation that requested the token.
        operation_index: usize,
        /// The login in the token's claims.
        login: ObservedLogin,
    },
    /// A node reported whether an access token is active.
    TokenIntrospected {
        /// The reporting node.
        node: NodeId,
        /// The index in the plan of the operation that requested the token.
        issued_by: usize,
        /// The node's verdict.
        is_active: bool,
        /// When the node was asked, in microseconds.
        asked_at_us: u64,
    },
    /// A new node started in order to join the cluster. Only the full level records this event.
    NodeAdded {
        /// The new node.
        node: NodeId,
        /// The index of its region in the plan.
        region_index: usize,
    },
    /// The clocks of all nodes skipped ahead together, as if the whole cluster had been suspended.
    TimeSkipped {
        /// The skipped time, in milliseconds.
        by_ms: u64,
    },
    /// A node was asked to shut down gracefully. Only the full level records this event.
    ShutdownRequested {
        /// The node that will stop.
        node: NodeId,
    },
    /// A node did not accept a Redis connection, or failed a gRPC request that was sent directly to it.
    NodeFailedToServe {
        /// The node that the client contacted.
        node: NodeId,
        /// When the attempt started, in microseconds.
        asked_at_us: u64,
        /// What went wrong, as a phrase that follows the node's name.
        failure: String,
    },
    /// A request of the admission workload was sent, or has completed.
    Admission(AdmissionEvent),
    /// A node has responded to an administrative request.
    AdministratorGotResponse {
        /// The package and the method, such as `access.SetGrants`.
        rpc: &'static str,
    },
}

/// A violation of an invariant.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{invariant} violated after {:.3} simulated seconds: {detail}", *at_us as f64 / 1e6)]
pub struct Violation {
    /// The ID of the violated invariant, such as `I6`.
    pub invariant: &'static str,
    /// The time at which the violation was detected, in microseconds of simulated time.
    pub at_us: u64,
    /// A description of the observed and the expected behavior.
    pub detail: String,
}

/// The number of requests in a run, by result.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RequestCounts {
    /// The number of acknowledged writes and served reads.
    pub succeeded_count: u64,
    /// The number of requests that were rejected and had no effect.
    pub rejected_count: u64,
    /// The number of requests whose outcome is unknown, or that were applied but confirmed by too few
    /// replicas.
    pub unknown_outcome_count: u64,
}

/// The result and statistics of a finished run.
#[derive(Clone, Debug)]
pub struct RunOutcome {
    /// The first invariant violation, if there was one.
    pub violation: Option<Violation>,
    /// Whether the simulation stopped early because nodes could not yet apply replicated writes whose
    /// timestamps were too far in the future. See [`RunEvent::EndedEarlyWithDeferredWrites`].
    pub ended_early_on_future_timestamps: bool,
    /// A hash of all events and low-level details of the run. Two runs with the same hash were identical.
    pub trace_hash: u128,
    /// The number of recorded events.
    pub event_count: u64,
    /// How long the run took in simulated time, in microseconds.
    pub simulated_duration_us: u64,
    /// The number of session API (non-Redis) requests, by result.
    pub request_counts: RequestCounts,
    /// The number of Redis requests, by result.
    pub redis_request_counts: RedisRequestCounts,
    /// The number of faults that were injected.
    pub started_fault_count: u64,
    /// The fault classes that were injected, and whether at least one fault of each class had an effect.
    pub had_effect_by_fault_class: BTreeMap<FaultClass, bool>,
    /// Every event with its time in microseconds. Empty unless the recorder was asked to keep the timeline.
    pub timeline: Vec<(u64, RunEvent)>,
}
