//! The events and the outcome of a run.
//!
//! Each event is immediately checked against the invariants, and added to a hash that shows whether two runs
//! were identical (the trace hash). The events themselves are kept only on request.

mod admission;
mod event;
mod redis;

pub use admission::AdmissionEvent;
pub(crate) use admission::{AdmissionOutcome, AdmissionResponse};
pub use event::{
    DiskLoss, FeedEvent, LOST_RECORD_SENTINEL_HASH, NodeSample, NodeState, ObservedLogin,
    ObservedSessionContent, ObservedSessionState, RecordedSimulationPhase, RegionReplicationProgress,
    RequestCounts, RequestRejectionReason, RequestResult, RunEvent, RunOutcome, SessionIdVersion, Violation,
};
pub use redis::{RedisReply, RedisRequest, RedisRequestCounts};

/// The simulated time at which every run starts, in milliseconds since the Unix epoch (2026-01-01T00:00:00Z).
/// A recent date makes timestamps and deadlines look realistic.
pub const START_UNIX_MS: u64 = 1_767_225_600_000;
