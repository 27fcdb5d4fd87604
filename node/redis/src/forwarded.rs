//! Describes a single-key command for its owner, runs it there, and applies its side effects at the client's node.

use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use smallvec::SmallVec;
use sojourn_config::WriteAfterDeleteRule;
use sojourn_model::session::RedisKeyGeneration;
use sojourn_proto::replication::v1 as pb;
use sojourn_replication::internal::{ExecutedCommands, RedisCommandHandler};
use sojourn_service::service::keys::{RedisFastPathContext, UnacknowledgedWrites};

use super::client::{ClientContext, SharedServerState};
use super::commands::Command;
use super::keyspace::{CommitEffects, RecentlyReadKeys, WritePlanner};
use super::protocol::ProtocolVersion;

/// A larger command or read runs as a transaction, so that it does not delay the leases that share the link.
pub(super) const FORWARDED_COMMAND_BYTES_MAX: usize = 64 << 10;
/// Once a batch's replies have this size, its remaining commands are declined, so that the replies fit a message.
const REPLY_BYTES_PER_BATCH_MAX: usize = 512 << 10;

fn encode_generation(generation: RedisKeyGeneration) -> pb::KeyGeneration {
    pb::KeyGeneration { epoch: generation.major_version_hlc, renewal: generation.minor_version }
}

fn decode_generation(generation: pb::KeyGeneration) -> RedisKeyGeneration {
    RedisKeyGeneration { major_version_hlc: generation.epoch, minor_version: generation.renewal }
}

impl ClientContext {
    /// `parts` must be a valid single-key command.
    pub(super) fn describe_for_owner(&self, parts: &[Bytes], version: ProtocolVersion) -> pb::RedisCommand {
        let database = self.selected_database;
        let last_read = self.recently_read_keys.lock().key_generation_at_last_read(database, &parts[1]);
        pb::RedisCommand {
            parts: parts.to_vec(),
            database,
            is_resp3: version == ProtocolVersion::Resp3,
            rules_hash: self.server_state.key_rules.load().hash,
            read_generation: last_read.map(encode_generation),
            wants_events: self.server_state.key_event_notifier.has_subscribers(),
            ..Default::default()
        }
    }

    pub(super) fn apply_effects_of_forwarded_command(&self, name: &[u8], reply: &pb::RedisReply) {
        if self.server_state.key_rules.load().prefixes.write_after_delete_rule(name)
            == WriteAfterDeleteRule::IfSeenAbsent
        {
            let generation = reply.read_generation.map(decode_generation);
            self.recently_read_keys.lock().record_read(self.selected_database, name, generation);
        }
        let name = || Bytes::copy_from_slice(name);
        self.apply_commit_effects(CommitEffects {
            deleted_keys: reply.emits_del_event.then(name).into_iter().collect(),
            expiring_keys: reply.expires_at_ms.map(|at_ms| (name(), at_ms)).into_iter().collect(),
            ..CommitEffects::default()
        });
    }
}

impl RedisCommandHandler for SharedServerState {
    fn run_commands(self: Arc<Self>, commands: Vec<pb::RedisCommand>) -> Option<ExecutedCommands> {
        let rules_hash = self.key_rules.load().hash;
        if commands.iter().any(|command| command.rules_hash != rules_hash) {
            return None;
        }
        let mut replies = Vec::with_capacity(commands.len());
        let mut reply_bytes = 0;
        let mut unacknowledged = UnacknowledgedWrites::default();
        for commands in commands.chunk_by(|one, next| one.database == next.database) {
            let namespace = self.namespace_by_database.get(commands[0].database as usize);
            let mut batch = namespace.and_then(|namespace| self.key_service.begin_batch(namespace));
            for command in commands {
                let batch = batch.as_mut().filter(|_| reply_bytes < REPLY_BYTES_PER_BATCH_MAX);
                let reply = batch
                    .and_then(|batch| self.run_command(batch, command, &mut unacknowledged))
                    .unwrap_or_default();
                reply_bytes += reply.output.len();
                replies.push(reply);
            }
        }
        Some(self.key_service.clone().finish_forwarded_commands(replies, unacknowledged))
    }
}

impl SharedServerState {
    /// Returns `None` to decline the command, which has then changed nothing.
    fn run_command(
        &self,
        batch: &mut RedisFastPathContext<'_>,
        forwarded: &pb::RedisCommand,
        unacknowledged: &mut UnacknowledgedWrites,
    ) -> Option<pb::RedisReply> {
        let (command, key_command) =
            Command::find_single_key_command(forwarded.parts.first()?, forwarded.parts.len())?;
        let name = self.key_service.decrypt_key_name(forwarded)?;
        let mut args: SmallVec<[&[u8]; 6]> = forwarded.parts.iter().map(|part| &**part).collect();
        args[1] = &name;
        let _span = (!forwarded.traceparent.is_empty()).then(|| {
            self.key_service.start_span(command.name_for_audit_log(), &forwarded.traceparent).entered()
        });
        let database = forwarded.database;
        let mut read_history = RecentlyReadKeys::default();
        read_history.record_read(database, &name, forwarded.read_generation.map(decode_generation));
        let read_history = Mutex::new(read_history);
        let mut planner = WritePlanner {
            key_rules: self.key_rules.load(),
            created_key_counts_by_prefix: &self.created_key_counts_by_prefix,
            recently_read_keys: &read_history,
            selected_database: database,
            collects_keyspace_events: forwarded.wants_events,
            needs_shards: false,
            commit_effects: CommitEffects::default(),
        };
        let version = if forwarded.is_resp3 { ProtocolVersion::Resp3 } else { ProtocolVersion::Resp2 };
        let mut output = Vec::new();
        let key = batch.derive_key_and_prefetch(&name);
        let is_discarded = |planner: &WritePlanner<'_>| {
            let effects = &planner.commit_effects;
            !effects.rules_that_discarded_writes.is_empty() || effects.abandoned_expirations > 0
        };
        let effect = batch.attempt_forwarded_command(
            key,
            key_command.access_for(command, &args),
            forwarded.may_only_update,
            unacknowledged,
            |key_view, context| {
                let write =
                    key_command.run_on_key(&args, (key_view, context), &mut planner, version, &mut output);
                write.filter(|_| !is_discarded(&planner))
            },
        )?;
        if !key_command.access.may_write && output.len() > FORWARDED_COMMAND_BYTES_MAX {
            return Some(pb::RedisReply { effect: effect.into(), is_too_large: true, ..Default::default() });
        }
        // The client's node counts and logs whatever a rule discards.
        (!is_discarded(&planner) && !planner.needs_shards).then(|| pb::RedisReply {
            effect: effect.into(),
            output: output.into(),
            read_generation: read_history
                .lock()
                .key_generation_at_last_read(database, &name)
                .map(encode_generation),
            emits_del_event: !planner.commit_effects.deleted_keys.is_empty(),
            expires_at_ms: planner.commit_effects.expiring_keys.first().map(|(_, at_ms)| *at_ms),
            is_too_large: false,
        })
    }
}
