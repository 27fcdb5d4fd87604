//! Background load: bursts of requests that are not listed in the plan.

use std::time::Duration;

use bytes::Bytes;
use sojourn_node::coordinator::{Operation, ReadOptions, Target, WriteOptions};
use sojourn_node::engine::Changes;
use sojourn_node::env::Rng;
use sojourn_node::replication::Consistency;
use sojourn_node::session::{SecretHash, Value, ValueKind};

use super::World;
use crate::core_level::operations::{
    ClientRequest, ClientSessions, RequestKind, create_request, send_request,
};
use crate::plan::SessionId;

/// The number of requests that one overload fault spreads over its duration. Each request reads or creates a
/// session.
const BURST_REQUEST_COUNT: u64 = 150;

/// The number of sessions that are created during a `LongOutage` fault. Their writes fill the smallest
/// replication log that a plan can configure several times over.
const OUTAGE_SESSION_COUNT: u64 = 64;

/// The number of reads of nonexistent session IDs that one overload fault sends.
const UNKNOWN_ID_COUNT: u32 = 50;

/// The first session number for background load. All other sessions that a run creates have lower numbers.
const BACKGROUND_SESSION_BASE: u32 = 2_000_000;

/// The first session number for reads of nonexistent sessions. No session with this or a higher number is
/// ever created.
const UNKNOWN_SESSION_BASE: u32 = 3_000_000;

const VALUE_BYTES: usize = 256;

/// The TTL of sessions that are created as background load. It exceeds the largest clock offset, so that
/// clock faults cannot expire these sessions.
const BACKGROUND_SESSION_TTL_MS: u64 = 24 * 3_600_000;

impl World {
    /// Schedules an overload burst: reads and creations spread over the fault's duration, and reads of
    /// unknown IDs at its start.
    pub(super) fn inject_overload(&mut self, fault_index: usize, region: usize) {
        for _ in 0..BURST_REQUEST_COUNT {
            let request =
                if self.rng.random_bool(0.5) { self.random_read() } else { self.background_creation() };
            self.send_during_fault(fault_index, region, request);
        }
        // Send these 1 ms apart, so that they exceed the lookup rate limit.
        for index in 0..UNKNOWN_ID_COUNT {
            let request = self.request_for_session(
                SessionId(UNKNOWN_SESSION_BASE + index),
                read_request(Consistency::LocalOne),
            );
            self.send_after_delay(u64::from(index) * 1_000, fault_index, region, request);
        }
    }

    /// Schedules enough writes during a node's outage to overflow its peers' replication logs. The node then
    /// cannot catch up from those logs alone.
    pub(super) fn overflow_replication_logs(&mut self, fault_index: usize) {
        for _ in 0..OUTAGE_SESSION_COUNT {
            let region = self.rng.random_range(0..self.plan.shape.regions.len().max(1));
            let request = self.background_creation();
            self.send_during_fault(fault_index, region, request);
        }
    }

    fn random_read(&mut self) -> ClientRequest {
        let session = SessionId(self.rng.random_range(0..self.plan.shape.sessions.max(1)));
        let is_quorum = self.rng.random_bool(0.2);
        let level = if is_quorum { Consistency::LocalQuorum } else { Consistency::LocalOne };
        self.request_for_session(session, read_request(level))
    }

    fn background_creation(&mut self) -> ClientRequest {
        self.sessions.background_session_count += 1;
        let session = SessionId(BACKGROUND_SESSION_BASE + self.sessions.background_session_count);
        let value = Value { kind: ValueKind::Data, bytes: Bytes::from_static(&[b'x'; VALUE_BYTES]) };
        let changes = Changes { set_attributes: vec![("other".into(), value)], ..Changes::default() };
        let options = WriteOptions { consistency: Some(Consistency::LocalOne), ..WriteOptions::default() };
        self.request_for_session(session, create_request(changes, BACKGROUND_SESSION_TTL_MS, options))
    }

    fn request_for_session(&self, session: SessionId, kind: RequestKind) -> ClientRequest {
        let partition = self.sessions.partition(session);
        let target = Target { key: ClientSessions::key(session), partition, shown: SecretHash::FIRST };
        ClientRequest { target, kind, revoked_session: None }
    }

    /// Schedules a request at a random time within the fault's duration.
    fn send_during_fault(&mut self, fault_index: usize, region: usize, request: ClientRequest) {
        let duration_us = self.faults.planned.get(fault_index).map_or(0, |planned| planned.lasts_ms * 1_000);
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
                    sim.lock().mark_fault_observed(fault_index);
                }
            });
        });
    }
}

fn read_request(level: Consistency) -> RequestKind {
    RequestKind::Session(Operation::Read(ReadOptions { consistency: Some(level), ..ReadOptions::default() }))
}
