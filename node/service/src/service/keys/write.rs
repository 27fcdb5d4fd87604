//! The steps that every write to a Redis key goes through: authorization, application and acknowledgment.

use bytes::Bytes;
use futures::future::{join_all, try_join_all};
use sojourn_base::status::{Failure, Reason};
use sojourn_base::telemetry::RequestMethod;
use sojourn_model::command::{Command, RedisKeyAction, RedisKeyCreationCause, RedisKeyWrite};
use sojourn_model::internal::carry_over::recreate_as_rewrite;
use sojourn_model::internal::early_collection::date_key_creation;
use sojourn_model::internal::late_delete::NO_LOGOUT_RULE_CODE;
use sojourn_model::session::{Dot, Key, Partition, SessionView};
use sojourn_model::step::SessionCommandError;
use sojourn_replication::core::FailoverStatus;
use sojourn_replication::internal::RegionAck;
use sojourn_replication::{Consistency, PartitionOwnershipView};
use sojourn_storage::engine::{Durability, EngineError, ExecuteOptions, LoggedWrite, NamespaceUsage};

use super::accounting::UnfinishedRequests;
use super::accounting::metrics_label_for_write;
use super::admission::creates_session;
use super::owner_messages::ends_key;
use super::{CONCURRENT_KEYS_MAX, RedisKeyService};
use crate::access::Role;
use crate::audit::AuditEntry;
use crate::coordinator::{Deadline, RedisKeyPolicy};
use crate::service::RequestPermit;

/// Writes that have been applied on this node but not yet acknowledged. The responses to their requests must
/// not be sent until [`RedisKeyService::wait_until_acknowledged`] returns.
#[derive(Debug, Default)]
pub struct UnacknowledgedWrites {
    /// The partition and sequence number of each write.
    sequence_numbers: Vec<(Partition, u64)>,
    /// The writes that other replicas must confirm as synced to disk, each with the consistency level that
    /// the namespace's policy requires.
    required_confirmations: Vec<(Partition, Dot, Consistency)>,
    last_log_block_number: u64,
    /// The writes that must survive a power loss of the whole region.
    synced_writes: Vec<(Partition, Dot)>,
    /// The failover status from before the first write.
    failover_status: FailoverStatus,
    pub(super) requests: UnfinishedRequests,
}

impl UnacknowledgedWrites {
    /// Returns whether no write awaits acknowledgment.
    pub fn is_empty(&self) -> bool {
        self.sequence_numbers.is_empty()
    }

    /// Unstable. Keeps a request's span open until the acknowledgment, if there is one to wait for.
    #[doc(hidden)]
    #[inline]
    pub fn add_span(&mut self, span: tracing::Span) {
        if !self.is_empty() {
            self.requests.add_span(span);
        }
    }

    /// Returns the writes that the region must apply, and the status from before the first one.
    pub(super) fn take_writes(&mut self) -> (Vec<(Partition, u64)>, FailoverStatus) {
        if sojourn_model::injected_bug!(AckSkipsReplicas) {
            self.sequence_numbers.clear();
        }
        (std::mem::take(&mut self.sequence_numbers), self.failover_status)
    }

    pub(super) fn needs_disk_sync(&self) -> bool {
        !self.synced_writes.is_empty() || !self.required_confirmations.is_empty()
    }

    fn add(&mut self, partition: Partition, logged: LoggedWrite) {
        self.sequence_numbers.push((partition, logged.dot.seq));
        self.last_log_block_number = self.last_log_block_number.max(logged.log_block_number);
    }

    /// Records the view under which the next write is allowed, so that the acknowledgment can detect a later
    /// failover. Call this before adding a write.
    pub(super) fn begin_write(&mut self, region: &PartitionOwnershipView) {
        if self.is_empty() {
            self.failover_status = region.failover_status();
        }
    }
}

pub(super) enum KeyWriteOutcome<T = ()> {
    Written(T),
    /// The record is not in memory, the log is full, or the lease has expired. Nothing was changed.
    WouldBlock,
    /// Since the key was read, another region has deleted it or created it again. Nothing was changed.
    KeyDeletedOrRecreated,
}

impl<T> KeyWriteOutcome<T> {
    fn from_engine<W>(
        result: Result<Option<W>, EngineError>,
        on_written: impl FnOnce(W) -> T,
    ) -> Result<Self, Failure> {
        match result {
            Ok(Some(written)) => Ok(Self::Written(on_written(written))),
            Ok(None) => Ok(Self::WouldBlock),
            Err(EngineError::Refused(SessionCommandError::Revoked)) => Ok(Self::KeyDeletedOrRecreated),
            Err(error) => Err(error.into()),
        }
    }
}

impl RedisKeyService {
    /// Checks that the client may write Redis keys, and that a new key fits in its quota. If the write must
    /// be audited, returns the audit log entry for the caller to complete.
    pub(super) fn authorize_write(
        &self,
        permit: &RequestPermit<'_>,
        key: Key,
        write: &RedisKeyWrite,
    ) -> Result<Option<AuditEntry>, Failure> {
        permit.require_role(Role::App)?;
        let method = match metrics_label_for_write(write) {
            RequestMethod::Create => {
                permit.caller().check_session_quota(permit.namespace(), || {
                    let NamespaceUsage { sessions, bytes } =
                        self.coordinator.engine.namespace_usage(permit.namespace());
                    (sessions, bytes)
                })?;
                "Create"
            }
            RequestMethod::Revoke => "Revoke",
            _ if write.changes.set_auth.is_some() => "Update",
            _ => return Ok(None),
        };
        let login = write.changes.set_auth.as_ref().is_some_and(|auth| !auth.principal.is_empty());
        let is_exempt = permit.is_logout() || !(login || creates_session(write));
        let entry = permit.caller().begin_audit_of(method, permit.namespace(), is_exempt)?;
        Ok(entry.map(|entry| AuditEntry {
            login,
            session: format!("{:032x}", u128::from_be_bytes(key.0)),
            ..entry
        }))
    }

    /// Applies a write without waiting, and adds it to `unacknowledged`. This node must own the key's
    /// partition in `region`, and the caller must prevent concurrent writes to the key.
    pub(super) fn apply_write(
        &self,
        key: Key,
        command: &Command,
        policy: &RedisKeyPolicy,
        region: &PartitionOwnershipView,
        unacknowledged: &mut UnacknowledgedWrites,
    ) -> Result<KeyWriteOutcome, Failure> {
        let engine = &self.coordinator.engine;
        let (level, durability) = policy.default_consistency_and_durability();
        let level = if sojourn_model::injected_bug!(WriteWaitsForAllRegions) {
            Consistency::EachQuorum
        } else {
            level
        };
        let needs_quorum = level != Consistency::LocalOne;
        let needs_sync = durability == Durability::Synced;
        let options = ExecuteOptions {
            ack: needs_quorum || needs_sync && !sojourn_model::injected_bug!(SyncedOnlyAtOwner),
            ..self.write_options()
        };
        let rewrite = self.rewrite_if_flushed(key, command, policy);
        let command = rewrite.as_ref().unwrap_or(command);
        let written =
            engine.try_write_redis_key_under_lease(key, command, &options, region.write_lease_expires_at());
        KeyWriteOutcome::from_engine(written, |logged| {
            let partition = engine.partition_for_key(&key);
            unacknowledged.add(partition, logged);
            unacknowledged
                .required_confirmations
                .extend(needs_quorum.then_some((partition, logged.dot, level)));
            unacknowledged.synced_writes.extend(needs_sync.then_some((partition, logged.dot)));
        })
    }

    /// Like [`Self::apply_write`], but only returns the write's log entry.
    pub(super) fn prepare_write(
        &self,
        key: Key,
        command: &Command,
        policy: &RedisKeyPolicy,
        region: &PartitionOwnershipView,
    ) -> Result<KeyWriteOutcome<Bytes>, Failure> {
        let rewrite = self.rewrite_if_flushed(key, command, policy);
        let command = rewrite.as_ref().unwrap_or(command);
        let engine = &self.coordinator.engine;
        let prepared = engine.try_prepare_write_under_lease(
            key,
            command,
            &self.write_options(),
            region.write_lease_expires_at(),
        );
        KeyWriteOutcome::from_engine(prepared, |entry| entry)
    }

    pub(super) fn write_options(&self) -> ExecuteOptions {
        ExecuteOptions {
            limits: Some(self.storage_limits_per_redis_key.clone()),
            ..ExecuteOptions::default()
        }
    }

    /// Returns whether a write to one key is harmless if an owner that has failed delivers it late. Most such writes
    /// lose by timestamp, and a logout should win. Any other write that ends a generation would undo later writes.
    pub(super) fn may_arrive_late(
        &self,
        write: &RedisKeyWrite,
        record: &Bytes,
        region: &PartitionOwnershipView,
    ) -> bool {
        let is_harmless = match &write.action {
            RedisKeyAction::Update => true,
            RedisKeyAction::CreateOrReplace(birth) => match birth.creation_cause {
                RedisKeyCreationCause::DeleteAndRecreate | RedisKeyCreationCause::Compaction => {
                    ends_key(write)
                }
                RedisKeyCreationCause::UnversionedCreation | RedisKeyCreationCause::WriteToAbsentKey => true,
            },
            RedisKeyAction::Delete { .. } => {
                self.is_session(record) || sojourn_model::injected_bug!(DeleteIsNotStaged)
            }
        };
        is_harmless || !region.has_several_members()
    }

    fn is_session(&self, record: &Bytes) -> bool {
        SessionView::open(record, &self.coordinator.decode_limits).is_ok_and(|mut view| {
            view.redis_after_delete_rule_code() > NO_LOGOUT_RULE_CODE
                || view
                    .take_auth_state()
                    .is_ok_and(|login| login.is_some_and(|login| !login.principal.is_empty()))
        })
    }

    pub(super) fn to_command(&self, mut write: RedisKeyWrite) -> Command {
        if self.coordinator.engine.is_upgrade_finalized() {
            date_key_creation(&mut write);
        }
        Command::WriteRedisKey(write)
    }

    /// Returns the command to use instead of one that recreates a flushed key. The engine knows nothing about flushes.
    fn rewrite_if_flushed(&self, key: Key, command: &Command, policy: &RedisKeyPolicy) -> Option<Command> {
        let flushed_before_ms = policy.namespace_policy().ended_before_ms;
        let Command::WriteRedisKey(write) = command else { return None };
        if flushed_before_ms == 0 || !matches!(write.action, RedisKeyAction::CreateOrReplace(_)) {
            return None;
        }
        let record = self.coordinator.engine.try_read_record_from_cache(key)??;
        let view = SessionView::open(&record, &self.coordinator.decode_limits).ok()?;
        (view.created().wall_ms() < flushed_before_ms)
            .then(|| recreate_as_rewrite(write))?
            .map(Command::WriteRedisKey)
    }

    /// Adds the key's most recent write to `unacknowledged`, the writes that the response must wait for.
    ///
    /// A command needs this if it wrote nothing, but reveals an earlier write. For example, a second `DEL`
    /// reveals the first one, which may not be durable yet.
    pub(super) fn make_reply_wait_for_last_write(&self, key: Key, unacknowledged: &mut UnacknowledgedWrites) {
        let engine = &self.coordinator.engine;
        if let Some(logged) = engine.last_logged_write(&key) {
            unacknowledged.add(engine.partition_for_key(&key), logged);
        }
    }

    /// Waits until the given writes are visible on every ready node in the region, and would survive a crash
    /// of this process.
    ///
    /// # Errors
    /// Fails if writing or syncing the log fails, or if another node took over before the writes were visible.
    /// They are then applied locally, but may be lost or may not have been atomic.
    pub async fn wait_until_acknowledged(
        &self,
        mut unacknowledged: UnacknowledgedWrites,
    ) -> Result<(), Failure> {
        if unacknowledged.is_empty() {
            return Ok(());
        }
        let deadline = self.default_deadline();
        let timeout = deadline.remaining_wait_time(&*self.coordinator.env.clock);
        let (writes, failover_status) = unacknowledged.take_writes();
        let ack = self.replication.wait_for_region(writes, failover_status, timeout).await;
        let result = self.wait_for_disks(&unacknowledged, ack, deadline).await;
        unacknowledged.requests.finish(self, result.as_ref().err());
        result
    }

    /// Completes an acknowledgment after the wait for the region.
    pub(super) async fn wait_for_disks(
        &self,
        unacknowledged: &UnacknowledgedWrites,
        ack: RegionAck,
        deadline: Deadline,
    ) -> Result<(), Failure> {
        let engine = &self.coordinator.engine;
        let unknown_outcome = |cause: &str| {
            Err(Failure::new(Reason::TimedOut, format!("{cause}; the write may have been applied")))
        };
        let is_replicated = match ack {
            RegionAck::Replicated => true,
            RegionAck::OnlyLocal => false,
            // The successor may have acknowledged conflicting writes, even if these have replicated since.
            RegionAck::FailedOver => return unknown_outcome("another node took over during the write"),
            RegionAck::TimedOut => {
                return unknown_outcome("the region's replicas did not confirm the write");
            }
        };
        // If no other replica has the writes in memory, they must at least reach the operating system to
        // survive a process crash.
        if !unacknowledged.synced_writes.is_empty() {
            engine.wait_until_log_block_synced(unacknowledged.last_log_block_number).await?;
            let writes = unacknowledged
                .synced_writes
                .iter()
                .filter(|_| !sojourn_model::injected_bug!(SyncedOnlyAtOwner));
            let synced = join_all(
                writes.map(|(partition, dot)| self.replication.wait_for_region_sync(*partition, *dot)),
            );
            if tokio::time::timeout(deadline.remaining_wait_time(&*self.coordinator.env.clock), synced)
                .await
                .is_err()
            {
                return unknown_outcome("the region's replicas did not sync the write");
            }
        } else if !is_replicated {
            engine.wait_until_log_block_written(unacknowledged.last_log_block_number).await?;
        }
        self.wait_for_quorum(&unacknowledged.required_confirmations, deadline).await
    }

    pub(super) async fn wait_for_quorum(
        &self,
        writes: &[(Partition, Dot, Consistency)],
        deadline: Deadline,
    ) -> Result<(), Failure> {
        if writes.is_empty() {
            return Ok(());
        }
        let wait = deadline.remaining_wait_time(&*self.coordinator.env.clock) / 2;
        let confirm =
            |&(partition, dot, level)| self.replication.wait_for_confirmations(partition, dot, level, wait);
        let results = join_all(writes.iter().map(confirm)).await;
        self.report_missed_quorum(results.iter().filter(|result| result.is_err()).count())
    }

    /// Waits for the quorum of keys for which this node has no write that replicas would confirm.
    pub(super) async fn poll_for_quorum(
        &self,
        keys: &[Key],
        level: Consistency,
        deadline: Deadline,
    ) -> Result<(), Failure> {
        for keys in keys.chunks(CONCURRENT_KEYS_MAX) {
            let wait = deadline.remaining_wait_time(&*self.coordinator.env.clock) / 2;
            let results =
                try_join_all(keys.iter().map(|key| self.coordinator.is_record_replicated(*key, level, wait)))
                    .await?;
            self.report_missed_quorum(results.iter().filter(|is_replicated| !**is_replicated).count())?;
        }
        Ok(())
    }

    /// Counts writes that missed their quorum. By default, they succeed: they were applied and continue to replicate,
    /// and Redis clients have no concept of partial success.
    pub(super) fn report_missed_quorum(&self, write_count: usize) -> Result<(), Failure> {
        self.coordinator.counters.redis().record_missed_quorums(write_count as u64);
        if write_count == 0 || !self.settings().strict_consistency {
            return Ok(());
        }
        let message = "too few replicas confirmed the write; it was applied and continues to replicate";
        Err(Failure::new(Reason::ConsistencyNotReached, message))
    }

    /// Returns whether a write can fail after it was applied. Only a transaction can then replace its reply.
    pub(super) fn fails_without_quorum(&self, policy: &RedisKeyPolicy) -> bool {
        self.settings().strict_consistency
            && policy.default_consistency_and_durability().0 != Consistency::LocalOne
    }
}
