//! The pub/sub commands: `SUBSCRIBE` and its variants, `PUBLISH` and `PUBSUB`.

use bytes::Bytes;
use sojourn_replication::Broadcast;
use sojourn_service::access::Role;
use sojourn_service::service::Permit;

use super::Command;
use super::arguments::{count, name_of, text, wrong_count};
use crate::channels::{Kind, Message, NAME_BYTES_MAX, Subscriber, database_of};
use crate::client::Client;
use crate::connection::Connection;
use crate::error::{Answer, error};
use crate::protocol::Reply;

/// The commands that a RESP2 client may send while it is subscribed, in addition to `PING` and the
/// subscription commands.
const WHILE_LISTENING: [&str; 3] = ["quit", "reset", "hello"];

impl Connection {
    /// Handles the subscribe and unsubscribe commands, and the restrictions of RESP2 subscribed mode. Returns
    /// `None` if the command should be dispatched normally.
    pub(crate) fn of_subscriptions(&mut self, command: Command, names: &[Bytes]) -> Option<Vec<Reply>> {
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
        if let Err(denied) = self.client.admit_subscription(command, names) {
            return Some(vec![denied]);
        }
        let create = || Subscriber::new(self.id, self.client.caller.clone(), self.client.account.clone());
        let subscribe = |name| channels.subscribe(&mut self.subscriber, create, kind, name);
        Some(names.iter().map(subscribe).map(|answer| answer.unwrap_or_else(|rejected| rejected)).collect())
    }
}

impl Client {
    /// Checks the grant and the rate limit for a subscription. A grant for any database is enough, because
    /// subscribers often stay in database 0 even if the application uses another one.
    fn admit_subscription(&self, command: Command, names: &[Bytes]) -> Answer<()> {
        // Sentinel clients subscribe to events such as `+switch-master` even as read-only users, so only the
        // rate limit applies.
        if names.iter().all(|name| name.starts_with(b"+") || name.starts_with(b"-")) {
            return Ok(self.caller.throttle()?);
        }
        let granted =
            self.shared.namespaces.iter().find(|namespace| self.caller.has_role(Role::App, namespace));
        Permit::request(
            &self.caller,
            command.audit_name(),
            Role::App,
            granted.map_or(self.namespace(), String::as_str),
        )?;
        Ok(())
    }

    /// Builds a message to publish, and checks its size. A keyspace event gets the namespace of the database
    /// in its channel name, so that other tenants cannot forge it.
    pub(super) fn message(&self, channel: Bytes, payload: Bytes) -> Answer<Message> {
        let named = database_of(&channel).and_then(|database| self.shared.namespaces.get(database));
        let message = Message {
            namespace: named.map_or(self.namespace(), String::as_str).to_owned(),
            channel,
            payload,
        };
        if !message.is_within_limits() {
            return error(format!(
                "ERR a message and its channel name may have at most {} bytes together, and the name at most \
                 {NAME_BYTES_MAX}",
                Broadcast::BYTES_MAX
            ));
        }
        Ok(message)
    }

    /// Runs `PUBLISH` or `PUBSUB`. `parts` contains the arguments without the command name.
    pub(crate) fn of_channels(&self, command: Command, parts: &[Bytes]) -> Answer {
        let channels = &self.shared.channels;
        if let ("publish", [channel, payload]) = (command.name, parts) {
            let message = self.message(channel.clone(), payload.clone())?;
            Permit::request(&self.caller, command.audit_name(), Role::App, &message.namespace)?;
            return Ok(count(channels.publish(message)));
        }
        self.permit(command.audit_name(), Role::App)?;
        let namespace = self.namespace();
        match parts {
            [action, names @ ..] => match name_of(action).as_ref() {
                "NUMPAT" => Ok(count(channels.patterns(namespace))),
                "NUMSUB" => {
                    let heard = |name: &Bytes| {
                        [Reply::Bulk(name.clone()), count(channels.listeners(namespace, name))]
                    };
                    Ok(Reply::Array(names.iter().flat_map(heard).collect()))
                }
                _ => error(format!("ERR unknown subcommand '{}' for PUBSUB", text(action))),
            },
            [] => wrong_count(command.name),
        }
    }
}
