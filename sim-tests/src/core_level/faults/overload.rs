//! Background load: bursts of requests that are not listed in the plan.

use std::time::Duration;

use bytes::Bytes;
use sojourn_node::coordinator::{Operation, ReadOptions, Target, WriteOptions};
use sojourn_node::engine::Changes;
use sojourn_node::env::Rng;
use sojourn_node::replication::Consistency;
use sojourn_node::session::{SecretHash, Value, ValueKind};

use super::World;
use crate::core_level::operations::{Call, Request, Sessions, call, creation};
use crate::plan::SessionId;

/// The number of reads and creations in one overload burst.
const CALLS: u64 = 150;

/// The number of sessions created during a long outage. They fill the smallest replication log several times.
const CREATED: u64 = 64;

/// The number of additional reads in a burst that use nonexistent session IDs.
const MADE_UP: u32 = 50;

/// The first session number for background load. It is above the numbers that the plan and the liveness phase
/// use.
const OTHERS: u32 = 2_000_000;

/// The first of the session numbers that are never created.
const NOBODY: u32 = 3_000_000;

const VALUE_BYTES: usize = 256;

/// The lifetime of a background session. It exceeds the largest clock offset, so clock faults cannot expire
/// the session.
const LASTS_MS: u64 = 24 * 3_600_000;

impl World {
    /// Schedules an overload burst: reads and creations spread over the fault's duration, and reads of
    /// unknown IDs at its start.
    pub(super) fn overload(&mut self, number: usize, region: usize) {
        for _ in 0..CALLS {
            let request = if self.rng.random_bool(0.5) { self.any_read() } else { self.any_creation() };
            self.call_during(number, region, request);
        }
        // Send these 1 ms apart, so that they exceed the lookup rate limit.
        for made_up in 0..MADE_UP {
            let request = self.any_request(SessionId(NOBODY + made_up), read(Consistency::LocalOne));
            self.call_after(u64::from(made_up) * 1_000, number, region, request);
        }
    }

    /// Schedules enough writes during a node's outage that its peers' logs no longer contain all the entries
    /// it missed.
    pub(super) fn outlast_logs(&mut self, number: usize) {
        for _ in 0..CREATED {
            let region = self.rng.random_range(0..self.plan.shape.regions.len().max(1));
            let request = self.any_creation();
            self.call_during(number, region, request);
        }
    }

    fn any_read(&mut self) -> Request {
        let session = SessionId(self.rng.random_range(0..self.plan.shape.sessions.max(1)));
        let is_quorum = self.rng.random_bool(0.2);
        let level = if is_quorum { Consistency::LocalQuorum } else { Consistency::LocalOne };
        self.any_request(session, read(level))
    }

    fn any_creation(&mut self) -> Request {
        self.sessions.others += 1;
        let session = SessionId(OTHERS + self.sessions.others);
        let value = Value { kind: ValueKind::Data, bytes: Bytes::from_static(&[b'x'; VALUE_BYTES]) };
        let changes = Changes { set_attributes: vec![("other".into(), value)], ..Changes::default() };
        let options = WriteOptions { consistency: Some(Consistency::LocalOne), ..WriteOptions::default() };
        self.any_request(session, creation(changes, LASTS_MS, options))
    }

    fn any_request(&self, session: SessionId, call: Call) -> Request {
        let partition = self.sessions.partition(session);
        let target = Target { key: Sessions::key(session), partition, shown: SecretHash::FIRST };
        Request { target, call, revokes: None }
    }

    /// Schedules a request at a random time within the fault's duration.
    fn call_during(&mut self, number: usize, region: usize, request: Request) {
        let lasts_us = self.faults.plan.get(number).map_or(0, |planned| planned.lasts_ms * 1_000);
        let delay_us = self.rng.random_range(0..=lasts_us);
        self.call_after(delay_us, number, region, request);
    }

    #[allow(clippy::disallowed_methods, reason = "clients are part of the world, not of a node")]
    fn call_after(&mut self, delay_us: u64, number: usize, region: usize, request: Request) {
        self.after_us(delay_us, move |world| {
            let me = world.weak();
            tokio::spawn(async move {
                call(&me, region, None, request, Duration::from_secs(1)).await;
                if let Some(sim) = me.upgrade() {
                    sim.lock().observed(number);
                }
            });
        });
    }
}

fn read(level: Consistency) -> Call {
    Call::Session(Operation::Read(ReadOptions { consistency: Some(level), ..ReadOptions::default() }))
}
