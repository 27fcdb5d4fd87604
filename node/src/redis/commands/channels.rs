//! Commands about channels.

use bytes::Bytes;

use super::Command;
use super::arguments::{count, name_of, text};
use crate::redis::channels::Kind;
use crate::redis::connection::Connection;
use crate::redis::error::{Answer, error};
use crate::redis::protocol::{Reply, Version};

/// What a client that listens may still say if it speaks RESP2, where messages and replies look alike.
const WHILE_LISTENING: [&str; 8] =
    ["SUBSCRIBE", "UNSUBSCRIBE", "PSUBSCRIBE", "PUNSUBSCRIBE", "PING", "QUIT", "RESET", "HELLO"];

impl Connection {
    /// The replies to a command about what the client listens to, each by itself. None: it is about something else.
    pub(super) fn of_subscriptions(&mut self, name: &str, names: &[Bytes]) -> Option<Vec<Reply>> {
        let (kind, begins) = match name {
            "SUBSCRIBE" => (Kind::Channel, true),
            "PSUBSCRIBE" => (Kind::Pattern, true),
            "UNSUBSCRIBE" => (Kind::Channel, false),
            "PUNSUBSCRIBE" => (Kind::Pattern, false),
            "PING" if self.subscriber.is_some() && self.version == Version::Two => {
                let message = names.first().cloned().unwrap_or_default();
                return Some(vec![Reply::Array(vec![Reply::bulk("pong"), Reply::Bulk(message)])]);
            }
            _ if self.subscriber.is_some()
                && self.version == Version::Two
                && !WHILE_LISTENING.contains(&name) =>
            {
                let allowed =
                    "only (P)SUBSCRIBE / (P)UNSUBSCRIBE / PING / QUIT / RESET are allowed in this context";
                let name = text(name.to_lowercase().as_bytes());
                return Some(vec![Reply::Error(format!("ERR Can't execute '{name}': {allowed}"))]);
            }
            _ => return None,
        };
        if self.queue.is_some() {
            return Some(vec![Reply::Error(format!("ERR {name} is not allowed in transactions"))]);
        }
        let channels = &self.shared.channels;
        Some(match (begins, names) {
            (true, []) => {
                let message = format!("ERR wrong number of arguments for '{}' command", name.to_lowercase());
                vec![Reply::Error(message)]
            }
            (true, _) => {
                let subscribe = |name| channels.subscribe(&mut self.subscriber, self.id, kind, name);
                names.iter().map(subscribe).map(|answer| answer.unwrap_or_else(|refused| refused)).collect()
            }
            (false, _) => channels.unsubscribe(&mut self.subscriber, kind, names),
        })
    }
}

impl Command<'_> {
    pub(super) fn of_channels(&self) -> Answer {
        let channels = &self.shared.channels;
        match (self.name, self.parts) {
            ("PUBLISH", [channel, message]) => Ok(count(channels.publish(channel, message))),
            ("PUBSUB", [action, names @ ..]) => match name_of(action).as_ref() {
                "NUMPAT" => Ok(count(channels.patterns())),
                "NUMSUB" => {
                    let heard =
                        names.iter().map(|name| (Reply::Bulk(name.clone()), count(channels.listeners(name))));
                    Ok(Reply::Map(heard.collect()))
                }
                _ => error(format!("ERR unknown subcommand '{}' of PUBSUB", text(action))),
            },
            _ => self.wrong_count(),
        }
    }
}
