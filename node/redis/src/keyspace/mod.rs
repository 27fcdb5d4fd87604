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
use sojourn_model::command::KeyWrite;
use sojourn_service::service::keys::{HandlerOutcome, KeyContext, KeyView};

pub(super) use content::{Content, HashFields, SetMembers};
pub(super) use key::TransactionKey;
pub(super) use plan::{CommitEffects, RULES_BY_TAG, WritePlanner};
pub(super) use read_history::ReadHistory;

use super::error::{CommandResult, error};
use super::protocol::Reply;

/// The maximum total size of the values that one command or transaction may return, in bytes.
const REPLY_BYTES_MAX: usize = 64 << 20;
/// The maximum amount of data that one script or `MULTI` block may pass to its commands, in bytes. If a
/// command lengthens a string by more than the size of its arguments, the excess counts too, because a short
/// `SETRANGE` command can generate megabytes.
const INPUT_BYTES_MAX: usize = 64 << 20;

pub(super) fn check_reply_bytes(bytes: usize) -> CommandResult<()> {
    if bytes > REPLY_BYTES_MAX {
        return error(format!("ERR a reply may have at most {REPLY_BYTES_MAX} bytes"));
    }
    Ok(())
}

/// The working set of keys for one command, script or `MULTI` block. Changes stay in memory until the
/// transaction finishes.
pub(super) struct Transaction<'r> {
    context: &'r KeyContext<'r>,
    keys: SmallVec<[TransactionKey<'r>; 1]>,
    /// The position of each key in `keys`, by name. Empty if the transaction has only one key.
    index_by_name: BTreeMap<&'r [u8], usize>,
    /// The keys that a script used without declaring them in `KEYS`. They were not loaded and appear to be
    /// absent, so the transaction must be rerun with these keys loaded.
    undeclared_keys: BTreeMap<Bytes, TransactionKey<'r>>,
    reply_bytes: usize,
    input_bytes: usize,
}

impl<'r> Transaction<'r> {
    pub(super) fn open(
        keys: Vec<(&'r [u8], KeyView<'r>)>,
        context: &'r KeyContext<'r>,
    ) -> CommandResult<Self> {
        let open = |(name, mut opened)| {
            let mut key = TransactionKey::absent(name, context);
            key.load(&mut opened).map(|()| key)
        };
        let keys: SmallVec<[TransactionKey<'r>; 1]> =
            keys.into_iter().map(open).collect::<CommandResult<_>>()?;
        let index_by_name = match keys.len() {
            1 => BTreeMap::new(),
            _ => keys.iter().enumerate().map(|(index_by_name, key)| (key.name, index_by_name)).collect(),
        };
        Ok(Self {
            context,
            keys,
            index_by_name,
            undeclared_keys: BTreeMap::new(),
            reply_bytes: 0,
            input_bytes: 0,
        })
    }

    /// Creates a transaction on one key that is not loaded yet. The caller loads the key inside the
    /// transaction, because the key's state is a large struct and moving it would slow down `GET`.
    #[inline(always)]
    pub(super) fn for_single_key(name: &'r [u8], context: &'r KeyContext<'r>) -> Self {
        let keys = SmallVec::from_buf([TransactionKey::absent(name, context)]);
        Self {
            context,
            keys,
            index_by_name: BTreeMap::new(),
            undeclared_keys: BTreeMap::new(),
            reply_bytes: 0,
            input_bytes: 0,
        }
    }

    /// Returns the current time that all commands of the transaction use, in milliseconds since the Unix
    /// epoch.
    pub(super) fn now_ms(&self) -> u64 {
        self.context.now_ms
    }

    #[inline]
    pub(super) fn key(&mut self, name: &[u8]) -> &mut TransactionKey<'r> {
        let index = match &self.keys[..] {
            // Single-key commands usually pass the same slice, so the pointer comparison avoids comparing the
            // bytes.
            [only] => (std::ptr::eq(only.name, name) || only.name == name).then_some(0),
            _ => self.index_by_name.get(name).copied(),
        };
        match index {
            Some(index) => &mut self.keys[index],
            None => self
                .undeclared_keys
                .entry(Bytes::copy_from_slice(name))
                .or_insert_with(|| TransactionKey::absent(&[], self.context)),
        }
    }

    /// Counts `bytes` against the reply size limit, and fails if the limit is exceeded.
    pub(super) fn charge_reply(&mut self, bytes: usize) -> CommandResult<()> {
        self.reply_bytes += bytes;
        check_reply_bytes(self.reply_bytes)
    }

    /// Counts `bytes` against the limit on the data that a script or `MULTI` block may pass to its commands.
    /// Fails if the limit is exceeded.
    pub(super) fn charge_input(&mut self, bytes: usize) -> CommandResult<()> {
        self.input_bytes += bytes;
        if self.input_bytes > INPUT_BYTES_MAX {
            return error(format!(
                "ERR the commands in a script or transaction may have at most {INPUT_BYTES_MAX} bytes"
            ));
        }
        Ok(())
    }

    /// Runs one command of a script or `MULTI` block, and counts its reply against the reply size limit. Any
    /// reply bytes that the command itself counted while it ran are subtracted first, so that no value is
    /// counted twice.
    pub(super) fn run_and_charge_reply(
        &mut self,
        run: impl FnOnce(&mut Self) -> CommandResult<Reply>,
    ) -> CommandResult<Reply> {
        let before = self.reply_bytes;
        let reply = run(self)?;
        check_reply_bytes(std::mem::replace(&mut self.reply_bytes, before))?;
        self.charge_reply(reply.memory_bytes())?;
        Ok(reply)
    }

    /// Returns the total size of the transaction's replies and command inputs so far, in bytes.
    pub(super) fn charged_bytes(&self) -> usize {
        self.reply_bytes + self.input_bytes
    }

    /// Returns whether every key that the commands used had been loaded. If a script used an undeclared key,
    /// the result is `false` and the transaction must be rerun.
    pub(super) fn has_all_keys(&self) -> bool {
        self.undeclared_keys.is_empty()
    }

    /// Returns the writes to commit, or the undeclared keys that must be loaded before the transaction is
    /// rerun.
    pub(super) fn finish(self, planner: &mut WritePlanner<'_>) -> HandlerOutcome {
        if !self.has_all_keys() {
            return HandlerOutcome::NeedsMoreKeys(self.undeclared_keys.into_keys().collect());
        }
        let mut keys = self.keys;
        HandlerOutcome::Commit(
            keys.iter_mut()
                .enumerate()
                .filter_map(|(index, key)| Some((index, planner.plan(key)?)))
                .collect(),
        )
    }

    /// Returns the write to commit for a single-key transaction, if there is one.
    #[inline]
    pub(super) fn finish_single_key(&mut self, planner: &mut WritePlanner<'_>) -> Option<KeyWrite> {
        planner.plan(self.keys.first_mut()?)
    }
}
