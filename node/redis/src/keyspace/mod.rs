//! Presents records to commands as Redis keys, and turns the commands' changes into writes.
//!
//! | module | responsibility |
//! |---|---|
//! | `content` | Maps strings, hashes, sets and sorted sets to records. |
//! | `key`, `members` | Track the state of one key during a transaction. |
//! | `plan` | Turns a key's changes into a write, or discards them under a logout rule. |
//! | `json`, `principal`, `user` | Parse values to split JSON objects and to find the logged-in user. |
//! | `shards` | Spreads a large collection over several records. |
//! | `spring`, `spring_writes`, `principal_index`, `ended_spring_session` | Handle the logouts and indexes of Spring Session. |
//! | `login`, `claims` | Build the login that a write records. |
//! | `late_login` | Finds the user of a key that was stored before Sojourn could read it. |
//! | `read_history` | Tracks a connection's reads for the `if_seen_absent` rule. |
//!
//! This module is pure: it uses no clock, randomness or I/O.

mod claims;
mod content;
mod ended_spring_session;
mod json;
mod key;
mod late_login;
mod login;
mod members;
mod plan;
mod principal;
mod principal_index;
mod read_history;
mod shards;
mod spring;
mod spring_writes;
mod user;

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use smallvec::SmallVec;
use sojourn_model::command::RedisKeyWrite;
use sojourn_model::session::Key;
use sojourn_service::service::keys::{CommandHandlerOutcome, KeyRequestContext, RedisKeyView};

pub(super) use content::{HashFields, KeyContent, ScoredMembers, SetMembers};
pub(super) use ended_spring_session::EndedSpringSession;
pub(super) use key::KeyInTransaction;
pub(super) use plan::{AFTER_DELETE_RULES_BY_STORED_CODE, CommitEffects, WritePlanner};
pub(super) use principal::{Encoding, FIBER_USER_PATHS, StoredUser};
pub use principal_index::is_principal_index;
pub(super) use principal_index::listed_session_name;
pub(super) use read_history::RecentlyReadKeys;
pub(super) use shards::{
    LEVELS_BELOW_ROOT, MemberScope, ScoreRange, ShardId, Shards, VacantChild, is_vacant_shard,
    plan_detachment,
};
pub(super) use spring::{
    is_expiration_set, is_expiry_trigger, is_logout_field, is_spring_session, user_paths as spring_user_paths,
};
pub(super) use user::read_user;

use self::shards::needs_placement;
use super::error::{CommandResult, fail_with_reply};
use super::protocol::Reply;

/// The number of logical databases. `SELECT` numbers them from 0.
pub(super) const DATABASE_COUNT: u32 = 16;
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
    /// Most commands need none of this, and even empty maps take time to drop.
    extras: Option<Box<Extras<'r>>>,
    total_reply_bytes: usize,
    total_input_bytes: usize,
}

/// A key whose content a transaction has changed.
pub(super) struct WrittenKey<'r> {
    pub(super) name: &'r [u8],
    pub(super) record_key: Key,
    pub(super) existed: bool,
    /// `None` if the key does not exist now.
    pub(super) type_name: Option<&'static str>,
}

#[derive(Default)]
struct Extras<'r> {
    /// The position of each key in `keys`, by name. Empty if the transaction has only one key.
    key_index_by_name: BTreeMap<&'r [u8], usize>,
    /// The keys that a script used without declaring them in `KEYS`. They were not loaded and appear to be
    /// absent, so the transaction must be rerun with these keys loaded.
    keys_not_declared_by_script: BTreeMap<Bytes, KeyInTransaction<'r>>,
    shards: Shards,
}

impl<'r> Transaction<'r> {
    /// `shards` has the snapshots that the transaction may read in addition to its keys.
    pub(super) fn from_key_views(
        keys: Vec<(&'r [u8], RedisKeyView<'r>)>,
        request_context: &'r KeyRequestContext<'r>,
        mut shards: Shards,
    ) -> CommandResult<Self> {
        let open = |(index, (name, mut key_view))| {
            let mut key = KeyInTransaction::new_absent(name, request_context);
            match ShardId::from_name(name) {
                // The absent key only keeps the indexes of the others in line with the request's.
                Some(id) => shards.add_writable(id, index, &key_view)?,
                None => key.load_stored_state(&mut key_view)?,
            }
            Ok(key)
        };
        let keys: SmallVec<[KeyInTransaction<'r>; 1]> =
            keys.into_iter().enumerate().map(open).collect::<CommandResult<_>>()?;
        let key_index_by_name = match keys.len() {
            1 => BTreeMap::new(),
            _ => keys.iter().enumerate().map(|(index, key)| (key.name, index)).collect(),
        };
        Ok(Self {
            request_context,
            keys,
            extras: Some(Box::new(Extras { key_index_by_name, shards, ..Extras::default() })),
            total_reply_bytes: 0,
            total_input_bytes: 0,
        })
    }

    /// Creates a transaction for a single key, without loading the key's stored state. The caller must load
    /// that state afterward. Loading it in place avoids moving a large struct, which would slow down `GET`.
    #[inline(always)]
    pub(super) fn for_single_key(name: &'r [u8], request_context: &'r KeyRequestContext<'r>) -> Self {
        let keys = SmallVec::from_buf([KeyInTransaction::new_absent(name, request_context)]);
        Self { request_context, keys, extras: None, total_reply_bytes: 0, total_input_bytes: 0 }
    }

    /// Returns the current time that all commands of the transaction use, in milliseconds since the Unix
    /// epoch.
    pub(super) fn now_ms(&self) -> u64 {
        self.request_context.now_ms
    }

    #[inline]
    fn index_of(&self, name: &[u8]) -> Option<usize> {
        match &self.keys[..] {
            // Single-key commands usually pass the same slice, so the pointer comparison avoids comparing the
            // bytes.
            [only] => (std::ptr::eq(only.name, name) || only.name == name).then_some(0),
            _ => self.extras.as_ref()?.key_index_by_name.get(name).copied(),
        }
    }

    /// If the key has shards, adds their members in `scope` to its content.
    #[inline]
    pub(super) fn load_members<'a>(
        &mut self,
        name: &[u8],
        scope: impl FnOnce() -> MemberScope<'a>,
    ) -> CommandResult<()> {
        if ShardId::from_name(name).is_some() {
            return fail_with_reply("ERR this key name is reserved");
        }
        if let Some(index) = self.index_of(name).filter(|index| self.keys[*index].has_shards()) {
            self.extras.get_or_insert_default().shards.load_members(
                index,
                &mut self.keys[index],
                &scope(),
            )?;
        }
        Ok(())
    }

    #[inline]
    pub(super) fn key_mut(&mut self, name: &[u8]) -> &mut KeyInTransaction<'r> {
        match self.index_of(name) {
            Some(index) => &mut self.keys[index],
            None => self
                .extras
                .get_or_insert_default()
                .keys_not_declared_by_script
                .entry(Bytes::copy_from_slice(name))
                .or_insert_with(|| KeyInTransaction::new_absent(&[], self.request_context)),
        }
    }

    /// Moves a key's content, expiry time and user to the key `to`, and deletes it.
    pub(super) fn rename(&mut self, from: &[u8], to: &[u8]) {
        let source = self.key_mut(from);
        let login = source.stored_login().map(Box::new);
        let index_listing = source.pending_changes.index_listing.take();
        let has_user_left = source.pending_changes.has_user_left;
        if let Some((content, expires_at_ms)) = source.delete_and_take_content() {
            let target = self.key_mut(to);
            target.replace_content_and_expiry(content, expires_at_ms);
            target.pending_changes.login_before_rename = login;
            target.pending_changes.index_listing = index_listing;
            target.pending_changes.has_user_left = has_user_left;
        }
    }

    pub(super) fn written_keys(&self) -> Vec<WrittenKey<'r>> {
        let mut written = Vec::new();
        for (index, key) in self.keys.iter().enumerate() {
            if key.pending_changes.is_content_written || key.pending_changes.is_content_fully_replaced {
                // Every command loads a member of its key, if the shards have one.
                let had_member = |extras: &Extras<'_>| extras.shards.has_loaded_member(ShardId::Root(index));
                written.push(WrittenKey {
                    name: key.name,
                    record_key: key.stored_state.record_key,
                    existed: key.stored_state.has_content || self.extras.as_deref().is_some_and(had_member),
                    type_name: key.content().map(KeyContent::type_name),
                });
            }
        }
        written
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

    /// Returns whether every key and shard that the commands used had been loaded. If not,
    /// the transaction must be rerun.
    pub(super) fn accessed_only_loaded_keys(&self) -> bool {
        self.extras
            .as_ref()
            .is_none_or(|it| it.keys_not_declared_by_script.is_empty() && it.shards.is_complete())
    }

    /// Returns the next level of shards that is needed to read all keys completely.
    pub(super) fn find_unloaded_shards(mut self) -> CommandResult<Vec<Bytes>> {
        let shards = &mut self.extras.get_or_insert_default().shards;
        for (index, key) in self.keys.iter().enumerate().filter(|(_, key)| key.has_shards()) {
            shards.add_snapshot(ShardId::Root(index), key.stored_state.encoded_record_if_live)?;
            shards.request(ShardId::Root(index), &MemberScope::All);
        }
        Ok(self.take_missing_names())
    }

    fn take_missing_names(&mut self) -> Vec<Bytes> {
        let extras = self.extras.get_or_insert_default();
        let shards = extras.shards.take_missing().into_iter().map(|(_, name)| name);
        let undeclared = std::mem::take(&mut extras.keys_not_declared_by_script).into_keys();
        undeclared.chain(shards).collect::<BTreeSet<_>>().into_iter().collect()
    }

    /// Returns the storage writes that commit the transaction. If it needs shards, or keys that a script did not
    /// declare, returns their names instead, so that the caller can load them and rerun the transaction.
    ///
    /// See [`Shards::place`] for `nonce`.
    pub(super) fn plan_writes_to_commit(
        &mut self,
        planner: &mut WritePlanner<'_>,
        nonce: &mut dyn FnMut() -> u64,
    ) -> CommandResult<CommandHandlerOutcome> {
        self.postpone_inferred_logins(&planner.key_rules.prefixes);
        self.attribute_indexed_sessions(&planner.key_rules.prefixes);
        let mut placements = BTreeMap::new();
        if self.accessed_only_loaded_keys() {
            for (index, key) in self.keys.iter().enumerate().filter(|(_, key)| needs_placement(key)) {
                placements
                    .insert(index, self.extras.get_or_insert_default().shards.place(index, key, nonce)?);
            }
        }
        if !self.accessed_only_loaded_keys() {
            return Ok(CommandHandlerOutcome::NeedsMoreKeys(self.take_missing_names()));
        }
        let mut writes = Vec::new();
        let shards = &mut self.extras.get_or_insert_default().shards;
        if shards.are_mostly_vacant() {
            let names =
                self.keys.iter().filter(|key| key.has_shards()).map(|key| Bytes::copy_from_slice(key.name));
            planner.commit_effects.sparse_collections.extend(names);
        }
        for (index, key) in self.keys.iter_mut().enumerate() {
            match placements.get(&index) {
                Some(placement) => writes.extend(shards.plan_writes(placement, key, planner)?),
                None => writes.extend(planner.plan_key_write(key).map(|write| (index, write))),
            }
        }
        Ok(CommandHandlerOutcome::Commit(writes))
    }

    /// Returns the write to commit for a single-key transaction, if there is one.
    #[inline]
    pub(super) fn plan_single_key_write(&mut self, planner: &mut WritePlanner<'_>) -> Option<RedisKeyWrite> {
        let is_loaded = self.accessed_only_loaded_keys();
        let key = self.keys.first_mut()?;
        if is_loaded && !needs_placement(key) && !principal_index::may_need_other_keys(key) {
            return planner.plan_key_write(key);
        }
        // A new branch needs more keys, so the nonce is never stored. The transaction reports any error.
        let Ok(CommandHandlerOutcome::Commit(mut writes)) = self.plan_writes_to_commit(planner, &mut || 0)
        else {
            planner.needs_transaction = true;
            return None;
        };
        writes.pop().map(|(_, write)| write)
    }
}
