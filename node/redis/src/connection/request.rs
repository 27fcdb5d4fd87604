//! A pipelined request that owns its arguments, and the three ways to run it: an attempt on this node, an attempt at
//! its key's owner, and a transaction.

use bytes::Bytes;
use smallvec::SmallVec;
use sojourn_model::command::RedisKeyWrite;
use sojourn_model::session::Key;
use sojourn_service::internal::{BlockCounts, ForwardedCommand};
use sojourn_service::service::RequestPermit;
use sojourn_service::service::keys::{
    AttemptError, KeyRequestContext, RedisFastPathContext, RedisKeyAccessMode, RedisKeyView,
    RedisSlowPathReason, UnacknowledgedWrites,
};

use crate::client::{ClientContext, WatchedKeyVersions};
use crate::commands::{
    Access, Args, AtomicBlock, Command, KeyBlock, KeyCommand, args_as_byte_slices, requests_delete,
};
use crate::error::CommandResult;
use crate::forwarded::FORWARDED_COMMAND_BYTES_MAX;
use crate::keyspace::{Transaction, WritePlanner, is_principal_index, listed_session_name};
use crate::protocol::{ProtocolVersion, Reply};
use crate::sharded_command::ShardedCommand;

/// The memory that a running command needs for each argument, even an empty one, in its lists of arguments,
/// names and keys.
const ARGUMENT_OVERHEAD_BYTES: usize = 128;

/// Why an attempt has not finished. `None` means that the request needs a transaction on any node.
pub(super) type Wait = Option<RedisSlowPathReason>;

/// Where an attempt puts its encoded reply, and the writes that the reply must wait for.
type Destination<'a> = (&'a mut Vec<u8>, &'a mut UnacknowledgedWrites);

/// A parsed command that reads or writes keys, together with its arguments.
#[derive(Clone, Copy)]
pub(super) struct KeyCommandInvocation<'a> {
    pub(super) command: Command,
    pub(super) key_command: &'static KeyCommand,
    pub(super) order: Access,
    pub(super) args: Args<'a>,
}

impl<'a> KeyCommandInvocation<'a> {
    #[inline]
    pub(super) fn new(
        client: &ClientContext,
        command: Command,
        key_command: &'static KeyCommand,
        args: Args<'a>,
    ) -> Self {
        let is_session =
            |name: &[u8]| client.server_state.key_rules.load().prefixes.is_named_like_session(name);
        Self { command, key_command, order: key_command.order_for(command, args, is_session), args }
    }

    /// Returns whether the command also writes the sessions that its members name, by logging a user in to them.
    #[inline]
    pub(super) fn adds_to_principal_index(self) -> bool {
        self.command.name == "sadd"
            && is_principal_index(self.args[1])
            && !sojourn_model::injected_bug!(IndexOvertakesSession)
    }

    /// Returns the sorted keys on which the command keeps its order in a pipeline.
    pub(super) fn ordered_keys(self, client: &ClientContext) -> SmallVec<[Key; 1]> {
        let to_key = |name: &[u8]| client.server_state.key_service.record_key(client.namespace(), name);
        let mut keys: SmallVec<[Key; 1]> = self.key_command.key_names(self.args).map(to_key).collect();
        // A session that the command did not find would stay without a user, and survive a global logout.
        if self.adds_to_principal_index() {
            let names = self.args[2..].iter().filter_map(|member| listed_session_name(self.args[1], member));
            keys.extend(names.map(|name| to_key(&name)));
        }
        keys.sort_unstable();
        keys
    }
}

pub(super) enum OwnedRequest {
    Command { command: Command, key_command: &'static KeyCommand, order: Access, parts: Vec<Bytes> },
    Block(KeyBlock),
}

impl From<KeyCommandInvocation<'_>> for OwnedRequest {
    fn from(KeyCommandInvocation { command, key_command, order, args }: KeyCommandInvocation<'_>) -> Self {
        let mut buffer = Bytes::from(args.concat());
        let parts = args.iter().map(|part| buffer.split_to(part.len())).collect();
        Self::Command { command, key_command, order, parts }
    }
}

/// Tries to finish a request on one key without waiting. An attempt that fails has changed nothing.
#[inline]
pub(super) fn attempt_on_key(
    client: &ClientContext,
    version: ProtocolVersion,
    (batch, permit): (&mut RedisFastPathContext<'_>, &RequestPermit<'_>),
    (key, access): (Key, RedisKeyAccessMode),
    (output, unacknowledged): Destination<'_>,
    run: impl FnOnce(
        (&mut RedisKeyView<'_>, &KeyRequestContext<'_>),
        &mut WritePlanner<'_>,
        &mut Vec<u8>,
    ) -> Option<RedisKeyWrite>,
) -> Result<(), Wait> {
    let reply_start = output.len();
    let mut planner = client.new_write_planner();
    let attempted = batch.attempt_request(permit, key, access, unacknowledged, |key_view, context| {
        let write = run((key_view, context), &mut planner, output);
        key_view.needs_transaction = planner.needs_transaction;
        write
    });
    if attempted.is_err() {
        output.truncate(reply_start);
    }
    match attempted {
        Ok(()) if planner.commit_effects.is_empty() => {}
        Ok(()) => client.apply_commit_effects(planner.commit_effects),
        Err(AttemptError::Failed(failure)) => Reply::from(failure).encode(version, output),
        Err(AttemptError::MustWait(wait)) => return Err((!planner.needs_transaction).then_some(wait)),
    }
    Ok(())
}

impl OwnedRequest {
    pub(super) fn access(&self) -> Access {
        match self {
            Self::Command { order, .. } => *order,
            Self::Block(block) => block.order(),
        }
    }

    pub(super) fn key_name(&self) -> &[u8] {
        match self {
            Self::Command { parts, .. } => &parts[1],
            Self::Block(block) => &block.key_name,
        }
    }

    pub(super) fn memory_bytes(&self) -> usize {
        match self {
            Self::Command { parts, .. } => {
                parts.iter().map(|part| part.len() + ARGUMENT_OVERHEAD_BYTES).sum()
            }
            Self::Block(block) => block.argument_bytes(),
        }
    }

    /// Like [`attempt_on_key`], and returns the counts of a block that has run.
    pub(super) fn attempt(
        &self,
        client: &ClientContext,
        version: ProtocolVersion,
        (batch, permit): (&mut RedisFastPathContext<'_>, &RequestPermit<'_>),
        key: Key,
        (output, unacknowledged): Destination<'_>,
    ) -> Result<Option<BlockCounts>, Wait> {
        let reply_start = output.len();
        let mut counts = BlockCounts::default();
        batch.register_name(key, self.key_name());
        let guards = (batch, permit);
        let destination = (&mut *output, unacknowledged);
        match self {
            Self::Command { command, key_command, parts, .. } => {
                let args = args_as_byte_slices(parts);
                let target = (key, key_command.access_for(*command, &args));
                attempt_on_key(client, version, guards, target, destination, |state, planner, output| {
                    key_command.run_on_key(&args, state, planner, version, output)
                })
            }
            Self::Block(block) => attempt_on_key(
                client,
                version,
                guards,
                (key, block.access),
                destination,
                |state, planner, output| {
                    block.run_on_key(
                        (&client.server_state.env.clock, &mut counts),
                        state,
                        planner,
                        version,
                        output,
                    )
                },
            ),
        }?;
        Ok((!Reply::is_encoded_error(&output[reply_start..])).then_some(counts))
    }

    pub(super) fn may_be_forwarded(&self, client: &ClientContext) -> bool {
        let Self::Command { command, parts, .. } = self else { return true };
        // Only a transaction can finish a delete whose owner fails, and it may be a logout.
        self.memory_bytes() <= FORWARDED_COMMAND_BYTES_MAX
            && !requests_delete(command.name, parts, || client.server_state.env.clock.wall_ms())
    }

    pub(super) fn describe_for_owner(
        &self,
        client: &ClientContext,
        version: ProtocolVersion,
    ) -> ForwardedCommand {
        match self {
            Self::Command { parts, .. } => client.describe_for_owner(parts.clone(), version),
            Self::Block(block) => client.describe_block_for_owner(block, version),
        }
    }

    /// Returns the reply, and the counts of a block that has run.
    pub(super) async fn run_transaction(
        &self,
        client: &ClientContext,
        permit: &RequestPermit<'_>,
        wait: Wait,
    ) -> (Reply, Option<BlockCounts>) {
        match self {
            Self::Command { command, key_command, order, parts } => {
                let args = args_as_byte_slices(parts);
                let request =
                    KeyCommandInvocation { command: *command, key_command, order: *order, args: &args };
                let outcome = run_command(client, permit, request, wait).await;
                (outcome.unwrap_or_else(Some).unwrap_or(Reply::Nil), None)
            }
            Self::Block(block) => {
                let commands = AtomicBlock::new(&block.commands);
                match Box::pin(client.run_block(permit, &commands, &WatchedKeyVersions::new())).await {
                    Ok(replies) => {
                        let (reply, counts) = block.combine_replies(replies.unwrap_or_default());
                        (reply, Some(counts))
                    }
                    Err(error) => (error, None),
                }
            }
        }
    }

    /// Updates the command statistics, and charges the rate limit for the commands that scripts have called.
    pub(super) fn count(
        &self,
        client: &ClientContext,
        permit: &RequestPermit<'_>,
        reply: &[u8],
        counts: Option<BlockCounts>,
    ) {
        let mut tally = client.server_state.key_service.counters().redis().start_command_count_batch();
        let (Self::Command { command, .. } | Self::Block(KeyBlock { command, .. })) = self;
        tally.record_call(command.table_index, Reply::is_encoded_error(reply));
        let (Self::Block(block), Some(counts)) = (self, counts) else { return };
        for (index, (command, _)) in block.commands.iter().enumerate().filter(|_| block.is_multi()) {
            tally.record_call(command.table_index, counts.failed_commands >> index & 1 == 1);
        }
        // The permit has already counted one command.
        permit.caller().charge_rate_limit(counts.script_commands.saturating_sub(1).into());
    }
}

async fn run_command(
    client: &ClientContext,
    permit: &RequestPermit<'_>,
    KeyCommandInvocation { command, key_command, args, .. }: KeyCommandInvocation<'_>,
    wait: Wait,
) -> CommandResult<Option<Reply>> {
    if key_command.may_use_shards(command, args)
        && let Some(reply) = Box::pin(ShardedCommand::try_run(client, permit, key_command, args)).await?
    {
        return Ok(Some(reply));
    }
    let names: Vec<Bytes> = key_command.key_names(args).map(Bytes::copy_from_slice).collect();
    let run = |keys: &mut Transaction<'_>| {
        Ok(key_command.run(keys, args).map_or_else(|error| error, |output| output.into_reply()))
    };
    let mode = (key_command.access_for(command, args), wait);
    client.run_transaction(permit, names, mode, &WatchedKeyVersions::new(), run).await
}
