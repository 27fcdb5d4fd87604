//! Runs a single command on a sharded collection with as few locks as possible.
//!
//! An ordinary transaction would lock the root, and thereby serialize every request of a Spring site. The command
//! instead finds its shards in snapshots. A write to one member then involves only that member's shard.

use bytes::Bytes;
use sojourn_service::internal::KeySnapshot;
use sojourn_service::service::RequestPermit;
use sojourn_service::service::keys::{
    CommandHandlerOutcome, KeyRequestContext, RedisKeyAccessMode, RedisKeyView,
};

use crate::client::{ClientContext, WatchedKeyVersions};
use crate::commands::{Args, KeyCommand, KeyCommandReply};
use crate::error::{CommandResult, fail_with_reply};
use crate::keyspace::{CommitEffects, LEVELS_BELOW_ROOT, MemberScope, ShardId, Shards, Transaction};
use crate::protocol::Reply;
use crate::script::ScriptExecutionPermit;

const ROOT: ShardId = ShardId::Root(0);
const CONCURRENT_READS_MAX: usize = 16;
/// A command on more shards counts as a script.
const SMALL_COMMAND_SHARDS_MAX: usize = 1_024;
/// If such a command only reads, and finds more members, it takes no locks, which would stall all writes.
const ATOMIC_READ_MEMBERS_MAX: usize = 16_384;
/// The limits of a transaction.
const SHARDS_MAX: usize = 65_535;
const SHARD_BYTES_MAX: usize = 256 << 20;

pub(super) struct ShardedCommand<'a> {
    client: &'a ClientContext,
    permit: &'a RequestPermit<'a>,
    command: &'a KeyCommand,
    args: Args<'a>,
    scope: MemberScope<'a>,
    root: KeySnapshot,
    shards: Shards,
    /// The name of each shard that was read, and its snapshot if it was live.
    snapshots: Vec<(Bytes, Option<KeySnapshot>)>,
    /// Set if the command is large.
    script_slot: Option<ScriptExecutionPermit>,
}

impl<'a> ShardedCommand<'a> {
    /// Returns `None`, and does not run the command, if its key has no shards.
    pub(super) async fn try_run(
        client: &'a ClientContext,
        permit: &'a RequestPermit<'a>,
        command: &'a KeyCommand,
        args: Args<'a>,
    ) -> CommandResult<Option<Reply>> {
        let name = Bytes::copy_from_slice(args[1]);
        let Some(root) = client.server_state.key_service.read_snapshot(permit, name.clone()).await? else {
            return Ok(None);
        };
        let scope = command.member_scope(args);
        let (shards, snapshots) = Default::default();
        let mut this =
            Self { client, permit, command, args, scope, root, shards, snapshots, script_slot: None };
        this.read_shards().await?;
        if this.snapshots.is_empty() {
            return Ok(None);
        }
        if let Some(reply) = this.try_run_on_snapshots().await? {
            return Ok(Some(reply));
        }
        this.shards = Shards::default();
        let names: Vec<_> = this.snapshots.drain(..).map(|(name, _)| name).chain([name]).collect();
        let run = |keys: &mut Transaction<'_>| Ok(this.run_handler(keys));
        client.run_transaction(permit, names, (this.access(), None), &WatchedKeyVersions::new(), run).await
    }

    /// Reads the shards in the command's scope and the path to another member, level by level.
    async fn read_shards(&mut self) -> CommandResult<()> {
        let server = &self.client.server_state;
        self.shards.add_snapshot(ROOT, Some(&self.root.record))?;
        let mut bytes = 0;
        let mut search_steps = 0;
        loop {
            self.shards.request(ROOT, &self.scope);
            // The transaction would search too, but with a round of locks for each level. Once the empty shards are
            // detached, every path leads to a member.
            let may_lack_members = self.scope.named_members().is_some();
            if may_lack_members && self.shards.is_complete() && search_steps < LEVELS_BELOW_ROOT {
                self.shards.request_any_other_member(ROOT, &self.scope);
                search_steps += 1;
            }
            let level = self.shards.take_missing();
            if level.is_empty() {
                return Ok(());
            }
            let count = self.snapshots.len() + level.len();
            if count > SMALL_COMMAND_SHARDS_MAX && self.script_slot.is_none() {
                self.script_slot = Some(server.script_limiter.acquire_permit(self.client.user_name()).await?);
            }
            for chunk in level.chunks(CONCURRENT_READS_MAX) {
                let names: Vec<_> = chunk.iter().map(|(_, name)| name.clone()).collect();
                let snapshots = server.key_service.read_snapshots(self.permit, &names).await?;
                for (((id, _), name), snapshot) in chunk.iter().zip(names).zip(snapshots) {
                    let record = snapshot.as_ref().map(|it| &it.record);
                    bytes += record.map_or(0, Bytes::len);
                    self.shards.add_snapshot(*id, record)?;
                    self.snapshots.push((name, snapshot));
                }
                if count > SHARDS_MAX || bytes > SHARD_BYTES_MAX {
                    return fail_with_reply(format!(
                        "ERR a command may use at most {SHARDS_MAX} records and {SHARD_BYTES_MAX} bytes (LIMIT_EXCEEDED)"
                    ));
                }
                if chunk.len() == CONCURRENT_READS_MAX {
                    tokio::task::yield_now().await;
                }
            }
        }
    }

    /// Reads all records again. If none has changed, they all had their content when the first round of reads ended.
    /// That is between two commits, because a read waits for a staged key, and a commit stages all before it applies any.
    async fn are_snapshots_current(&self) -> CommandResult<bool> {
        let keys = &self.client.server_state.key_service;
        for chunk in self.snapshots.chunks(CONCURRENT_READS_MAX) {
            if !keys.are_records_unchanged(self.permit, chunk).await? {
                return Ok(false);
            }
        }
        // Expiry and a flush change no record. Neither ends a shard before its root.
        let root = keys.read_snapshot(self.permit, Bytes::copy_from_slice(self.args[1])).await?;
        Ok(root.is_some_and(|root| root.record == self.root.record) && keys.stages_all_commits())
    }

    /// Runs the command in a transaction that has at most one shard. Returns `None` if that is not enough.
    async fn try_run_on_snapshots(&self) -> CommandResult<Option<Reply>> {
        let is_huge =
            || self.script_slot.is_some() && self.shards.loaded_entry_count() > ATOMIC_READ_MEMBERS_MAX;
        let target = match (self.scope.named_members(), self.command.access.may_write) {
            (Some([member]), true) => Some(self.shards.locate(ROOT, member)),
            (Some([_]), false) => None,
            (_, false) if is_huge() || self.are_snapshots_current().await? => None,
            _ => return Ok(None),
        };
        if target.is_some_and(|id| id == ROOT || !self.shards.keeps_a_member(id, &self.scope)) {
            return Ok(None);
        }
        let mut result = Ok(None);
        let decide = |keys: Vec<(&[u8], RedisKeyView<'_>)>, context: &KeyRequestContext<'_>| {
            let mut decision = CommandHandlerOutcome::Commit(Vec::new());
            let target = target.zip(keys.first().map(|(_, view)| view));
            result = self.plan_on_snapshots(target, context, &mut decision);
            decision
        };
        let names = target.and_then(ShardId::name).into_iter().collect();
        self.client
            .server_state
            .key_service
            .execute_transaction(self.permit, names, self.access(), None, decide)
            .await?;
        let Some((reply, effects)) = result? else { return Ok(None) };
        self.client.apply_commit_effects(effects);
        Ok(Some(reply))
    }

    fn plan_on_snapshots(
        &self,
        target: Option<(ShardId, &RedisKeyView<'_>)>,
        context: &KeyRequestContext<'_>,
        decision: &mut CommandHandlerOutcome,
    ) -> CommandResult<Option<(Reply, CommitEffects)>> {
        const TARGET_INDEX: usize = 1;
        let mut shards = self.shards.clone();
        if let Some((id, view)) = target {
            shards.add_writable(id, TARGET_INDEX, view)?;
            if !shards.keeps_a_member(id, &self.scope) {
                return Ok(None);
            }
        }
        let mut transaction =
            Transaction::from_key_views(vec![(self.args[1], self.root.view()?)], context, shards)?;
        let reply = self.run_handler(&mut transaction);
        let mut planner = self.client.new_write_planner();
        // A new branch needs more keys, so the nonce is never stored.
        match transaction.plan_writes_to_commit(&mut planner, &mut || 0)? {
            CommandHandlerOutcome::Commit(writes)
                if writes.iter().all(|(index, _)| *index == TARGET_INDEX) =>
            {
                *decision =
                    CommandHandlerOutcome::Commit(writes.into_iter().map(|(_, write)| (0, write)).collect());
                Ok(Some((reply, planner.commit_effects)))
            }
            _ => Ok(None),
        }
    }

    fn run_handler(&self, keys: &mut Transaction<'_>) -> Reply {
        let mut reply = Reply::Nil;
        let mut run = || {
            reply = self.command.run(keys, self.args).map_or_else(|error| error, KeyCommandReply::into_reply);
        };
        match self.script_slot {
            Some(_) => self.client.server_state.env.spawn.run_cpu_bound(&mut run),
            None => run(),
        }
        reply
    }

    /// This region knows the key, so a shard without a record is no reason to query the others.
    fn access(&self) -> RedisKeyAccessMode {
        RedisKeyAccessMode { needs_cross_region_lookup: false, ..self.command.access }
    }
}
