//! Overloads the Redis port.

use std::cell::Cell;
use std::time::Duration;

use sojourn_toolkit::error::CliError;

use super::super::deployment::{CONNECTION_COUNT, Deployment};
use super::traffic::{InitialSessions, LOGOUTS_PER_S, Operation, SESSION_BYTES, Traffic};
use crate::resp::closed_loop::ClosedLoop;
use crate::resp::open_loop::{Backlog, OpenLoop};
use crate::resp::{
    EachSession, Endpoint, Expected, MISSING_KEY, RequestSource, SessionCommand, SessionEncoder,
};
use crate::tally::Tally;

/// Redis clients with Express sessions.
pub(super) struct RedisTraffic<'a> {
    endpoints: &'a [Endpoint],
    sessions: InitialSessions,
    next_new_session: Cell<u64>,
}

struct RequestMix<'a> {
    traffic: &'a RedisTraffic<'a>,
    encoder: SessionEncoder,
}

impl<'a> RedisTraffic<'a> {
    /// Stores the initial sessions.
    pub(super) async fn prepare(nodes: &'a Deployment, sessions: InitialSessions) -> Result<Self, CliError> {
        nodes.populate(&mut new_encoder(), 0..sessions.active.end).await?;
        Ok(Self { endpoints: &nodes.endpoints, next_new_session: Cell::new(sessions.active.end), sessions })
    }

    fn request_mix(&self) -> RequestMix<'_> {
        RequestMix { traffic: self, encoder: new_encoder() }
    }
}

impl Traffic for RedisTraffic<'_> {
    async fn measure_goodput_per_s(&self, depth: usize, duration: Duration) -> Result<f64, CliError> {
        let load = ClosedLoop {
            connection_count: CONNECTION_COUNT,
            pipeline_depth: depth,
            duration,
            ..ClosedLoop::BULK
        };
        Ok(load.throughput_per_s(&load.run(self.endpoints, &mut self.request_mix()).await?))
    }

    async fn offer(&self, requests_per_s: f64, duration: Duration) -> Result<Tally, CliError> {
        let load = OpenLoop {
            connection_count: CONNECTION_COUNT,
            requests_per_s,
            warmup: Duration::ZERO,
            duration,
            backlog: Backlog::Dropped,
        };
        Ok(load.run(self.endpoints, &mut self.request_mix()).await?.tally)
    }

    async fn log_out(&self, duration: Duration) -> Result<Tally, CliError> {
        let load = OpenLoop::on_one_connection(LOGOUTS_PER_S.into(), duration);
        let sessions = self.sessions.logged_out.clone();
        let mut logouts =
            EachSession { encoder: &mut new_encoder(), command: SessionCommand::Delete, sessions };
        Ok(load.run(self.endpoints, &mut logouts).await?.tally)
    }

    async fn count_ended_sessions(&self) -> Result<u64, CliError> {
        let sessions = self.sessions.logged_out.clone();
        let mut reads = EachSession { encoder: &mut new_encoder(), command: SessionCommand::Get, sessions };
        Ok(ClosedLoop::BULK.run(self.endpoints, &mut reads).await?.failure_count_for(MISSING_KEY))
    }
}

impl RequestSource for RequestMix<'_> {
    fn encode_next(&mut self, out: &mut Vec<u8>) -> Option<Expected> {
        let active = self.encoder.random_in(self.traffic.sessions.active.clone());
        let next_new = &self.traffic.next_new_session;
        let (command, session) = match Operation::from_draw(self.encoder.random_in(0..100)) {
            Operation::Read => (SessionCommand::Get, active),
            Operation::Update => (SessionCommand::Set, active),
            Operation::Create => (SessionCommand::Set, next_new.replace(next_new.get() + 1)),
        };
        Some(self.encoder.encode(command, session, out))
    }
}

fn new_encoder() -> SessionEncoder {
    SessionEncoder::new(SESSION_BYTES as usize)
}
