//! Dispatches each command to the handler for its kind.

use bytes::Bytes;
use tracing::{Instrument, Span};

use super::Connection;
use super::pipeline::{EncodedReplies, InFlightKeyAccess};
use crate::channels::NeighborConfirmation;
use crate::commands::{Args, Command, CommandKind, UnsupportedCall, args_as_byte_slices};
use crate::error::CommandResult;
use crate::protocol::Reply;

/// The commands that a client may send before it has authenticated.
const COMMANDS_ALLOWED_BEFORE_AUTH: [&str; 4] = ["auth", "hello", "quit", "reset"];

impl Connection {
    pub(super) async fn dispatch_command(&mut self, parts: Vec<Bytes>) {
        let args = args_as_byte_slices(&parts);
        // Close the connection on an HTTP request, as Redis does. A web page can make a browser send a
        // request to this port, and its body would run as commands.
        if args
            .first()
            .is_some_and(|name| name.eq_ignore_ascii_case(b"post") || name.eq_ignore_ascii_case(b"host:"))
        {
            self.is_closing = true;
            return self.client_context.server_state.report_rejected_http_request(&self.peer_address);
        }
        let command = match self.parse_command(&args) {
            Ok(command) => command,
            Err(error) => {
                return self
                    .multi_exec_state
                    .reject_command(&args, error)
                    .encode(self.protocol_version, &mut self.pipeline.staged_replies);
            }
        };
        if !self.is_authenticated() && !COMMANDS_ALLOWED_BEFORE_AUTH.contains(&command.name) {
            return self.queue_reply(command, &Reply::Error("NOAUTH Authentication required.".to_owned()));
        }
        if let Some(replies) = self.try_run_subscription_command(command, &parts[1..]).await {
            let (last, others) = replies.split_last().unwrap_or((&Reply::Nil, &[]));
            others
                .iter()
                .for_each(|reply| reply.encode(self.protocol_version, &mut self.pipeline.staged_replies));
            return self.queue_reply(command, last);
        }
        let is_queued = !matches!(command.kind, CommandKind::TransactionControl)
            && !matches!(command.name, "quit" | "reset");
        if self.multi_exec_state.is_in_multi_block() && is_queued {
            return self
                .multi_exec_state
                .enqueue_command(&self.client_context, command, parts)
                .encode(self.protocol_version, &mut self.pipeline.staged_replies);
        }
        if self.try_start_key_block(command, &parts).await {
            return;
        }
        let service = self.client_context.server_state.key_service.clone();
        match &command.spec().kind {
            CommandKind::KeyCommand(key_command) => {
                return self.start_key_command(command, key_command, &args).await;
            }
            CommandKind::ConnectionOrServer | CommandKind::Subscription => {}
            CommandKind::TransactionControl if matches!(command.name, "multi" | "discard") => {}
            CommandKind::DatabaseWide => self.pipeline.wait_for_earlier_commands(&service, true).await,
            // Wait only for earlier writes, because reads of unrelated keys may be waiting for another
            // region. `wait_for_commands_on_keys` later waits for the reads of a transaction's own keys.
            CommandKind::Eval | CommandKind::TransactionControl | CommandKind::PubSub => {
                self.pipeline.wait_for_earlier_commands(&service, false).await
            }
        }
        // A drained node must not report itself as the master, so it does not forward these two.
        let reply = if matches!(command.name, "sentinel" | "role") {
            self.run_command(command, &parts).await
        } else {
            let span = match command.kind {
                CommandKind::ConnectionOrServer => Span::none(),
                _ => service.start_span(command.name_for_audit_log(), ""),
            };
            service.run_with_forwarding(self.run_command(command, &parts)).instrument(span).await
        };
        let reply = reply.unwrap_or_else(|error| error);
        if self.client_context.server_state.must_disconnect_instead_of(&reply) {
            self.is_closing = true;
        } else {
            self.queue_reply(command, &reply);
        }
    }

    fn parse_command(&self, args: Args<'_>) -> CommandResult<Command> {
        let parsed = Command::parse(args);
        // A client without credentials must not be able to trigger an alert.
        let Some(call) = UnsupportedCall::find(&parsed, args).filter(|_| self.is_authenticated()) else {
            return parsed;
        };
        self.client_context.report_unsupported(call.label);
        Err(call.error)
    }

    /// Runs a command to completion and returns its reply. Commands such as `GET` and `SET` do not use this
    /// method, because they are pipelined through `start_command_batch` or `start_key_command`.
    pub(super) async fn run_command(&mut self, command: Command, parts: &[Bytes]) -> CommandResult {
        match command.kind {
            CommandKind::ConnectionOrServer => {
                self.run_connection_command(command.spec().name, &parts[1..]).await
            }
            CommandKind::PubSub => self.run_pubsub_command(command, &parts[1..]).await,
            CommandKind::DatabaseWide => {
                Box::pin(
                    self.client_context
                        .run_database_command(command.spec().name, &args_as_byte_slices(parts)),
                )
                .await
            }
            CommandKind::TransactionControl => {
                Box::pin(self.run_transaction_control_command(command.spec().name, &parts[1..])).await
            }
            CommandKind::Eval | CommandKind::KeyCommand(_) | CommandKind::Subscription => {
                Box::pin(self.run_as_transaction(command, parts)).await
            }
        }
    }

    /// Waits until this connection's in-flight commands on any of the named keys have finished, so that a
    /// transaction can write those keys without overtaking them.
    pub(super) async fn wait_for_commands_on_keys(&mut self, namespace: &str, names: &[Bytes]) {
        if self.pipeline.has_queued_replies() {
            let service = &self.client_context.server_state.key_service;
            let mut keys: Vec<_> = names.iter().map(|name| service.record_key(namespace, name)).collect();
            keys.sort_unstable();
            self.pipeline.wait_for_conflicting_commands(&keys, true).await;
        }
    }

    /// Delays the replies from now on, but not the commands, so that a pipeline waits for the neighbors only once.
    pub(super) fn hold_next_replies_until(&mut self, confirmation: NeighborConfirmation) {
        let Some(confirmation) = confirmation else { return };
        let no_reply = Box::pin(async {
            confirmation.await;
            Some(EncodedReplies { bytes: Vec::new(), charge: None })
        });
        let service = &self.client_context.server_state.key_service;
        self.pipeline.enqueue_pending_reply(service, InFlightKeyAccess::default(), 0, no_reply);
    }

    pub(super) fn queue_reply(&mut self, command: Command, reply: &Reply) {
        self.client_context.record_command_stats(command, reply);
        reply.encode(self.protocol_version, &mut self.pipeline.staged_replies);
    }
}
