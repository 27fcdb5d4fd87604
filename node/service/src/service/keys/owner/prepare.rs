//! The owner's part in a staged commit: prepares the log entries before it, and completes the writes after it.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use sojourn_base::status::Failure;
use sojourn_model::session::{Dot, Key, Partition};
use sojourn_replication::Consistency;
use sojourn_replication::internal::{CommitObserver, Intent};

use super::commit::{CheckedCommit, unwritten_keys};
use super::logins::LoginFollowUps;
use crate::coordinator::Deadline;
use crate::service::keys::RedisKeyService;
use crate::service::keys::locks::{KeyLockGuard, LockPhase};
use crate::service::keys::owner_messages::{CommitRequest, PartitionOwnerResponse, PreparedWrites};
use crate::service::keys::write::KeyWriteOutcome;

const WRITES_PER_YIELD: usize = 256;

/// What remains to be done after each prepared commit, by transaction ID. It may wait for other regions, so it runs
/// after the keys are released.
#[derive(Default)]
pub(in crate::service::keys) struct PreparedCommits(Mutex<BTreeMap<u64, PreparedCommit>>);

struct PreparedCommit {
    namespace: Arc<str>,
    deadline: Deadline,
    is_committed: bool,
    logins: LoginFollowUps,
    level: Consistency,
    /// The keys that need a quorum, but have no entry in `published`.
    polled_keys: BTreeSet<Key>,
    published: Vec<(Partition, Dot, Consistency)>,
}

impl PreparedCommits {
    pub(super) fn forget(&self, transaction_id: u64) {
        self.0.lock().remove(&transaction_id);
    }
}

impl RedisKeyService {
    pub(super) async fn prepare_commit(
        &self,
        namespace: &Arc<str>,
        keys: &[Key],
        commit: CommitRequest,
        deadline: Deadline,
    ) -> Result<PartitionOwnerResponse, Failure> {
        let transaction_id = commit.transaction_id;
        let lock_guard = KeyLockGuard { lock_table: &self.key_locks, keys, transaction_id };
        let is_pinned =
            self.replication.partition_owners_and_leases(self.monotonic_now()).are_owners_pinned();
        if !is_pinned {
            self.replication.pin_partition_owners();
        }
        let checked = match self.check_commit(namespace, keys, commit, LockPhase::Prepared, deadline).await? {
            ControlFlow::Continue(checked) => checked,
            ControlFlow::Break(rejection) => return Ok(rejection),
        };
        // The commit survives this node, so the writes that it builds on must too.
        if !self.wait_for_earlier_writes(keys, deadline).await {
            return Ok(PartitionOwnerResponse::NotOwner);
        }
        let entries = match self.prepare_entries(&checked).await? {
            ControlFlow::Continue(entries) => entries,
            ControlFlow::Break(rejection) => return Ok(rejection),
        };
        let serving_hash = checked.serving_hash;
        // If the set changed before the keys were locked, nothing else would end these locks.
        let now = self.monotonic_now();
        if self.replication.partition_owners_and_leases(now).serving_hash(now) != Some(serving_hash) {
            return Ok(PartitionOwnerResponse::NotOwner);
        }
        let needs_finish = self.plan_finish(transaction_id, namespace, keys, checked, deadline);
        std::mem::forget(lock_guard);
        Ok(PartitionOwnerResponse::Prepared(PreparedWrites { entries, serving_hash, needs_finish }))
    }

    async fn prepare_entries(
        &self,
        checked: &CheckedCommit,
    ) -> Result<ControlFlow<PartitionOwnerResponse, Vec<Bytes>>, Failure> {
        let engine = &self.coordinator.engine;
        let mut entries = Vec::with_capacity(checked.commands.len());
        while let Some((key, command)) = checked.commands.get(entries.len()) {
            let region = self.wait_for_leases(&[engine.partition_for_key(key)], true).await;
            let Some(outcome) =
                region.map(|region| self.prepare_write(*key, command, &checked.policy, &region))
            else {
                return Ok(ControlFlow::Break(PartitionOwnerResponse::NotOwner));
            };
            match outcome? {
                KeyWriteOutcome::Written(entry) => entries.push(entry),
                KeyWriteOutcome::WouldBlock => engine.prepare_redis_write(*key, command).await?,
                KeyWriteOutcome::KeyDeletedOrRecreated => {
                    return Ok(ControlFlow::Break(PartitionOwnerResponse::Conflict));
                }
            }
            if entries.len() % WRITES_PER_YIELD == 0 {
                tokio::task::yield_now().await;
            }
        }
        Ok(ControlFlow::Continue(entries))
    }

    /// Returns whether there is anything to finish. A large commit is prepared in several requests.
    fn plan_finish(
        &self,
        id: u64,
        namespace: &Arc<str>,
        keys: &[Key],
        checked: CheckedCommit,
        deadline: Deadline,
    ) -> bool {
        let CheckedCommit { policy, commands, logins, .. } = checked;
        let (level, _) = policy.default_consistency_and_durability();
        let mut polled_keys = Vec::new();
        if level != Consistency::LocalOne {
            polled_keys.extend(commands.iter().map(|(key, _)| *key));
        }
        if self.fails_without_quorum(&policy) {
            polled_keys.extend(unwritten_keys(keys, &commands));
        }
        if logins.is_empty() && polled_keys.is_empty() {
            return false;
        }
        let mut commits = self.prepared_commits.0.lock();
        let commit = commits.entry(id).or_insert_with(|| PreparedCommit {
            namespace: namespace.clone(),
            deadline,
            is_committed: false,
            logins: LoginFollowUps::default(),
            level,
            polled_keys: BTreeSet::new(),
            published: Vec::new(),
        });
        commit.logins.ended.extend(logins.ended);
        commit.logins.displaced.extend(logins.displaced);
        commit.polled_keys.extend(polled_keys);
        true
    }

    pub(super) async fn finish_commit(
        &self,
        transaction_id: u64,
        deadline: Deadline,
    ) -> Result<PartitionOwnerResponse, Failure> {
        let Some(commit) = self.prepared_commits.0.lock().remove(&transaction_id) else {
            return Ok(PartitionOwnerResponse::NotOwner);
        };
        let markers = self.follow_up_logins(&commit.namespace, commit.logins, deadline).await;
        if self.wait_for_markers(markers).await.is_err() {
            // The coordinator then writes the markers itself.
            return Ok(PartitionOwnerResponse::NotOwner);
        }
        self.wait_for_quorum(&commit.published, deadline).await?;
        self.poll_for_quorum(&Vec::from_iter(commit.polled_keys), commit.level, deadline).await?;
        Ok(PartitionOwnerResponse::Done)
    }

    /// Updates the session lists for the commits whose coordinators have failed or timed out.
    pub(in crate::service::keys) async fn finish_abandoned_commits(&self) {
        let overdue: BTreeMap<_, _>;
        {
            let mut commits = self.prepared_commits.0.lock();
            (overdue, *commits) = std::mem::take(&mut *commits)
                .into_iter()
                .partition(|(_, commit)| commit.deadline.remaining(&*self.coordinator.env.clock).is_zero());
        }
        for commit in overdue.into_values().filter(|commit| commit.is_committed) {
            self.follow_up_logins(&commit.namespace, commit.logins, self.default_deadline()).await;
        }
    }
}

impl CommitObserver for RedisKeyService {
    fn release_locks(&self, intent: &Intent, is_committed: bool) {
        let keys = intent.writes.iter().map(|write| &write.key).chain(&intent.read_keys);
        self.key_locks.release_committed(keys, intent.id);
        if let Some(commit) = self.prepared_commits.0.lock().get_mut(&intent.id) {
            commit.is_committed = is_committed;
        }
    }

    fn release_prepared_locks(&self) {
        self.key_locks.release_prepared();
    }

    fn record_published(&self, id: u64, writes: &[(Key, Partition, Dot)]) {
        let mut commits = self.prepared_commits.0.lock();
        let Some(commit) = commits.get_mut(&id) else { return };
        for (key, partition, dot) in writes {
            if commit.polled_keys.remove(key) {
                commit.published.push((*partition, *dot, commit.level));
            }
        }
    }
}
