//! The slow path for Redis requests: reads or locks the keys, calls the handler, and commits its writes.
//!
//! The handler runs on the node that the client is connected to. A single-key write that was not forwarded,
//! or that its owner declined, first runs optimistically against the local replica, and is committed if the
//! owner has the same version. Multi-key requests and retries after a conflict first lock their keys at the
//! owners (two-phase locking), which isolates them. Staging makes their commits atomic.
//!
//! A transaction's future is copied several times before it runs, so the rare waits are boxed to keep it small.
//!
//! This path serves:
//!
//! - Commands, `MULTI` blocks and scripts on several keys, or with `WATCH`.
//! - Deletes, except for the logout of an anonymous session at its owner.
//! - Commands that the owner declines, because they must wait for a lock, the disk or a session list, or
//!   because a logout rule discards them.
//! - Creations that need the quota check or the audit log of the client's node.
//! - Keys whose owner has no Redis port, or different prefix rules.

mod commit;
mod interrupted_logout;
mod login_limit;
mod snapshot;
mod staged;
mod unfinalized;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::TryFutureExt;
use futures::future::try_join_all;
use sojourn_base::env::Rng;
use sojourn_base::status::{Failure, Reason};
use sojourn_base::telemetry::RequestMethod;
use sojourn_model::command::RedisKeyWrite;
use sojourn_model::internal::ttl_refresh::may_be_refreshed_lazily;
use sojourn_model::session::{Key, RedisKeyGeneration, SessionView};
use sojourn_replication::PartitionOwner;
use tokio::sync::SemaphorePermit;

use self::interrupted_logout::{InterruptedLogout, Repetition};
use self::login_limit::LoginLock;
pub use self::snapshot::KeySnapshot;
pub(super) use self::unfinalized::{UnfinalizedCommits, owner_changed_mid_write_error};
use super::accounting::method_of_failed_request;
use super::accounting::metrics_label_for_write;
use super::key_state::TransactionKeyState;
use super::locks::LOCK_TTL;
use super::owner_messages::{
    PartitionOwnerOperation, PartitionOwnerRequest, PartitionOwnerResponse, ReadRequest,
};
use super::record::record_version;
use super::{
    CONCURRENT_KEYS_MAX, KeyRequestContext, RedisKeyAccessMode, RedisKeyLimits, RedisKeyService,
    RedisKeyStatus, RedisKeyView, RedisSlowPathReason, wire,
};
use crate::access::Role;
use crate::coordinator::{Deadline, RedisKeyPolicy, RequestPriority};
use crate::service::RequestPermit;

const KEYS_PER_REQUEST_MAX: usize = 65_536;
/// The maximum total size of the records that one request holds in memory, in bytes. It is also the size of
/// the memory budget that all large requests on a node share.
pub(super) const LOADED_RECORD_BYTES_MAX: usize = 256 << 20;
/// The number of record bytes that a request may keep in memory without reserving them from the node's shared
/// memory budget. It is enough for any single key.
const BYTES_EXEMPT_FROM_MEMORY_BUDGET: usize = 2 << 20;
/// The maximum number of times that a Lua script is rerun because it used keys that it did not declare in
/// `KEYS`.
const SCRIPT_RERUNS_MAX: usize = 32;
/// The number of conflicts after which a request pauses between retries, so that a persistent conflict does
/// not occupy a core.
const IMMEDIATE_RETRIES_MAX: usize = 8;

/// The result of executing a Redis command or transaction against the keys loaded for it: either writes to
/// commit, or a request for more keys.
pub enum CommandHandlerOutcome {
    /// The handler has finished, and these writes must be committed. Each write is paired with the index of
    /// its key in the handler's input.
    Commit(Vec<(usize, RedisKeyWrite)>),
    /// The handler needs more keys than it was given, and must be called again with these keys added to its
    /// input.
    NeedsMoreKeys(Vec<Bytes>),
}

/// The state of one Redis request that cannot complete immediately, for example because it must wait for a
/// lock, the disk or another node. Dropping the transaction releases its key locks.
struct Transaction<'a> {
    service: &'a Arc<RedisKeyService>,
    namespace: Arc<str>,
    deadline: Deadline,
    priority: RequestPriority,
    id: u64,
    /// This node's term before the keys were locked. An eviction changes it.
    ownership_term: u64,
    key_states: Vec<TransactionKeyState>,
    /// The keys that this transaction has asked to lock, grouped by the node that manages their locks. The
    /// locks are released when the transaction is dropped.
    locked_keys: Vec<(PartitionOwner, Vec<Key>)>,
    login_locks: Vec<LoginLock>,
    /// This transaction's share of `RedisKeyService::record_memory_budget`.
    memory_permits: Vec<SemaphorePermit<'a>>,
    interrupted_logout: Option<InterruptedLogout>,
}

impl RedisKeyService {
    /// Runs a Redis command as a transaction: calls `handler` on the keys in `names`, which must be distinct,
    /// and commits its writes atomically. `handler` may be called several times, and only its last result is
    /// committed. `slow_path_reason` is set if the command was first attempted on the fast path.
    pub async fn execute_transaction(
        self: &Arc<Self>,
        permit: &RequestPermit<'_>,
        names: Vec<Bytes>,
        mut access: RedisKeyAccessMode,
        slow_path_reason: Option<RedisSlowPathReason>,
        handler: impl FnMut(Vec<(&[u8], RedisKeyView<'_>)>, &KeyRequestContext<'_>) -> CommandHandlerOutcome
        + Send,
    ) -> Result<(), Failure> {
        permit.require_role(Role::Read)?;
        let started_at = self.monotonic_now();
        // The key is contended, so an optimistic commit would probably conflict.
        access.needs_locks |= access.may_write && slow_path_reason == Some(RedisSlowPathReason::KeyLocked);
        let execute = async {
            let _limit = permit.caller().acquire_concurrent_request_permit(permit.priority())?;
            let transact = |deadline| async move {
                let mut transaction =
                    Transaction::new(self, permit.namespace().into(), permit.priority(), deadline);
                transaction.add_keys(names)?;
                let result = transaction
                    .run_until_committed(permit, access, slow_path_reason.is_some(), handler)
                    .await;
                // A later error could claim that nothing was changed.
                result.map_err(|failure| match transaction.interrupted_logout.take() {
                    Some(interrupted) if failure.reason() != Reason::ConsistencyNotReached => {
                        interrupted.failure
                    }
                    _ => failure,
                })
            };
            self.coordinator.run_with_priority(permit.priority(), None, transact).await
        };
        let result = execute.await;
        let method = result.as_ref().copied().unwrap_or(method_of_failed_request(access.may_write));
        self.finish_requests(method, 1, result.as_ref().err(), started_at);
        result.map(drop)
    }
}

impl<'a> Transaction<'a> {
    fn new(
        service: &'a Arc<RedisKeyService>,
        namespace: Arc<str>,
        priority: RequestPriority,
        deadline: Deadline,
    ) -> Self {
        Self {
            service,
            namespace,
            deadline,
            priority,
            id: 0,
            ownership_term: 0,
            key_states: Vec::new(),
            locked_keys: Vec::new(),
            login_locks: Vec::new(),
            memory_permits: Vec::new(),
            interrupted_logout: None,
        }
    }

    fn new_id(&self) -> u64 {
        self.service.coordinator.env.rng.with(|rng| rng.random_range(1..=u64::MAX))
    }

    fn add_keys(&mut self, names: Vec<Bytes>) -> Result<(), Failure> {
        if self.key_states.len() + names.len() > KEYS_PER_REQUEST_MAX {
            return Err(Failure::new(
                Reason::LimitExceeded,
                format!("a command may use at most {KEYS_PER_REQUEST_MAX} keys"),
            ));
        }
        let slot = |key_name: Bytes| {
            let record_key = self.service.record_key(&self.namespace, &key_name);
            TransactionKeyState {
                key_name,
                record_key,
                old_format_record_search: None,
                encoded_record: Bytes::new(),
                owner: PartitionOwner::Unowned,
            }
        };
        self.key_states.extend(names.into_iter().map(slot).collect::<Vec<_>>());
        Ok(())
    }

    /// Reads the keys, calls the handler and commits its writes. Retries after a conflict, or if another node
    /// takes over committing the writes to a key. Returns the `Method` label for the request metrics.
    async fn run_until_committed(
        &mut self,
        permit: &RequestPermit<'_>,
        mut access: RedisKeyAccessMode,
        is_single_command: bool,
        mut handler: impl FnMut(Vec<(&[u8], RedisKeyView<'_>)>, &KeyRequestContext<'_>) -> CommandHandlerOutcome
        + Send,
    ) -> Result<RequestMethod, Failure> {
        let service = self.service;
        let mut script_reruns = 0;
        let mut conflicts = 0;
        let mut paused_key_count = 0;
        for attempt in 0.. {
            // Release the previous attempt's locks. The new attempt gets a new ID, so a delayed abort cannot
            // release its locks.
            self.release_locks();
            if self.key_states.len() > 1
                && let Some(pause) = self.remaining_recovery_pause()
            {
                Box::pin(tokio::time::sleep(pause)).await;
            }
            self.id = self.new_id();
            self.ownership_term = service.ownership_term();
            let Some(locked_at) = self.read_and_lock_keys(&mut access, attempt).await? else {
                self.release_locks();
                service.wait_before_retry(self.deadline).await?;
                continue;
            };
            let inexact_failure = match self
                .interrupted_logout
                .as_ref()
                .map(|it| (self.plan_repetition(it.target), &it.failure))
            {
                Some((Repetition::Stop, failure)) => return Err(failure.clone()),
                Some((Repetition::Inexact, failure)) => Some(failure.clone()),
                Some((Repetition::Exact, _)) | None => None,
            };
            if access.may_write
                && (access.needs_locks || !is_single_command)
                && paused_key_count < self.key_states.len()
                && let Some(keys) = self.keys_with_lazy_refreshes()
            {
                paused_key_count = self.key_states.len();
                self.release_locks();
                Box::pin(service.pause_lazy_refreshes(&keys, self.deadline)).await;
                continue;
            }
            let policy = service.coordinator.load_namespace_policy_for_redis(&self.namespace).await?;
            let now_ms = service.coordinator.engine.trusted_wall_ms()?;
            let statuses = self.load_key_statuses(&policy, now_ms).await?;
            if self.resolve_old_format_records(&statuses, &policy).await? {
                continue;
            }
            let keys_may_exist_on_other_nodes = service
                .replication
                .partition_owners_and_leases(service.monotonic_now())
                .redis_keys_may_exist_on_other_nodes();
            let context = KeyRequestContext {
                namespace: &self.namespace,
                now_ms,
                limits: RedisKeyLimits::from_policy(&policy),
                keys_may_exist_on_other_nodes,
            };
            let key_views = self.key_states.iter().zip(&statuses).map(|(slot, &status)| {
                Ok((&*slot.key_name, self.build_key_view_for_redis_command(slot, status)?))
            });
            let outcome = handler(key_views.collect::<Result<_, Failure>>()?, &context);
            let locks_may_expire =
                self.key_states.len() > 1 && service.monotonic_now() > locked_at + LOCK_TTL * 3 / 4;
            match outcome {
                CommandHandlerOutcome::NeedsMoreKeys(_) if script_reruns >= SCRIPT_RERUNS_MAX => {
                    let message = format!(
                        "a script may be rerun at most {SCRIPT_RERUNS_MAX} times to discover undeclared keys; pass \
                         them in KEYS"
                    );
                    return Err(Failure::new(Reason::LimitExceeded, message));
                }
                CommandHandlerOutcome::NeedsMoreKeys(names) => {
                    script_reruns += 1;
                    self.add_keys(names)?;
                }
                CommandHandlerOutcome::Commit(_)
                    if self.key_states.len() > 1 && self.remaining_recovery_pause().is_some() => {}
                // Without all locks, the records may not be one snapshot, and a commit could be applied only in part.
                CommandHandlerOutcome::Commit(_) if self.may_have_lost_locks() => {
                    self.release_locks();
                    service.wait_before_retry(self.deadline).await?;
                }
                // If its locks may have expired, a read continues below, where the owners compare the versions.
                CommandHandlerOutcome::Commit(_) if !access.may_write && !locks_may_expire => {
                    return Ok(RequestMethod::Get);
                }
                // Without staging, some owners could reject a commit that others apply.
                CommandHandlerOutcome::Commit(writes)
                    if locks_may_expire
                        && !writes.is_empty()
                        && self.locked_keys.len() > 1
                        && !self.can_stage() => {}
                CommandHandlerOutcome::Commit(mut writes) => {
                    writes.retain(|_| access.may_write);
                    let method = writes
                        .first()
                        .map_or(RequestMethod::Get, |(_, write)| metrics_label_for_write(write));
                    let logout = self.logout_target(&writes);
                    let response = match (self.commit(permit, &policy, &statuses, writes).await, logout) {
                        (Err(failure), Some(target)) if failure.reason() == Reason::TimedOut => {
                            self.interrupted_logout.get_or_insert(InterruptedLogout { target, failure });
                            PartitionOwnerResponse::NotOwner
                        }
                        (response, _) => response?,
                    };
                    match response {
                        PartitionOwnerResponse::Done => return inexact_failure.map_or(Ok(method), Err),
                        PartitionOwnerResponse::NotOwner => service.wait_before_retry(self.deadline).await?,
                        _ if conflicts >= IMMEDIATE_RETRIES_MAX => {
                            service.wait_before_retry(self.deadline).await?
                        }
                        _ => {
                            conflicts += 1;
                            paused_key_count = 0;
                            access.needs_locks = true;
                        }
                    }
                }
            }
            // Yield so that the request's timeout can fire even if this iteration never had to wait.
            tokio::task::yield_now().await;
        }
        Err(wire::malformed_message_error())
    }

    /// Returns the keys whose records may lack a TTL refresh, unless there are none.
    fn keys_with_lazy_refreshes(&self) -> Option<Vec<Key>> {
        let may_lack_refresh = |slot: &&TransactionKeyState| {
            SessionView::open(&slot.encoded_record, &self.service.coordinator.decode_limits)
                .is_ok_and(|view| may_be_refreshed_lazily(&view))
        };
        let keys: Vec<Key> =
            self.key_states.iter().filter(may_lack_refresh).map(|slot| slot.record_key).collect();
        (!keys.is_empty()).then_some(keys)
    }

    /// Returns whether locks at several owners may have ended through a failover. A single owner checks its own.
    fn may_have_lost_locks(&self) -> bool {
        if self.locked_keys.len() < 2 {
            return false;
        }
        let now = self.service.monotonic_now();
        let region = self.service.replication.partition_owners_and_leases(now);
        let has_new_owner = |slot: &TransactionKeyState| {
            let owner = region.owner(self.service.coordinator.engine.partition_for_key(&slot.record_key));
            owner != slot.owner && owner != PartitionOwner::Unowned
        };
        !region.has_leases(now)
            || region.ownership_term() != self.ownership_term
            || self.key_states.iter().any(has_new_owner)
    }

    /// Reads the records of all keys, locking them if necessary. Returns the monotonic time at which locking
    /// started, which is when the locks' TTL begins.
    ///
    /// Returns `None` if another node has taken over committing the writes to one of the keys.
    async fn read_and_lock_keys(
        &mut self,
        access: &mut RedisKeyAccessMode,
        attempt: usize,
    ) -> Result<Option<Duration>, Failure> {
        let service = self.service;
        let now = service.monotonic_now();
        let mut can_read_locally = true;
        for slot in &mut self.key_states {
            let partition = service.coordinator.engine.partition_for_key(&slot.record_key);
            slot.owner = service.partition_owner(partition, attempt);
            can_read_locally &=
                service.replication.partition_owners_and_leases(now).may_read_locally(partition, now);
        }
        let takes_locks =
            access.needs_locks || self.key_states.len() > 1 || access.may_write && !can_read_locally;
        // Clear the flag, so that retries do not repeat the lookup.
        let lookup_requested = std::mem::take(&mut access.needs_cross_region_lookup);
        let needs_lookup = lookup_requested && service.may_read_need_other_replicas(&self.namespace).await?;
        if !takes_locks {
            // Without locks there is at most one key.
            for slot in &mut self.key_states {
                slot.encoded_record = service
                    .read_record(&self.namespace, slot.record_key, needs_lookup, self.priority, self.deadline)
                    .await?;
            }
            return Ok(Some(now));
        }
        Box::pin(self.lock_and_read_keys(needs_lookup, access.may_write)).await
    }

    /// Locks and reads all keys at their owners, and returns like [`Self::read_and_lock_keys`].
    async fn lock_and_read_keys(
        &mut self,
        needs_lookup: bool,
        may_write: bool,
    ) -> Result<Option<Duration>, Failure> {
        let service = self.service;
        if needs_lookup {
            // The records are read again below, where they count against the memory budget.
            let look_up = |slot: &TransactionKeyState| {
                service
                    .read_record(&self.namespace, slot.record_key, true, self.priority, self.deadline)
                    .map_ok(drop)
            };
            for slots in self.key_states.chunks(CONCURRENT_KEYS_MAX) {
                try_join_all(slots.iter().map(look_up)).await?;
            }
        }
        let locked_at = service.monotonic_now();
        let mut bytes = 0;
        for (owner, indexes) in self.group_keys_by_owner() {
            // Register the locks before requesting them, so that they are released even if the request fails
            // or is canceled.
            self.locked_keys
                .push((owner, indexes.iter().map(|index| self.key_states[*index].record_key).collect()));
            let is_neighbor =
                matches!(owner, PartitionOwner::Peer(replica) if service.is_in_this_region(replica));
            let mut remaining = &indexes[..];
            while !remaining.is_empty() {
                let operation = PartitionOwnerOperation::Read(ReadRequest {
                    transaction_id: self.id,
                    coordinator: is_neighbor.then(|| service.coordinator.router.local_replica()),
                    waits_for_acknowledgment: !may_write,
                    ..ReadRequest::without_locks(self.priority)
                });
                let response = service
                    .send_to_partition_owner(
                        owner,
                        self.build_partition_owner_request(remaining, operation),
                        self.deadline,
                    )
                    .await?;
                let PartitionOwnerResponse::Records(records) = response else { return Ok(None) };
                let (read, rest) = remaining
                    .split_at_checked(records.len().max(1))
                    .ok_or_else(wire::malformed_message_error)?;
                for (index, record) in read.iter().zip(records) {
                    bytes += record.len();
                    self.key_states[*index].encoded_record = record;
                }
                self.reserve_memory(bytes)?;
                remaining = rest;
            }
        }
        Ok(Some(locked_at))
    }

    /// Reserves enough of the shared memory budget to hold `bytes` of records in total.
    fn reserve_memory(&mut self, bytes: usize) -> Result<(), Failure> {
        if bytes > LOADED_RECORD_BYTES_MAX {
            let message = format!(
                "the keys in one command may contain at most {LOADED_RECORD_BYTES_MAX} bytes in total"
            );
            return Err(Failure::new(Reason::LimitExceeded, message));
        }
        let reserved: usize = self.memory_permits.iter().map(SemaphorePermit::num_permits).sum();
        let missing = bytes.saturating_sub(BYTES_EXEMPT_FROM_MEMORY_BUDGET + reserved);
        if missing > 0 {
            let overloaded =
                |_| Failure::new(Reason::Overloaded, "too many large commands are running on this node");
            self.memory_permits.push(
                self.service.record_memory_budget.try_acquire_many(missing as u32).map_err(overloaded)?,
            );
        }
        Ok(())
    }

    /// Groups the transaction's keys, given as indexes, by the node that owns them. The groups are sorted by
    /// replica ID, and each group by key. All transactions lock their keys in this order, which prevents
    /// deadlocks.
    fn group_keys_by_owner(&self) -> Vec<(PartitionOwner, Vec<usize>)> {
        let mut groups = BTreeMap::new();
        for (index, slot) in self.key_states.iter().enumerate() {
            let replica = match slot.owner {
                PartitionOwner::ThisNode => Some(self.service.coordinator.router.local_replica()),
                PartitionOwner::Peer(replica) => Some(replica),
                _ => None,
            };
            groups.entry(replica).or_insert_with(|| (slot.owner, Vec::new())).1.push(index);
        }
        let mut groups: Vec<_> = groups.into_values().collect();
        groups
            .iter_mut()
            .for_each(|(_, indexes)| indexes.sort_by_key(|index| self.key_states[*index].record_key));
        groups
    }

    fn build_partition_owner_request(
        &self,
        indexes: &[usize],
        operation: PartitionOwnerOperation,
    ) -> PartitionOwnerRequest {
        let record_keys = indexes.iter().map(|index| self.key_states[*index].record_key).collect();
        PartitionOwnerRequest { namespace: self.namespace.clone(), record_keys, operation }
    }

    async fn load_key_statuses(
        &self,
        policy: &RedisKeyPolicy,
        now_ms: u64,
    ) -> Result<Vec<RedisKeyStatus>, Failure> {
        let mut statuses = Vec::with_capacity(self.key_states.len());
        for slot in &self.key_states {
            statuses.push(match slot.encoded_record.is_empty() {
                true => RedisKeyStatus::NoRecord,
                false => {
                    self.service
                        .coordinator
                        .load_key_status(slot.record_key, &slot.encoded_record, policy, now_ms)
                        .await?
                }
            });
        }
        Ok(statuses)
    }

    /// Finds the records of Redis keys that may be stored under a different storage key than expected. This
    /// affects keys that were written in data format 5, or hashed with another index secret.
    ///
    /// Returns `true` if any search was needed. The caller must then read the keys again.
    async fn resolve_old_format_records(
        &mut self,
        statuses: &[RedisKeyStatus],
        policy: &RedisKeyPolicy,
    ) -> Result<bool, Failure> {
        let mut unresolved = Vec::new();
        for (index, (slot, status)) in self.key_states.iter().zip(statuses).enumerate() {
            let is_needed = match (status, &slot.old_format_record_search) {
                (_, None) if self.may_have_other_record(slot) => true,
                (RedisKeyStatus::NoRecord, _) => false,
                (_, Some(resolution))
                    if resolution.found_record_hash == record_version(&slot.encoded_record) =>
                {
                    false
                }
                (status, _) => self.key_view_from_record(slot, *status)?.may_be_recreated_in_newer_record(),
            };
            unresolved.extend(is_needed.then_some(index));
        }
        if unresolved.is_empty() {
            return Ok(false);
        }
        self.release_locks();
        for index in unresolved {
            let slot = &mut self.key_states[index];
            let resolve =
                self.service.resolve_old_format_record(&self.namespace, slot, policy, self.deadline);
            Box::pin(resolve).await?;
        }
        Ok(true)
    }

    /// Returns whether a key may also have a record under another index secret.
    fn may_have_other_record(&self, slot: &TransactionKeyState) -> bool {
        let service = self.service;
        let is_local = || {
            let now = service.monotonic_now();
            let partition = service.coordinator.engine.partition_for_key(&slot.record_key);
            service.replication.partition_owners_and_leases(now).may_read_locally(partition, now)
        };
        service.index_secrets.has_several()
            && !(is_local() && service.has_no_other_record(&self.namespace, &slot.key_name, slot.record_key))
    }

    fn key_view_from_record<'r>(
        &self,
        slot: &'r TransactionKeyState,
        status: RedisKeyStatus,
    ) -> Result<RedisKeyView<'r>, Failure> {
        if slot.encoded_record.is_empty() {
            return Ok(RedisKeyView::without_record());
        }
        let mut view = SessionView::open(&slot.encoded_record, &self.service.coordinator.decode_limits)?;
        let principal = view.take_auth_state()?.map_or("", |auth| auth.principal);
        Ok(RedisKeyView::new(&slot.encoded_record, view, status, principal))
    }

    /// Builds the view of a Redis key that is passed to the command's handler.
    ///
    /// A key that was written in data format 5 can have several records. If they were searched, the view
    /// has the status of the newest one.
    fn build_key_view_for_redis_command<'r>(
        &self,
        slot: &'r TransactionKeyState,
        status: RedisKeyStatus,
    ) -> Result<RedisKeyView<'r>, Failure> {
        let mut key_view = self.key_view_from_record(slot, status)?;
        key_view.record_key = slot.record_key;
        let legacy_generation =
            slot.old_format_record_search.as_ref().map_or(0, |resolution| resolution.key_recreation_count);
        key_view.can_recreate_key_in_same_record =
            key_view.redis_key_generation != RedisKeyGeneration::NONE || legacy_generation == 0;
        if let Some(resolution) = slot
            .old_format_record_search
            .as_ref()
            .filter(|candidate| candidate.found_record_hash == record_version(&slot.encoded_record))
        {
            key_view.status = resolution.status_if_no_record_is_live.unwrap_or(key_view.status);
        }
        Ok(key_view)
    }

    fn release_locks(&mut self) {
        self.release_login_locks();
        for (owner, record_keys) in self.locked_keys.drain(..) {
            self.service.abort_transaction(owner, record_keys, self.id);
        }
    }
}

impl Drop for Transaction<'_> {
    fn drop(&mut self) {
        self.release_locks();
    }
}

impl RedisKeyService {
    /// Returns whether a read command may have to query other replicas.
    async fn may_read_need_other_replicas(&self, namespace: &str) -> Result<bool, Failure> {
        let level = self.coordinator.load_namespace_policy_for_redis(namespace).await?.read_consistency();
        Ok(level != sojourn_replication::Consistency::LocalOne
            || self.replication.partition_owners_and_leases(self.monotonic_now()).has_other_regions())
    }
}
