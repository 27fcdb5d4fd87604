//! Presents records to commands as Redis keys, and turns the commands' changes into writes.
//!
//! | module | responsibility |
//! |---|---|
//! | `content` | Maps strings, hashes and sets to records. |
//! | `key` | Tracks the state of one key during a transaction. |
//! | `plan` | Turns a key's changes into a write, or discards them under a logout rule. |
//! | `json`, `principal` | Parse values to split JSON objects and to find the logged-in user. |
//! | `read_history` | Tracks a connection's reads for the `if_seen_absent` rule. |
//!
//! This module is pure: it uses no clock, randomness or I/O.

mod content;
mod json;
mod key;
mod plan;
mod principal;
mod read_history;

use std::collections::BTreeMap;

use bytes::Bytes;
use smallvec::SmallVec;
use sojourn_model::command::RedisKeyWrite;
use sojourn_service::service::keys::{CommandHandlerOutcome, KeyRequestContext, RedisKeyView};

pub(super) use content::{HashFields, KeyContent, SetMembers};
pub(super) use key::KeyInTransaction;
pub(super) use plan::{AFTER_DELETE_RULES_BY_STORED_CODE, CommitEffects, WritePlanner};
pub(super) use read_history::RecentlyReadKeys;

use super::error::{CommandResult, fail_with_reply};
use super::protocol::Reply;

/// The maximum total size of the values that one command or transaction may return, in bytes.
const REPLY_BYTES_MAX: usize = 64 << 20;
/// The maximum total size of the command arguments in one script or `MULTI` block, in bytes.
///
/// A short command such as `SETRANGE` can grow a string by megabytes. A command therefore counts as the size
/// of its arguments or the number of bytes that it adds, whichever is larger.
const TRANSACTION_INPUT_BYTES_MAX: usize = 64 << 20;

pub(super) fn check_reply_size(bytes: usize) -> CommandResult<()> {
    if bytes > REPLY_BYTES_MAX {
        return fail_with_reply(format!("ERR a reply may have at most {REPLY_BYTES_MAX} bytes"));
    }
    Ok(())
}

/// The working set of keys for one command, script or `MULTI` block. Changes stay in memory until the
/// transaction finishes.
pub(super) struct Transaction<'r> {
    request_context: &'r KeyRequestContext<'r>,
    keys: SmallVec<[KeyInTransaction<'r>; 1]>,
    /// The position of each key in `keys`, by name. Empty if the transaction has only one key.
    key_index_by_name: BTreeMap<&'r [u8], usize>,
    /// The keys that a script used without declaring them in `KEYS`. They were not loaded and appear to be
    /// absent, so the transaction must be rerun with these keys loaded.
    keys_not_declared_by_script: BTreeMap<Bytes, KeyInTransaction<'r>>,
    total_reply_bytes: usize,
    total_input_bytes: usize,
}

impl<'r> Transaction<'r> {
    pub(super) fn from_key_views(
        keys: Vec<(&'r [u8], RedisKeyView<'r>)>,
        request_context: &'r KeyRequestContext<'r>,
    ) -> CommandResult<Self> {
        let open = |(name, mut key_view)| {
            let mut key = KeyInTransaction::new_absent(name, request_context);
            key.load_stored_state(&mut key_view).map(|()| key)
        };
        let keys: SmallVec<[KeyInTransaction<'r>; 1]> =
            keys.into_iter().map(open).collect::<CommandResult<_>>()?;
        let key_index_by_name = match keys.len() {
            1 => BTreeMap::new(),
            _ => keys.iter().enumerate().map(|(index, key)| (key.name, index)).collect(),
        };
        Ok(Self {
            request_context,
            keys,
            key_index_by_name,
            keys_not_declared_by_script: BTreeMap::new(),
            total_reply_bytes: 0,
            total_input_bytes: 0,
        })
    }

    /// Creates a transaction for a single key, without loading the key's stored state. The caller must load
    /// that state afterward. Loading it in place avoids moving a large struct, which would slow down `GET`.
    #[inline(always)]
    pub(super) fn for_single_key(name: &'r [u8], request_context: &'r KeyRequestContext<'r>) -> Self {
        let keys = SmallVec::from_buf([KeyInTransaction::new_absent(name, request_context)]);
        Self {
            request_context,
            keys,
            key_index_by_name: BTreeMap::new(),
            keys_not_declared_by_script: BTreeMap::new(),
            total_reply_bytes: 0,
            total_input_bytes: 0,
        }
    }

    /// Returns the current time that all commands of the transaction use, in milliseconds since the Unix
    /// epoch.
    pub(super) fn now_ms(&self) -> u64 {
        self.request_context.now_ms
    }

    #[inline]
    pub(super) fn key_mut(&mut self, name: &[u8]) -> &mut KeyInTransaction<'r> {
        let index = match &self.keys[..] {
            // Single-key commands usually pass the same slice, so the pointer comparison avoids comparing the
            // bytes.
            [only] => (std::ptr::eq(only.name, name) || only.name == name).then_some(0),
            _ => self.key_index_by_name.get(name).copied(),
        };
        match index {
            Some(index) => &mut self.keys[index],
            None => self
                .keys_not_declared_by_script
                .entry(Bytes::copy_from_slice(name))
                .or_insert_with(|| KeyInTransaction::new_absent(&[], self.request_context)),
        }
    }

    /// Counts `bytes` against the reply size limit, and fails if the limit is exceeded.
    pub(super) fn count_reply_bytes_against_limit(&mut self, bytes: usize) -> CommandResult<()> {
        self.total_reply_bytes += bytes;
        check_reply_size(self.total_reply_bytes)
    }

    /// Counts `bytes` against the limit on the data that a script or `MULTI` block may pass to its commands.
    /// Fails if the limit is exceeded.
    pub(super) fn add_argument_bytes_and_check_limit(&mut self, bytes: usize) -> CommandResult<()> {
        self.total_input_bytes += bytes;
        if self.total_input_bytes > TRANSACTION_INPUT_BYTES_MAX {
            return fail_with_reply(format!(
                "ERR the commands in a script or transaction may have at most {TRANSACTION_INPUT_BYTES_MAX} bytes"
            ));
        }
        Ok(())
    }

    /// Runs one command of a script or `MULTI` block. Fails if the transaction's replies together exceed the
    /// size limit. The command's reply counts only once, even if the command already counted parts of it
    /// while running.
    pub(super) fn run_and_count_reply_bytes(
        &mut self,
        run: impl FnOnce(&mut Self) -> CommandResult<Reply>,
    ) -> CommandResult<Reply> {
        let before = self.total_reply_bytes;
        let reply = run(self)?;
        check_reply_size(std::mem::replace(&mut self.total_reply_bytes, before))?;
        self.count_reply_bytes_against_limit(reply.memory_bytes())?;
        Ok(reply)
    }

    /// Returns the total size of the transaction's replies and command inputs so far, in bytes.
    pub(super) fn total_input_and_reply_bytes(&self) -> usize {
        self.total_reply_bytes + self.total_input_bytes
    }

    /// Returns whether every key that the commands used had been loaded. If a script used an undeclared key,
    /// the result is `false` and the transaction must be rerun.
    pub(super) fn accessed_only_loaded_keys(&self) -> bool {
        self.keys_not_declared_by_script.is_empty()
    }

    /// Returns the storage writes that commit the transaction. If a script used keys that it did not declare,
    /// returns their names instead, so that the caller can load them and rerun the transaction.
    pub(super) fn plan_writes_to_commit(self, planner: &mut WritePlanner<'_>) -> CommandHandlerOutcome {
        if !self.accessed_only_loaded_keys() {
            return CommandHandlerOutcome::NeedsMoreKeys(
                self.keys_not_declared_by_script.into_keys().collect(),
            );
        }
        let mut keys = self.keys;
        CommandHandlerOutcome::Commit(
            keys.iter_mut()
                .enumerate()
                .filter_map(|(index, key)| Some((index, planner.plan_key_write(key)?)))
                .collect(),
        )
    }

    /// Returns the write to commit for a single-key transaction, if there is one.
    #[inline]
    pub(super) fn plan_single_key_write(&mut self, planner: &mut WritePlanner<'_>) -> Option<RedisKeyWrite> {
        planner.plan_key_write(self.keys.first_mut()?)
    }
}
