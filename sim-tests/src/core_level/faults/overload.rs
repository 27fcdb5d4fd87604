//! Background load: bursts of requests that are not listed in the plan.

use std::time::Duration;

use bytes::Bytes;
use sojourn_node::coordinator::{ReadOptions, RequestedSession, SessionOperation, WriteOptions};
use sojourn_node::engine::Changes;
use sojourn_node::env::Rng;
use sojourn_node::replication::Consistency;
use sojourn_node::session::{SessionIdSecretHash, Value, ValueKind};

use super::SimulatedWorld;
use crate::core_level::operations::{
    ClientRequest, ClientSessionTracker, RequestKind, build_create_request, send_request,
};
use crate::internal::plan::SessionId;

/// The number of requests that one overload fault spreads over its duration. Each request reads or creates a
/// session.
const BURST_REQUEST_COUNT: u64 = 150;

/// The number of sessions that are created while a `LongOutage` fault keeps a node down. These writes are
/// several times larger than the smallest replication log that a simulation can configure.
const SESSIONS_CREATED_PER_OUTAGE: u64 = 64;

/// The number of reads of nonexistent session IDs that one overload fault sends.
const UNKNOWN_ID_READS_PER_BURST: u32 = 50;

/// The number of the first session that is created as background load. Sessions created for other purposes
/// have lower numbers.
const BACKGROUND_LOAD_FIRST_SESSION_ID: u32 = 2_000_000;

/// Sessions numbered from this value upward are never created. Overload faults read them to make nodes look
/// up unknown session IDs.
const FIRST_NONEXISTENT_SESSION_NUMBER: u32 = 3_000_000;

const BACKGROUND_ATTRIBUTE_BYTES: usize = 256;

/// The TTL of sessions that are created as background load. It exceeds the largest clock offset, so that
/// clock faults cannot expire these sessions.
const BACKGROUND_SESSION_TTL_MS: u64 = 24 * 3_600_000;

impl SimulatedWorld {
    /// Schedules the requests of an overload fault. Session reads and creations are spread over the fault's
    /// duration, and a burst of reads of unknown IDs is sent at its start.
    pub(super) fn inject_overload(&mut self, fault_index: usize, region: usize) {
        for _ in 0..BURST_REQUEST_COUNT {
            let request = if self.rng.random_bool(0.5) {
                self.build_random_read_request()
            } else {
                self.build_background_create_request()
            };
            self.send_during_fault(fault_index, region, request);
        }
        // Send these 1 ms apart, so that they exceed the lookup rate limit.
        for index in 0..UNKNOWN_ID_READS_PER_BURST {
            let request = self.build_request_for_session(
                SessionId(FIRST_NONEXISTENT_SESSION_NUMBER + index),
                build_read_request(Consistency::LocalOne),
            );
            self.send_after_delay(u64::from(index) * 1_000, fault_index, region, request);
        }
    }

    /// Schedules enough writes during a node's outage to overflow its peers' replication logs. The node then
    /// cannot catch up from those logs alone.
    pub(super) fn overflow_replication_logs(&mut self, fault_index: usize) {
        for _ in 0..SESSIONS_CREATED_PER_OUTAGE {
            let region = self.rng.random_range(0..self.plan.shape.regions.len().max(1));
            let request = self.build_background_create_request();
            self.send_during_fault(fault_index, region, request);
        }
    }

    fn build_random_read_request(&mut self) -> ClientRequest {
        let session = SessionId(self.rng.random_range(0..self.plan.shape.session_count.max(1)));
        let is_quorum = self.rng.random_bool(0.2);
        let level = if is_quorum { Consistency::LocalQuorum } else { Consistency::LocalOne };
        self.build_request_for_session(session, build_read_request(level))
    }

    fn build_background_create_request(&mut self) -> ClientRequest {
        self.client_sessions.background_load_session_count += 1;
        let session =
            SessionId(BACKGROUND_LOAD_FIRST_SESSION_ID + self.client_sessions.background_load_session_count);
        let value =
            Value { kind: ValueKind::Data, bytes: Bytes::from_static(&[b'x'; BACKGROUND_ATTRIBUTE_BYTES]) };
        let changes = Changes { set_attributes: vec![("other".into(), value)], ..Changes::default() };
        let options = WriteOptions { consistency: Some(Consistency::LocalOne), ..WriteOptions::default() };
        self.build_request_for_session(
            session,
            build_create_request(changes, BACKGROUND_SESSION_TTL_MS, options),
        )
    }

    fn build_request_for_session(&self, session: SessionId, kind: RequestKind) -> ClientRequest {
        let partition = self.client_sessions.partition_of_session(session);
        let target_session = RequestedSession {
            key: ClientSessionTracker::session_key(session),
            partition,
            shown: SessionIdSecretHash::FOR_UNROTATED_ID,
        };
        ClientRequest { target_session, kind, planned_session: None }
    }

    /// Schedules a request at a random time within the fault's duration.
    fn send_during_fault(&mut self, fault_index: usize, region: usize, request: ClientRequest) {
        let duration_us =
            self.fault_tracker.planned_faults.get(fault_index).map_or(0, |planned| planned.lasts_ms * 1_000);
        let delay_us = self.rng.random_range(0..=duration_us);
        self.send_after_delay(delay_us, fault_index, region, request);
    }

    #[allow(clippy::disallowed_methods, reason = "clients are part of the world, not of a node")]
    fn send_after_delay(&mut self, delay_us: u64, fault_index: usize, region: usize, request: ClientRequest) {
        self.schedule_after_us(delay_us, move |world| {
            let weak_world = world.weak_handle();
            tokio::spawn(async move {
                send_request(&weak_world, region, None, request, Duration::from_secs(1)).await;
                if let Some(sim) = weak_world.upgrade() {
                    sim.lock().record_fault_had_effect(fault_index);
                }
            });
        });
    }
}

fn build_read_request(level: Consistency) -> RequestKind {
    RequestKind::SessionOperation(SessionOperation::Read(ReadOptions {
        consistency: Some(level),
        ..ReadOptions::default()
    }))
}
