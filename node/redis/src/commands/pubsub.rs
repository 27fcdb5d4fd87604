//! Authorizes subscriptions, and implements `PUBLISH` and `PUBSUB`.

use std::collections::BTreeMap;

use bytes::Bytes;
use sojourn_replication::PubSubBroadcast;
use sojourn_service::access::Role;
use sojourn_service::internal::Method;

use super::Command;
use super::arguments::{count_to_reply, escape_for_error_message, uppercase_keyword, wrong_arity_error};
use crate::channels::{
    CHANNEL_NAME_BYTES_MAX, ChannelKind, NeighborConfirmation, PubSubMessage,
    parse_database_from_event_channel,
};
use crate::client::ClientContext;
use crate::error::{CommandResult, fail_with_reply};
use crate::keyspace::check_reply_size;
use crate::protocol::Reply;

const PUBSUB_HELP: [&str; 5] = [
    "PUBSUB CHANNELS [pattern]: lists the channels that have subscribers in this region",
    "PUBSUB NUMSUB [channel ...]: counts the subscribers of each channel",
    "PUBSUB NUMPAT: counts the subscribed patterns",
    "PUBSUB SHARDCHANNELS [pattern]: like CHANNELS, for shard channels",
    "PUBSUB SHARDNUMSUB [channel ...]: like NUMSUB, for shard channels",
];

impl ClientContext {
    /// Checks that the client may subscribe, and is within its rate limit. Access to any one database is
    /// enough, because subscribers often stay in database 0 even if the application uses another database.
    pub(crate) fn authorize_subscription(&self, command: Command, names: &[Bytes]) -> CommandResult<()> {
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
        let message =
            PubSubMessage { namespace: self.namespace_of_channel(&channel).to_owned(), channel, payload };
        if !message.is_within_size_limits() {
            return fail_with_reply(format!(
                "ERR a message and its channel name may have at most {} bytes together, and the name at most \
                 {CHANNEL_NAME_BYTES_MAX}",
                PubSubBroadcast::MESSAGE_BYTES_MAX
            ));
        }
        Ok(message)
    }

    fn namespace_of_channel(&self, channel: &[u8]) -> &str {
        parse_database_from_event_channel(channel)
            .and_then(|database| self.server_state.namespace_by_database.get(database))
            .map_or(self.namespace(), String::as_str)
    }

    pub(crate) fn publish(
        &self,
        command: Command,
        kind: ChannelKind,
        channel: &Bytes,
        payload: &Bytes,
    ) -> CommandResult<(usize, NeighborConfirmation)> {
        let message = self.build_pubsub_message(channel.clone(), payload.clone())?;
        self.acquire_permit_for(Method::new(command.name_for_audit_log(), Role::App), &message.namespace)?;
        Ok(self.server_state.pubsub_broker.publish_and_confirm(kind, message))
    }

    /// Runs `PUBSUB`. `parts` contains the arguments without the command name.
    pub(crate) fn inspect_subscriptions(&self, command: Command, parts: &[Bytes]) -> CommandResult {
        self.acquire_permit(command.name_for_audit_log(), Role::App)?;
        let Some((action, arguments)) = parts.split_first() else { return wrong_arity_error(command.name) };
        match (uppercase_keyword(action).as_ref(), arguments) {
            ("NUMPAT", []) => {
                Ok(count_to_reply(self.server_state.pubsub_broker.count_patterns(self.namespace())))
            }
            ("HELP", []) => Ok(Reply::Array(PUBSUB_HELP.map(Reply::simple_string).into())),
            ("HELP", _) => wrong_arity_error("pubsub|help"),
            ("NUMPAT", _) => wrong_arity_error("pubsub|numpat"),
            ("NUMSUB", names) => Ok(self.count_subscribers(ChannelKind::Plain, names)),
            ("SHARDNUMSUB", names) => Ok(self.count_subscribers(ChannelKind::Shard, names)),
            ("CHANNELS", [] | [_]) => self.list_channels(ChannelKind::Plain, arguments.first()),
            ("SHARDCHANNELS", [] | [_]) => self.list_channels(ChannelKind::Shard, arguments.first()),
            ("CHANNELS" | "SHARDCHANNELS", _) => fail_with_reply(format!(
                "ERR unknown subcommand or wrong number of arguments for '{}'. Try PUBSUB HELP.",
                escape_for_error_message(action)
            )),
            _ => fail_with_reply(format!(
                "ERR unknown subcommand '{}' for PUBSUB",
                escape_for_error_message(action)
            )),
        }
    }

    fn count_subscribers(&self, kind: ChannelKind, names: &[Bytes]) -> Reply {
        let channels = &self.server_state.pubsub_broker;
        // Repeating the name of a popular channel must not multiply the work.
        let mut counts = BTreeMap::new();
        let mut replies = Vec::new();
        for name in names {
            let count = counts
                .entry(name)
                .or_insert_with(|| channels.count_subscribers(self.namespace(), kind, name));
            replies.extend([Reply::BulkString(name.clone()), count_to_reply(*count)]);
        }
        Reply::Array(replies)
    }

    fn list_channels(&self, kind: ChannelKind, pattern: Option<&Bytes>) -> CommandResult {
        let pattern = pattern.cloned().unwrap_or(Bytes::from_static(b"*"));
        let Some(mut names) = self.server_state.pubsub_broker.list_channels(self.namespace(), kind, &pattern)
        else {
            return fail_with_reply("ERR too many channels to search; use a pattern with a longer prefix");
        };
        // The name of a keyspace channel contains a key, which may be another tenant's session ID.
        names.retain(|name| self.caller.has_role(Role::App, self.namespace_of_channel(name)));
        let reply = Reply::Array(names.into_iter().map(Reply::BulkString).collect());
        check_reply_size(reply.memory_bytes()).map(|()| reply)
    }
}
