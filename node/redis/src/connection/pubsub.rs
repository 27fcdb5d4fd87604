//! The connection's side of the pub/sub commands: its subscriptions, and the replies that wait for the neighbors.

use bytes::Bytes;

use super::Connection;
use crate::channels::{ChannelKind, Subscriber, SubscriptionKind};
use crate::commands::{Command, count_to_reply};
use crate::error::CommandResult;
use crate::protocol::Reply;

/// The commands that a RESP2 client may send while it is subscribed, in addition to `PING` and the
/// subscription commands.
const COMMANDS_ALLOWED_WHILE_SUBSCRIBED: [&str; 3] = ["quit", "reset", "hello"];

impl Connection {
    /// Runs `command` if it subscribes or unsubscribes. While a RESP2 connection is subscribed, this method
    /// also answers `PING` and rejects the commands that Redis forbids in that state. Returns `None` if the
    /// command should be dispatched normally.
    pub(super) async fn try_run_subscription_command(
        &mut self,
        command: Command,
        names: &[Bytes],
    ) -> Option<Vec<Reply>> {
        let (kind, is_subscribe) = match command.name {
            _ if self.multi_exec_state.is_in_multi_block() => return None,
            "subscribe" => (SubscriptionKind::Channel(ChannelKind::Plain), true),
            "ssubscribe" => (SubscriptionKind::Channel(ChannelKind::Shard), true),
            "psubscribe" => (SubscriptionKind::Pattern, true),
            "unsubscribe" => (SubscriptionKind::Channel(ChannelKind::Plain), false),
            "sunsubscribe" => (SubscriptionKind::Channel(ChannelKind::Shard), false),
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
        if is_subscribe && let Err(denied) = self.client_context.authorize_subscription(command, names) {
            return Some(vec![denied]);
        }
        let shared = self.client_context.server_state.clone();
        shared.wait_for_subscription_exchange().await;
        let replies = if is_subscribe {
            self.subscribe(kind, names)
        } else {
            shared.pubsub_broker.unsubscribe(&mut self.subscriber, kind, names)
        };
        self.hold_next_replies_until(shared.pubsub_broker.share_subscriptions());
        Some(replies)
    }

    fn subscribe(&mut self, kind: SubscriptionKind, names: &[Bytes]) -> Vec<Reply> {
        let channels = &self.client_context.server_state.pubsub_broker;
        let create = || {
            Subscriber::new(
                self.id,
                self.advertised_address.clone(),
                self.client_context.caller.clone(),
                self.client_context.buffer_memory_account.clone(),
            )
        };
        let subscribe = |name| channels.subscribe(&mut self.subscriber, create, kind, name);
        names.iter().map(subscribe).map(|result| result.unwrap_or_else(|rejected| rejected)).collect()
    }

    /// Runs `PUBLISH`, `SPUBLISH` or `PUBSUB`. `parts` contains the arguments without the command name.
    pub(super) async fn run_pubsub_command(&mut self, command: Command, parts: &[Bytes]) -> CommandResult {
        self.client_context.server_state.wait_for_subscription_exchange().await;
        let (Some(kind), [channel, payload]) = (published_channel_kind(command), parts) else {
            return self.client_context.inspect_subscriptions(command, parts);
        };
        let (receivers, confirmation) = self.client_context.publish(command, kind, channel, payload)?;
        // The wait keeps a publisher from outrunning the neighbors, and orders its messages before any that follow
        // the reply.
        self.hold_next_replies_until(confirmation);
        Ok(count_to_reply(receivers))
    }
}

/// Returns `None` for a command that does not publish.
fn published_channel_kind(command: Command) -> Option<ChannelKind> {
    match command.name {
        "publish" => Some(ChannelKind::Plain),
        "spublish" => Some(ChannelKind::Shard),
        _ => None,
    }
}
