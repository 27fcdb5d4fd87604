//! Runs a script, or the key commands and scripts of a `MULTI` block, as one transaction.

use bytes::Bytes;
use sojourn_service::service::RequestPermit;
use sojourn_service::service::keys::RedisKeyAccessMode;

use super::scripts::{is_evalsha, split_keys_and_argv};
use super::{Command, CommandKind, QueuedCommand, TransactionRunner, args_as_byte_slices};
use crate::client::{ClientContext, WatchedKeyVersions};
use crate::error::{CommandResult, fail_with_reply};
use crate::keyspace::Transaction;
use crate::protocol::Reply;
use crate::script::ScriptExecutionPermit;

/// The maximum number of distinct `KEYS`, `SCAN` and `DBSIZE` calls that one transaction may
/// make. Each such call causes the transaction to run again.
const KEY_SCANS_PER_TRANSACTION_MAX: usize = 256;
/// The maximum number of commands in a transaction that runs directly on an async worker thread. A larger
/// transaction may be slow, so it runs as a blocking computation and counts against the limit on concurrent
/// scripts.
const SMALL_TRANSACTION_COMMANDS_MAX: usize = 64;

pub(crate) struct AtomicBlock<'a> {
    pub(crate) commands: Vec<(Command, Vec<&'a [u8]>)>,
    /// The keys that the commands declare.
    pub(crate) names: Vec<Bytes>,
    pub(crate) access: RedisKeyAccessMode,
}

impl<'a> AtomicBlock<'a> {
    /// Takes key commands, scripts, and commands that list keys.
    pub(crate) fn new(queued: impl IntoIterator<Item = &'a QueuedCommand>) -> Self {
        let access =
            RedisKeyAccessMode { may_write: false, needs_cross_region_lookup: false, needs_locks: true };
        let mut block = Self { commands: Vec::new(), names: Vec::new(), access };
        for (command, parts) in queued {
            let args = args_as_byte_slices(parts);
            match &command.kind {
                CommandKind::KeyCommand(key_command) => {
                    block.names.extend(key_command.key_names(&args).map(Bytes::copy_from_slice));
                    block.access.may_write |= key_command.access.may_write;
                }
                // Every script is assumed to write, because its commands are not known in advance.
                CommandKind::Eval => {
                    let (names, _) = split_keys_and_argv(&args).unwrap_or_default();
                    block.names.extend(names.iter().map(|name| Bytes::copy_from_slice(name)));
                    block.access.may_write = true;
                }
                _ => {}
            }
            block.commands.push((*command, args));
        }
        block
    }
}

impl ClientContext {
    /// Returns one reply per command of `block`, or `None` if a watched key has changed.
    pub(crate) async fn run_block(
        &self,
        permit: &RequestPermit<'_>,
        AtomicBlock { commands, names, access }: &AtomicBlock<'_>,
        watched: &WatchedKeyVersions,
    ) -> CommandResult<Option<Vec<Reply>>> {
        let hashes: Vec<_> =
            commands.iter().filter(|(_, args)| is_evalsha(args)).map(|(_, args)| args[1]).collect();
        self.server_state.key_service.fetch_missing_scripts(&hashes).await;
        let may_take_long = commands.len() > SMALL_TRANSACTION_COMMANDS_MAX
            || commands.iter().any(|(command, _)| matches!(command.kind, CommandKind::Eval));
        let slots = &self.server_state.script_limiter;
        let mut script_slot: Option<ScriptExecutionPermit> = None;
        let mut runner = TransactionRunner::new(self, permit);
        let mut listings = 0;
        // Each iteration runs the whole transaction. It is repeated after waiting for a script slot, or after
        // fetching a key listing that it needs.
        while listings <= KEY_SCANS_PER_TRANSACTION_MAX {
            let mut lacks_slot = false;
            let run = |keys: &mut Transaction<'_>| {
                if !may_take_long {
                    return runner.run_commands(keys, commands);
                }
                // The slot is kept if the run must be repeated with more keys. Otherwise, it is released
                // before the commit.
                script_slot = script_slot.take().or_else(|| slots.try_acquire_permit(self.user_name()));
                lacks_slot = script_slot.is_none();
                let mut replies = Err(Reply::Nil);
                if !lacks_slot {
                    self.server_state
                        .env
                        .spawn
                        .run_cpu_bound(&mut || replies = runner.run_commands(keys, commands));
                }
                script_slot.take_if(|_| keys.accessed_only_loaded_keys());
                replies
            };
            let outcome = self.run_transaction(permit, names.clone(), (*access, None), watched, run).await;
            if lacks_slot {
                // Nothing has run and the keys are unlocked again, so waiting for a slot blocks no other
                // transaction.
                script_slot = Some(slots.acquire_permit(self.user_name()).await?);
            } else if runner.run_pending_key_scan().await? {
                listings += 1;
            } else {
                drop(script_slot);
                runner.finish_transaction(matches!(outcome, Ok(Some(_)))).await;
                return outcome;
            }
        }
        fail_with_reply(format!(
            "ERR a script or transaction may call KEYS, SCAN and DBSIZE at most {KEY_SCANS_PER_TRANSACTION_MAX} times"
        ))
    }
}
