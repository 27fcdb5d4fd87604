//! The events and the outcome of a run.

use std::collections::{BTreeMap, BTreeSet};

use crate::compat::convert::{Released, narrow_whole, released};
use crate::compat::plan::redis::{WorkloadCommand, WorkloadKey};
use crate::compat::plan::{FaultClass, NodeId, SessionId};
use crate::internal::record as current;
pub use crate::internal::record::{
    DiskLoss, FeedEvent, LOST_RECORD_SENTINEL_HASH, NodeSample, NodeState, ObservedLogin,
    ObservedSessionContent, ObservedSessionState, RecordedSimulationPhase, RedisReply,
    RegionReplicationProgress, RequestCounts, START_UNIX_MS, SessionIdVersion, Violation,
};

released! {
    /// The result and statistics of a finished run.
    #[derive(Clone, Debug)]
    struct RunOutcome {
        violation: Option<Violation>, ended_early_on_future_timestamps: bool, trace_hash: u128,
        event_count: u64, simulated_duration_us: u64, request_counts: RequestCounts,
        redis_request_counts: RedisRequestCounts, started_fault_count: u64,
        had_effect_by_fault_class: BTreeMap<FaultClass, bool>, timeline: Vec<(u64, RunEvent)>,
    }
}

released! {
    /// An event in a simulated run, which is recorded and checked against the invariants.
    #[derive(Clone, Debug, PartialEq, Eq, Hash)]
    enum RunEvent {
        PhaseStarted(a: RecordedSimulationPhase),
        RequestSent { is_retry: bool, operation_index: usize, presented_id: SessionIdVersion },
        RequestCompleted { is_retry: bool, operation_index: usize, result: RequestResult },
        RedisRequestSent(a: RedisRequest), RedisRequestCompleted { id: usize, reply: RedisReply },
        NodeStateChanged { node: NodeId, state: NodeState }, DiskDataLost { loss: DiskLoss, node: NodeId },
        HandoverCompleted { node: NodeId }, FaultStarted { class: FaultClass, fault_index: usize },
        FaultTookEffect { class: FaultClass, fault_index: usize },
        FaultEnded { class: FaultClass, fault_index: usize },
        SessionProbed { node: NodeId, observed_session_state: ObservedSessionState, session: SessionId, state_hash: u128 },
        RevocationConfirmedInRegion { node: NodeId, region: String, replicas: Vec<NodeId>, session: SessionId },
        ReplicationProgressReported { node: NodeId, regions: Vec<RegionReplicationProgress>, session: SessionId },
        FeedEventReceived { event: FeedEvent, partition: u32, region: usize },
        NodeStateSampled { node: NodeId, sample: NodeSample },
        WriteTimestamped { hlc_timestamp: u64, incarnation: u32, node: NodeId, partition: u16, replica_id: u16, sequence_number: u64 },
        InvalidEntryRejected { node: NodeId }, InvalidEntryPropagated { node: NodeId },
        IllegitimateNodeAccepted { node: NodeId }, EndedEarlyWithDeferredWrites,
        ViolationDetected { detail: String, invariant: &'static str },
        EndingReported { asked_at_us: u64, node: Option<NodeId>, reason: String, session: SessionId },
        TokenIssued { login: ObservedLogin, operation_index: usize },
        TokenIntrospected { asked_at_us: u64, is_active: bool, issued_by: usize, node: NodeId },
        NodeAdded { node: NodeId, region_index: usize }, TimeSkipped { by_ms: u64 },
        ShutdownRequested { node: NodeId },
        NodeFailedToServe { asked_at_us: u64, failure: String, node: NodeId },
    }
}

released! {
    /// The result of a request, as the client sees it.
    #[derive(Clone, Debug, PartialEq, Eq, Hash)]
    enum RequestResult {
        Acknowledged { node: NodeId }, AppliedButUnconfirmed { node: NodeId },
        Read { node: NodeId, observed: ObservedSessionState }, Rejected(a: RequestRejectionReason),
        OutcomeUnknown, Succeeded,
    }
}

released! {
    /// The reason why a request was rejected.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
    enum RequestRejectionReason {
        NotFound, Revoked, IdRotated, SessionIdAlreadyRotatedOnce, AlreadyExists, ReplicaBehindCausalToken,
        Unavailable, InvalidRequest,
    }
}

released! {
    /// A request that a Redis client sent.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
    struct RedisRequest {
        id: usize, pipeline_first_request_id: usize, connection_id: usize, region_index: usize, node: NodeId,
        key: WorkloadKey, command: WorkloadCommand,
    }
}

released! {
    /// Statistics on the Redis requests of a run.
    #[derive(Clone, Debug, Default, PartialEq, Eq)]
    struct RedisRequestCounts {
        acknowledged_count: u64, count_with_single_server_semantics: u64, count_with_one_bad_neighbor: u64,
        unknown_outcome_count: u64, faults_during_writes: BTreeSet<FaultClass>,
    }
}

impl RedisRequestCounts {
    /// Adds the counts of another run.
    pub fn add(&mut self, other: &Self) {
        let mut sum = self.widen();
        sum.add(&other.widen());
        *self = narrow_whole(&sum);
    }
}
