//! A forwarded command and its reply, and their peer messages.

use bytes::Bytes;
use sojourn_base::telemetry::RequestMethod;
use sojourn_model::session::RedisKeyGeneration;
use sojourn_proto::replication::v1 as pb;

use super::RedisKeyService;

const EFFECTS: [(RequestMethod, pb::RedisEffect); 5] = [
    (RequestMethod::Get, pb::RedisEffect::Read),
    (RequestMethod::Create, pb::RedisEffect::Created),
    (RequestMethod::Update, pb::RedisEffect::Updated),
    (RequestMethod::Touch, pb::RedisEffect::Touched),
    (RequestMethod::Revoke, pb::RedisEffect::Deleted),
];

/// A request on one key, with what its owner must know about the client's connection.
#[derive(Default)]
pub struct ForwardedCommand {
    /// The command's name, the key's name, and the other arguments.
    pub parts: Vec<Bytes>,
    /// The commands that an `EXEC` or a script consists of, each with an empty argument instead of the key's name.
    pub block: Vec<Vec<Bytes>>,
    /// The number of the selected database.
    pub database: u32,
    /// Whether the reply must use RESP3.
    pub is_resp3: bool,
    /// The owner declines all commands if its own rules have another hash.
    pub rules_hash: u64,
    /// The generation at which the connection last read the key, if a rule tracks that.
    pub read_generation: Option<RedisKeyGeneration>,
    /// Whether the client's node publishes keyspace notifications.
    pub wants_events: bool,
    /// Set by the service. The owner must not create or delete the key.
    pub may_only_update: bool,
    /// Set by the service. It is empty unless the command is traced.
    pub traceparent: String,
}

/// The result of a [`ForwardedCommand`] that its owner has run.
pub struct ForwardedReply {
    /// The label under which the request is counted.
    pub method: RequestMethod,
    /// The encoded reply, or `None` if a read's reply is too large to send.
    pub output: Option<Bytes>,
    /// The new value of [`ForwardedCommand::read_generation`].
    pub read_generation: Option<RedisKeyGeneration>,
    /// Whether to emit a `del` notification.
    pub emits_del_event: bool,
    /// When to emit an `expired` notification.
    pub expires_at_ms: Option<u64>,
    /// All zero for a single command.
    pub counts: BlockCounts,
}

/// What the client's node counts for a script or `MULTI` block.
#[derive(Clone, Copy, Default)]
pub struct BlockCounts {
    /// One bit for each command whose reply is an error.
    pub failed_commands: u32,
    /// The number of scripts, and of the commands that they have called.
    pub script_commands: u32,
}

fn encode_generation(generation: RedisKeyGeneration) -> pb::KeyGeneration {
    pb::KeyGeneration { epoch: generation.major_version_hlc, renewal: generation.minor_version }
}

fn decode_generation(generation: pb::KeyGeneration) -> RedisKeyGeneration {
    RedisKeyGeneration { major_version_hlc: generation.epoch, minor_version: generation.renewal }
}

impl RedisKeyService {
    pub(super) fn encode_command(&self, mut command: ForwardedCommand) -> pb::RedisCommand {
        // A key's name is usually a session ID. The owner declines a name that it cannot decrypt.
        if let Some(name) = command.parts.get_mut(1) {
            *name = self.id_cipher.encrypt(name).unwrap_or_default().into();
        }
        pb::RedisCommand {
            parts: command.parts,
            block_part_counts: command.block.iter().map(|parts| parts.len() as u32).collect(),
            block_parts: command.block.into_iter().flatten().collect(),
            database: command.database,
            is_resp3: command.is_resp3,
            rules_hash: command.rules_hash,
            may_only_update: command.may_only_update,
            read_generation: command.read_generation.map(encode_generation),
            wants_events: command.wants_events,
            traceparent: command.traceparent,
        }
    }

    /// A command whose key's name cannot be decrypted has no parts.
    pub(super) fn decode_command(&self, mut command: pb::RedisCommand) -> ForwardedCommand {
        match command.parts.get(1).and_then(|name| self.id_cipher.decrypt(name)) {
            Some(name) => command.parts[1] = name.into(),
            None => command.parts.clear(),
        }
        let mut block_parts = command.block_parts.into_iter();
        let take_parts = |count: &u32| block_parts.by_ref().take(*count as usize).collect();
        ForwardedCommand {
            parts: command.parts,
            block: command.block_part_counts.iter().map(take_parts).collect(),
            database: command.database,
            is_resp3: command.is_resp3,
            rules_hash: command.rules_hash,
            may_only_update: command.may_only_update,
            read_generation: command.read_generation.map(decode_generation),
            wants_events: command.wants_events,
            traceparent: command.traceparent,
        }
    }
}

pub(super) fn encode_reply(reply: ForwardedReply) -> pb::RedisReply {
    let known = EFFECTS.iter().find(|(method, _)| *method == reply.method);
    pb::RedisReply {
        effect: known.map_or(pb::RedisEffect::Updated, |(_, effect)| *effect).into(),
        is_too_large: reply.output.is_none(),
        output: reply.output.unwrap_or_default(),
        read_generation: reply.read_generation.map(encode_generation),
        emits_del_event: reply.emits_del_event,
        expires_at_ms: reply.expires_at_ms,
        failed_commands: reply.counts.failed_commands,
        script_commands: reply.counts.script_commands,
    }
}

pub(super) fn decode_reply(reply: pb::RedisReply) -> ForwardedReply {
    let known = EFFECTS.iter().find(|(_, effect)| *effect == reply.effect());
    ForwardedReply {
        method: known.map_or(RequestMethod::Update, |(method, _)| *method),
        output: (!reply.is_too_large).then_some(reply.output),
        read_generation: reply.read_generation.map(decode_generation),
        emits_del_event: reply.emits_del_event,
        expires_at_ms: reply.expires_at_ms,
        counts: BlockCounts {
            failed_commands: reply.failed_commands,
            script_commands: reply.script_commands,
        },
    }
}
