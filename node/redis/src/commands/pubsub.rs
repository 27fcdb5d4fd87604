//! The pub/sub commands: `SUBSCRIBE` and its variants, `PUBLISH` and `PUBSUB`.

use bytes::Bytes;
use sojourn_replication::PubSubBroadcast;
use sojourn_service::access::Role;
use sojourn_service::internal::Method;

use super::Command;
use super::arguments::{count_to_reply, escape_for_error_message, uppercase_keyword, wrong_arity_error};
use crate::channels::{
    CHANNEL_NAME_BYTES_MAX, PubSubMessage, Subscriber, SubscriptionKind, parse_database_from_event_channel,
};
use crate::client::ClientContext;
use crate::connection::Connection;
use crate::error::{CommandResult, fail_with_reply};
use crate::protocol::Reply;

/// The commands that a RESP2 client may send while it is subscribed, in addition to `PING` and the
/// subscription commands.
const COMMANDS_ALLOWED_WHILE_SUBSCRIBED: [&str; 3] = ["quit", "reset", "hello"];

impl Connection {
    /// Runs `command` if it subscribes or unsubscribes. While a RESP2 connection is subscribed, this method
    /// also answers `PING` and rejects the commands that Redis forbids in that state. Returns `None` if the
    /// command should be dispatched normally.
    pub(crate) fn try_run_subscription_command(
        &mut self,
        command: Command,
        names: &[Bytes],
    ) -> Option<Vec<Reply>> {
        let (kind, is_subscribe) = match command.name {
            _ if self.multi_exec_state.is_in_multi_block() => return None,
            "subscribe" => (SubscriptionKind::Channel, true),
            "psubscribe" => (SubscriptionKind::Pattern, true),
            "unsubscribe" => (SubscriptionKind::Channel, false),
            "punsubscribe" => (SubscriptionKind::Pattern, false),
            "ping" if self.is_in_subscribed_mode() => {
                let message = names.first().cloned().unwrap_or_default();
                return Some(vec![Reply::Array(vec![Reply::bulk("pong"), Reply::BulkString(message)])]);
            }
            name if self.is_in_subscribed_mode() && !COMMANDS_ALLOWED_WHILE_SUBSCRIBED.contains(&name) => {
                let allowed = "only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET are allowed in this context";
                return Some(vec![Reply::Error(format!("ERR Can't execute '{name}': {allowed}"))]);
            }
            _ => return None,
        };
        let channels = &self.client_context.server_state.pubsub_broker;
        if !is_subscribe {
            return Some(channels.unsubscribe(&mut self.subscriber, kind, names));
        }
        if let Err(denied) = self.client_context.authorize_subscription(command, names) {
            return Some(vec![denied]);
        }
        let create = || {
            Subscriber::new(
                self.id,
                self.advertised_address.clone(),
                self.client_context.caller.clone(),
                self.client_context.buffer_memory_account.clone(),
            )
        };
        let subscribe = |name| channels.subscribe(&mut self.subscriber, create, kind, name);
        Some(names.iter().map(subscribe).map(|result| result.unwrap_or_else(|rejected| rejected)).collect())
    }
}

impl ClientContext {
    /// Checks that the client may subscribe, and is within its rate limit. Access to any one database is
    /// enough, because subscribers often stay in database 0 even if the application uses another database.
    fn authorize_subscription(&self, command: Command, names: &[Bytes]) -> CommandResult<()> {
        // Sentinel clients subscribe to events such as `+switch-master` even as read-only users, so only the
        // rate limit applies.
        if names.iter().all(|name| name.starts_with(b"+") || name.starts_with(b"-")) {
            return Ok(self.caller.check_rate_limit()?);
        }
        let granted = self
            .server_state
            .namespace_by_database
            .iter()
            .find(|namespace| self.caller.has_role(Role::App, namespace));
        self.acquire_permit_for(
            Method::new(command.name_for_audit_log(), Role::App),
            granted.map_or(self.namespace(), String::as_str),
        )?;
        Ok(())
    }

    /// Builds a pub/sub message to publish, and checks its size.
    ///
    /// Each message belongs to a database, and only clients with access to that database may publish or
    /// receive it. This is normally the selected database. For a keyspace notification channel such as
    /// `__keyevent@3__:del`, it is the database in the channel name, so that one tenant cannot forge
    /// another's notifications.
    pub(super) fn build_pubsub_message(
        &self,
        channel: Bytes,
        payload: Bytes,
    ) -> CommandResult<PubSubMessage> {
        let event_namespace = parse_database_from_event_channel(&channel)
            .and_then(|database| self.server_state.namespace_by_database.get(database));
        let message = PubSubMessage {
            namespace: event_namespace.map_or(self.namespace(), String::as_str).to_owned(),
            channel,
            payload,
        };
        if !message.is_within_size_limits() {
            return fail_with_reply(format!(
                "ERR a message and its channel name may have at most {} bytes together, and the name at most \
                 {CHANNEL_NAME_BYTES_MAX}",
                PubSubBroadcast::MESSAGE_BYTES_MAX
            ));
        }
        Ok(message)
    }

    /// Runs `PUBLISH` or `PUBSUB`. `parts` contains the arguments without the command name.
    pub(crate) fn run_pubsub_command(&self, command: Command, parts: &[Bytes]) -> CommandResult {
        let channels = &self.server_state.pubsub_broker;
        if let ("publish", [channel, payload]) = (command.name, parts) {
            let message = self.build_pubsub_message(channel.clone(), payload.clone())?;
            self.acquire_permit_for(
                Method::new(command.name_for_audit_log(), Role::App),
                &message.namespace,
            )?;
            return Ok(count_to_reply(channels.publish(message)));
        }
        self.acquire_permit(command.name_for_audit_log(), Role::App)?;
        let namespace = self.namespace();
        match parts {
            [action, names @ ..] => match uppercase_keyword(action).as_ref() {
                "NUMPAT" => Ok(count_to_reply(channels.count_patterns(namespace))),
                "NUMSUB" => {
                    let name_and_count = |name: &Bytes| {
                        [
                            Reply::BulkString(name.clone()),
                            count_to_reply(channels.count_subscribers(namespace, name)),
                        ]
                    };
                    Ok(Reply::Array(names.iter().flat_map(name_and_count).collect()))
                }
                _ => fail_with_reply(format!(
                    "ERR unknown subcommand '{}' for PUBSUB",
                    escape_for_error_message(action)
                )),
            },
            [] => wrong_arity_error(command.name),
        }
    }
}
