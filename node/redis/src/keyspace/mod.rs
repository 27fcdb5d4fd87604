//! PURE. Redis keys as commands see them, and the writes that commands leave behind.
//!
//! | part | job |
//! |---|---|
//! | `content` | strings, hashes and sets, and how a record stores them |
//! | `key` | one key during a transaction |
//! | `plan` | turns its changes into a write, or discards them by a logout rule |
//! | `json`, `principal` | look inside values |
//! | `reads` | what one connection has read, for the rule `if_seen_absent` |

mod content;
mod json;
mod key;
mod plan;
mod principal;
mod reads;

use std::collections::BTreeMap;

use bytes::Bytes;
use smallvec::SmallVec;
use sojourn_model::command::KeyWrite;
use sojourn_service::service::keys::{Context, Decision, Opened};

pub(super) use content::{Content, Fields, Members};
pub(super) use key::Key;
pub(super) use plan::{Effects, Planner, RULES_BY_TAG};
pub(super) use reads::Reads;

use super::error::{Answer, error};
use super::protocol::Reply;

/// The values that one command or transaction may return.
const REPLY_BYTES_MAX: usize = 64 << 20;
/// The arguments of a transaction's commands, and what they add to strings. A few bytes of Lua or `SETRANGE` make megabytes.
const INPUT_BYTES_MAX: usize = 64 << 20;

pub(super) fn check_reply_bytes(bytes: usize) -> Answer<()> {
    if bytes > REPLY_BYTES_MAX {
        return error(format!("ERR a reply may have at most {REPLY_BYTES_MAX} bytes"));
    }
    Ok(())
}

/// The keys of one command, script or `MULTI` block. Nothing leaves it until it is finished.
pub(super) struct Transaction<'r> {
    context: &'r Context<'r>,
    keys: SmallVec<[Key<'r>; 1]>,
    /// Not used if there is one key.
    index: BTreeMap<&'r [u8], usize>,
    /// Keys that a script uses without having declared them. They look absent, and the run does not count.
    undeclared: BTreeMap<Bytes, Key<'r>>,
    reply_bytes: usize,
    input_bytes: usize,
}

impl<'r> Transaction<'r> {
    pub(super) fn open(keys: Vec<(&'r [u8], Opened<'r>)>, context: &'r Context<'r>) -> Answer<Self> {
        let open = |(name, mut opened)| {
            let mut key = Key::absent(name, context);
            key.load(&mut opened).map(|()| key)
        };
        let keys: SmallVec<[Key<'r>; 1]> = keys.into_iter().map(open).collect::<Answer<_>>()?;
        let index = match keys.len() {
            1 => BTreeMap::new(),
            _ => keys.iter().enumerate().map(|(index, key)| (key.name, index)).collect(),
        };
        Ok(Self { context, keys, index, undeclared: BTreeMap::new(), reply_bytes: 0, input_bytes: 0 })
    }

    /// A transaction on one key, which the caller loads in place: keys are large, and copying them slows down `GET`.
    #[inline(always)]
    pub(super) fn of_one(name: &'r [u8], context: &'r Context<'r>) -> Self {
        let keys = SmallVec::from_buf([Key::absent(name, context)]);
        Self {
            context,
            keys,
            index: BTreeMap::new(),
            undeclared: BTreeMap::new(),
            reply_bytes: 0,
            input_bytes: 0,
        }
    }

    /// The time of all its commands, in milliseconds since the Unix epoch.
    pub(super) fn now_ms(&self) -> u64 {
        self.context.now_ms
    }

    #[inline]
    pub(super) fn key(&mut self, name: &[u8]) -> &mut Key<'r> {
        let index = match &self.keys[..] {
            [only] => (std::ptr::eq(only.name, name) || only.name == name).then_some(0),
            _ => self.index.get(name).copied(),
        };
        match index {
            Some(index) => &mut self.keys[index],
            None => self
                .undeclared
                .entry(Bytes::copy_from_slice(name))
                .or_insert_with(|| Key::absent(&[], self.context)),
        }
    }

    /// Accounts for a value that is copied into a reply.
    pub(super) fn charge(&mut self, bytes: usize) -> Answer<()> {
        self.reply_bytes += bytes;
        check_reply_bytes(self.reply_bytes)
    }

    /// Accounts for what a command of a script or `MULTI` block leaves in memory.
    pub(super) fn charge_input(&mut self, bytes: usize) -> Answer<()> {
        self.input_bytes += bytes;
        if self.input_bytes > INPUT_BYTES_MAX {
            return error(format!(
                "ERR the commands in a script or transaction may have at most {INPUT_BYTES_MAX} bytes"
            ));
        }
        Ok(())
    }

    /// Runs one command of a script or `MULTI` block, and accounts for its reply instead of the values in it.
    pub(super) fn charged(&mut self, run: impl FnOnce(&mut Self) -> Answer<Reply>) -> Answer<Reply> {
        let before = self.reply_bytes;
        let reply = run(self)?;
        check_reply_bytes(std::mem::replace(&mut self.reply_bytes, before))?;
        self.charge(reply.bytes())?;
        Ok(reply)
    }

    /// The memory that has been accounted for.
    pub(super) fn bytes(&self) -> usize {
        self.reply_bytes + self.input_bytes
    }

    /// Whether this run counts: it has used only keys that were read for it.
    pub(super) fn is_complete(&self) -> bool {
        self.undeclared.is_empty()
    }

    pub(super) fn finish(self, planner: &mut Planner<'_>) -> Decision {
        if !self.is_complete() {
            return Decision::Needs(self.undeclared.into_keys().collect());
        }
        let mut keys = self.keys;
        Decision::Commit(
            keys.iter_mut()
                .enumerate()
                .filter_map(|(index, key)| Some((index, planner.plan(key)?)))
                .collect(),
        )
    }

    /// As [`Self::finish`], for a command with one key.
    #[inline]
    pub(super) fn finish_one(&mut self, planner: &mut Planner<'_>) -> Option<KeyWrite> {
        planner.plan(self.keys.first_mut()?)
    }
}
