//! Takes a connection's turns at the admission gate, and rejects the commands that cannot start in time.

use std::time::Duration;

use smallvec::SmallVec;
use sojourn_service::internal::admission::{AdmissionGate, Lane, Turn};

use super::Connection;
use super::backlog::Backlog;
use super::key_commands::parse_single_key_command;
use crate::commands::{Command, CommandKind, requests_delete};
use crate::keyspace::{KeyContent, StoredUser, read_user};
use crate::protocol::{CommandReader, RawCommand, Reply};

/// The number of batches and other commands in one turn, so that a short pipeline waits only once.
const STEPS_PER_TURN: u8 = 8;

/// The connection's state at the gate.
#[derive(Default)]
pub(super) enum Admission {
    #[default]
    Outside,
    Waiting(Turn),
    Late,
    Admitted {
        steps_left: u8,
    },
}

impl Admission {
    pub(super) fn is_waiting(&self) -> bool {
        matches!(self, Self::Waiting(_))
    }

    /// This method is cancel-safe.
    pub(super) async fn wait(&mut self) {
        if let Self::Waiting(turn) = self {
            *self = turn.await.map_or(Self::Late, |()| Self::Admitted { steps_left: STEPS_PER_TURN });
        }
    }
}

impl Connection {
    /// Returns whether the next commands may start. Otherwise, they were rejected or must wait.
    #[inline]
    pub(super) fn admit(
        &mut self,
        admission: &mut Admission,
        reader: &mut CommandReader,
        backlog: &mut Backlog,
    ) -> bool {
        let read_at = backlog.take_read_time();
        match admission {
            // The turn of `MULTI` covers its `EXEC`.
            _ if self.multi_exec_state.is_in_multi_block() => return true,
            Admission::Admitted { steps_left: steps_left @ 1.. } => {
                *steps_left -= 1;
                return true;
            }
            _ => {}
        }
        let is_late =
            matches!(std::mem::take(admission), Admission::Late) || self.is_backlog_late(backlog, read_at);
        if is_late && self.reject_commands(reader) {
            return false;
        }
        let service = &self.client_context.server_state.key_service;
        if service.admission_gate().try_enter() {
            *admission = Admission::Admitted { steps_left: STEPS_PER_TURN - 1 };
            return true;
        }
        let Some(next) = reader.commands().next() else { return true };
        let timeout = service.settings().queue_timeout;
        // A script or a transaction may be a logout.
        let may_reject =
            !timeout.is_zero() && self.may_batch_commands() && parse_single_key_command(next).is_some();
        *admission = Admission::Waiting(
            service.admission_gate().enqueue(self.lane_of(next), may_reject.then_some(timeout)),
        );
        false
    }

    fn lane_of(&self, raw_command: RawCommand<'_>) -> Lane {
        let server = &self.client_context.server_state;
        let args: SmallVec<[&[u8]; 6]> = raw_command.iter().collect();
        let Ok(command) = Command::parse(&args) else { return Lane::Existing };
        if matches!(command.kind, CommandKind::ConnectionOrServer) {
            return Lane::Urgent;
        }
        // The wait must not reveal whether a key exists.
        if !self.is_authenticated() {
            return Lane::Anonymous;
        }
        if requests_delete(command.name, &args, || server.env.clock.wall_ms()) {
            return Lane::Urgent;
        }
        let (name, value) = match (command.name, &args[..]) {
            ("get" | "hgetall", &[_, name]) => (name, &[][..]),
            ("set", &[_, name, value, ..]) | ("setex" | "psetex", &[_, name, _, value]) => (name, value),
            _ => return Lane::Existing,
        };
        let rules = server.key_rules.load();
        if !rules.prefixes.may_have_logout_rule(name)
            || !server.key_service.is_unknown_key(self.client_context.namespace(), name)
        {
            return Lane::Existing;
        }
        match read_user(&rules.prefixes, name, &KeyContent::String(value.into())) {
            StoredUser::Named(_) | StoredUser::Inferred(_) | StoredUser::Ambiguous => Lane::Login,
            StoredUser::Anonymous | StoredUser::Unreadable => Lane::Anonymous,
        }
    }

    fn is_backlog_late(&mut self, backlog: &mut Backlog, read_at: Option<Duration>) -> bool {
        let server = &self.client_context.server_state;
        let timeout = server.key_service.settings().queue_timeout;
        let now = read_at.unwrap_or_else(|| server.env.clock.monotonic());
        self.pipeline.prepare_turn(now, backlog.has_shed_recently(now, timeout));
        let Some(wait) = backlog.long_wait(now, timeout) else { return false };
        let is_late = self.may_batch_commands()
            && server.key_service.admission_gate().rejects_backlog(self.id, wait, timeout);
        if is_late {
            backlog.on_shed(now);
        }
        is_late
    }

    /// Rejects the single-key commands at the front of `reader`, up to the first delete, which may be a logout.
    /// Returns whether there were any.
    fn reject_commands(&mut self, reader: &mut CommandReader) -> bool {
        let server = &self.client_context.server_state;
        let service = &server.key_service;
        let failure = AdmissionGate::rejection();
        let mut reply = Vec::new();
        Reply::from(failure.clone()).encode(self.protocol_version, &mut reply);
        let mut tally = service.counters().redis().start_command_count_batch();
        let mut count = 0;
        for raw_command in reader.commands() {
            let Some((command, key_command, _)) = parse_single_key_command(raw_command) else { break };
            let args: SmallVec<[&[u8]; 6]> = raw_command.iter().collect();
            if requests_delete(command.name, &args, || server.env.clock.wall_ms()) {
                break;
            }
            self.pipeline.staged_replies.extend_from_slice(&reply);
            tally.record_call(command.table_index, true);
            service.record_rejection(key_command.access.may_write, &failure);
            count += 1;
        }
        reader.consume_commands(count);
        count > 0
    }
}
