//! Commands about channels.

use bytes::Bytes;

use super::Command;
use super::arguments::{count, name_of, text, wrong_count};
use crate::access::Role;
use crate::redis::channels::Kind;
use crate::redis::client::Client;
use crate::redis::connection::Connection;
use crate::redis::error::{Answer, error};
use crate::redis::protocol::Reply;
use crate::replication::Broadcast;

/// What a client may still send while it has subscriptions in RESP2.
const WHILE_LISTENING: [&str; 3] = ["quit", "reset", "hello"];

impl Connection {
    /// The replies to a command about the client's subscriptions. `None`: it is about something else.
    pub(in crate::redis) fn of_subscriptions(
        &mut self,
        command: Command,
        names: &[Bytes],
    ) -> Option<Vec<Reply>> {
        let (kind, begins) = match command.name {
            _ if self.multi.is_open() => return None,
            "subscribe" => (Kind::Channel, true),
            "psubscribe" => (Kind::Pattern, true),
            "unsubscribe" => (Kind::Channel, false),
            "punsubscribe" => (Kind::Pattern, false),
            "ping" if self.is_listening() => {
                let message = names.first().cloned().unwrap_or_default();
                return Some(vec![Reply::Array(vec![Reply::bulk("pong"), Reply::Bulk(message)])]);
            }
            name if self.is_listening() && !WHILE_LISTENING.contains(&name) => {
                let allowed = "only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET are allowed in this context";
                return Some(vec![Reply::Error(format!("ERR Can't execute '{name}': {allowed}"))]);
            }
            _ => return None,
        };
        let channels = &self.client.shared.channels;
        if !begins {
            return Some(channels.unsubscribe(&mut self.subscriber, kind, names));
        }
        let subscribe = |name| channels.subscribe(&mut self.subscriber, self.id, kind, name);
        Some(names.iter().map(subscribe).map(|answer| answer.unwrap_or_else(|rejected| rejected)).collect())
    }
}

impl Client {
    pub(in crate::redis) fn of_channels(&self, command: Command, parts: &[Bytes]) -> Answer {
        self.permit(command.audit_name(), Role::App)?;
        let channels = &self.shared.channels;
        match (command.spec().name, parts) {
            ("publish", [channel, message]) if channel.len() + message.len() > Broadcast::BYTES_MAX => error(
                format!("ERR a message and its channel name are limited to {} bytes", Broadcast::BYTES_MAX),
            ),
            ("publish", [channel, message]) => Ok(count(channels.publish(channel, message))),
            (_, [action, names @ ..]) => match name_of(action).as_ref() {
                "NUMPAT" => Ok(count(channels.patterns())),
                "NUMSUB" => {
                    let heard = |name: &Bytes| [Reply::Bulk(name.clone()), count(channels.listeners(name))];
                    Ok(Reply::Array(names.iter().flat_map(heard).collect()))
                }
                _ => error(format!("ERR unknown subcommand '{}' of PUBSUB", text(action))),
            },
            (name, []) => wrong_count(name),
        }
    }
}
