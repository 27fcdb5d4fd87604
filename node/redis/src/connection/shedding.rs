//! Rejects the commands that an overloaded node cannot start in time.

use smallvec::SmallVec;
use sojourn_base::status::{Failure, Reason};

use super::Connection;
use super::key_commands::parse_single_key_command;
use crate::commands::requests_delete;
use crate::overload::Backlog;
use crate::protocol::{CommandReader, Reply};

impl Connection {
    /// Rejects the late single-key commands at the front of `reader`, up to the first delete, which may be a logout.
    /// Returns whether there were any.
    #[inline]
    pub(super) fn shed_late_commands(&mut self, reader: &mut CommandReader, backlog: &mut Backlog) -> bool {
        let server = &self.client_context.server_state;
        let service = &server.key_service;
        let timeout = service.settings().queue_timeout;
        let now = server.env.clock.monotonic();
        self.pipeline.is_overloaded = backlog.has_shed_recently(now, timeout);
        let Some(wait) = backlog.long_wait(now, timeout) else { return false };
        if !self.may_batch_commands()
            || !server.overload_detector.lock().should_shed(self.id, wait, now, timeout)
        {
            return false;
        }
        backlog.on_shed(now);
        let failure = Failure::new(Reason::Overloaded, "the node is overloaded; nothing was changed");
        let mut reply = Vec::new();
        Reply::from(failure.clone()).encode(self.protocol_version, &mut reply);
        let mut tally = service.counters().redis().start_command_count_batch();
        let mut count = 0;
        for raw_command in reader.commands() {
            let Some((command, key_command, _)) = parse_single_key_command(raw_command) else { break };
            let args: SmallVec<[&[u8]; 6]> = raw_command.iter().collect();
            if requests_delete(command, &args, || server.env.clock.wall_ms()) {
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
