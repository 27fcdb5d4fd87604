//! The fast path for single-key requests, which runs pipelined commands as one batch of synchronous attempts.
//!
//! The clock, the policy and the leases are read once per batch. That is safe because every request in the
//! batch arrived before that moment and gets its response after it. Records, including principal records, are
//! read for each request.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::{Mutex, RwLockReadGuard};
use sojourn_base::status::{Failure, Reason};
use sojourn_base::telemetry::RequestMethod;
use sojourn_model::command::{RedisKeyAction, RedisKeyWrite};
use sojourn_model::directory::period;
use sojourn_model::internal::ttl_refresh::may_be_refreshed_lazily;
use sojourn_model::session::{Key, SessionView};
use sojourn_replication::{Consistency, PartitionOwnershipView};
use tokio::sync::SemaphorePermit;

use super::accounting::method_of_failed_request;
use super::accounting::metrics_label_for_write;
use super::write::KeyWriteOutcome;
use super::{
    KeyRequestContext, RedisKeyAccessMode, RedisKeyLimits, RedisKeyService, RedisKeyStatus, RedisKeyView,
    UnacknowledgedWrites,
};
use crate::access::Role;
use crate::coordinator::{AttemptError, AttemptResult, RedisKeyPolicy, RequestPriority};
use crate::service::RequestPermit;

/// The reason why a single-key Redis request cannot complete synchronously, and must be retried with
/// [`RedisKeyService::execute_transaction`]. The synchronous attempt has changed nothing, even if it called
/// the command's handler.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RedisSlowPathReason {
    /// This node has no lease (time-limited permission) to read or write the key's partition. The request
    /// must wait for one, or go to the partition's owner.
    NoPartitionLease,
    /// A transaction holds the key's lock.
    KeyLocked,
    /// The command must wait for the disk, because data about its key or user is not in memory, or because
    /// the write-ahead log is full.
    NeedsDiskIo,
    /// Other replicas must be queried, because they may have newer state for the key.
    NeedsReplicaQuery,
    /// The write must also update the list of its user's sessions, for example because it is a login or a
    /// logout.
    NeedsSessionListUpdate,
    /// The key's record must be searched for. The key may have been written in the previous data format, or
    /// before the secret that hashes key names was rotated.
    ///
    /// Until the cluster has upgraded its data format, this applies to every write.
    OldDataFormatOrHashSecret,
    /// The namespace was just flushed, and the flush's cutoff time has not passed yet. The write must wait,
    /// because the flush deletes every key that is created before the cutoff.
    FlushDbInProgress,
}

/// Who asks for a write.
#[derive(Clone, Copy)]
pub(super) enum Requester<'a> {
    Client(&'a RequestPermit<'a>),
    /// Another node, which has applied its client's guards.
    Peer {
        may_only_update: bool,
    },
}

/// State that is loaded once for a series of Redis requests in one namespace that this node can serve without
/// waiting. It consists of the current time, the namespace's policy, and which partitions this node may read
/// and write locally.
///
/// It contains a lock guard, so it must not be held across an `await`.
pub struct RedisFastPathContext<'k> {
    pub(super) service: &'k RedisKeyService,
    pub(super) partition_ownership: RwLockReadGuard<'k, PartitionOwnershipView>,
    pub(super) policy: RedisKeyPolicy,
    pub(super) context: KeyRequestContext<'k>,
    pub(super) started_at: Duration,
    /// The permit that counts this batch of Redis commands as one in-flight request. It is acquired at the
    /// first write, so that a graceful shutdown waits for the batch.
    in_flight_slot: Option<SemaphorePermit<'k>>,
    /// The number of requests that succeeded without anything to wait for.
    read_count: u32,
    pub(super) lazy_refresh_count: u32,
    /// The keys whose names have no record under another index secret. Only they take the fast path. `None` if the
    /// cluster has one secret.
    unambiguous_keys: Option<Mutex<BTreeSet<Key>>>,
}

impl RedisKeyService {
    /// Starts a batch of single-key Redis requests that run synchronously, without waiting for disk or
    /// network I/O. Returns `None` if this node is not ready, or if the namespace's policy is not in memory.
    pub fn begin_batch<'k>(&'k self, namespace: &'k str) -> Option<RedisFastPathContext<'k>> {
        // In this order, a lease that covers `started_at` also covers `now_ms`, even if the process pauses in between.
        let now_ms = self.coordinator.wall_clock_ms_if_node_ready().ok()?;
        let started_at = self.monotonic_now();
        let policy = self.coordinator.cached_policy_for_redis_keys(namespace)?;
        let partition_ownership = self.replication.partition_owners_and_leases(started_at);
        let context = KeyRequestContext {
            namespace,
            now_ms,
            limits: RedisKeyLimits::from_policy(&policy),
            keys_may_exist_on_other_nodes: partition_ownership.redis_keys_may_exist_on_other_nodes(),
        };
        Some(RedisFastPathContext {
            service: self,
            partition_ownership,
            policy,
            context,
            started_at,
            in_flight_slot: None,
            read_count: 0,
            lazy_refresh_count: 0,
            unambiguous_keys: self.index_secrets.has_several().then(Mutex::default),
        })
    }
}

impl RedisFastPathContext<'_> {
    /// Returns the record key for a Redis key name. Also prefetches the lock of the key's partition into the
    /// CPU cache, to speed up the request that follows.
    #[inline]
    pub fn derive_key_and_prefetch(&self, name: &[u8]) -> Key {
        let key = self.service.record_key(self.context.namespace, name);
        self.service.coordinator.engine.warm_cpu_cache_for_partition_lock(&key);
        self.register_name(key, name);
        key
    }

    /// Unstable. Must precede an attempt on a key that is not from [`Self::derive_key_and_prefetch`].
    #[doc(hidden)]
    #[inline]
    pub fn register_name(&self, key: Key, name: &[u8]) {
        if let Some(keys) = &self.unambiguous_keys
            && self.service.has_no_other_record(self.context.namespace, name, key)
        {
            keys.lock().insert(key);
        }
    }

    /// Prefetches the records of upcoming requests into the CPU cache. Each item is a key, and whether the
    /// request writes to it.
    pub fn prefetch_records(&self, requests: impl Iterator<Item = (Key, bool)>) {
        self.service.coordinator.engine.prefetch_records(requests);
    }

    /// Tries to run a single-key Redis command without waiting. Calls `handler` with the key's state while
    /// the partition is locked, applies the write that it returns, and adds that write to `unacknowledged`.
    /// The caller must not respond until those writes have been acknowledged.
    pub fn attempt_request(
        &mut self,
        permit: &RequestPermit<'_>,
        key: Key,
        access: RedisKeyAccessMode,
        unacknowledged: &mut UnacknowledgedWrites,
        handler: impl FnOnce(&mut RedisKeyView<'_>, &KeyRequestContext<'_>) -> Option<RedisKeyWrite>,
    ) -> AttemptResult<(), RedisSlowPathReason> {
        debug_assert_eq!(permit.namespace(), self.context.namespace);
        permit.require_role(if access.may_write { Role::App } else { Role::Read })?;
        let attempted = match access.may_write {
            true => self.attempt_write(Requester::Client(permit), key, access, unacknowledged, handler),
            false => self.attempt_read(key, access, handler),
        };
        match &attempted {
            Ok(method) if access.may_write && !unacknowledged.is_empty() => {
                unacknowledged.requests.add(*method, self.started_at)
            }
            Ok(_) => self.read_count += 1,
            Err(AttemptError::Failed(failure)) => self.service.finish_requests(
                method_of_failed_request(access.may_write),
                1,
                Some(failure),
                self.started_at,
            ),
            Err(AttemptError::MustWait(_)) => {}
        }
        attempted.map(drop)
    }

    #[inline]
    pub(super) fn attempt_read(
        &self,
        key: Key,
        access: RedisKeyAccessMode,
        handler: impl FnOnce(&mut RedisKeyView<'_>, &KeyRequestContext<'_>) -> Option<RedisKeyWrite>,
    ) -> AttemptResult<RequestMethod, RedisSlowPathReason> {
        if !self
            .partition_ownership
            .may_read_locally(self.service.coordinator.engine.partition_for_key(&key), self.started_at)
        {
            return Err(AttemptError::MustWait(RedisSlowPathReason::NoPartitionLease));
        }
        self.try_with_redis_key_state(key, access, |key_view| drop(handler(key_view, &self.context)))?;
        Ok(RequestMethod::Get)
    }

    /// Returns whether [`Self::attempt_read`] would find exactly `record`, without decoding it.
    pub(super) fn would_read(&self, key: Key, record: &Bytes) -> bool {
        let engine = &self.service.coordinator.engine;
        self.partition_ownership.may_read_locally(engine.partition_for_key(&key), self.started_at)
            && !self.service.replication.staged_keys().contains(&key)
            && engine.try_inspect_record(key, |stored| stored == Some(record)) == Some(true)
    }

    pub(super) fn attempt_write(
        &mut self,
        requester: Requester<'_>,
        key: Key,
        access: RedisKeyAccessMode,
        unacknowledged: &mut UnacknowledgedWrites,
        handler: impl FnOnce(&mut RedisKeyView<'_>, &KeyRequestContext<'_>) -> Option<RedisKeyWrite>,
    ) -> AttemptResult<RequestMethod, RedisSlowPathReason> {
        let service = self.service;
        if !self
            .partition_ownership
            .may_write_locally(service.coordinator.engine.partition_for_key(&key), self.started_at)
        {
            return Err(AttemptError::MustWait(RedisSlowPathReason::NoPartitionLease));
        }
        if service.fails_without_quorum(&self.policy) {
            return Err(AttemptError::MustWait(RedisSlowPathReason::NeedsReplicaQuery));
        }
        // A key that is created before the flush's cutoff time would be flushed too.
        if self.context.now_ms < self.policy.namespace_policy().ended_before_ms {
            return Err(AttemptError::MustWait(RedisSlowPathReason::FlushDbInProgress));
        }
        self.acquire_in_flight_slot(match requester {
            Requester::Client(permit) => permit.priority(),
            Requester::Peer { .. } => RequestPriority::Normal,
        })?;
        let plan_write = |key_view: &mut RedisKeyView<'_>| {
            if access.needs_locks
                && key_view.live_key.as_ref().is_some_and(|live| may_be_refreshed_lazily(&live.record_view))
            {
                return Err(AttemptError::MustWait(RedisSlowPathReason::NeedsReplicaQuery));
            }
            let logged_in = key_view.live_key.as_ref().filter(|live| !live.principal.is_empty());
            let has_principal = logged_in.is_some();
            let needs_listing_renewal = logged_in.is_some_and(|live| {
                period::must_readd_to_user_session_list(&live.record_view, self.context.now_ms)
            });
            let live_record = key_view.live_key.as_ref().map(|live| live.record_view.record());
            let has_last_user = || {
                let view = SessionView::open(live_record?, &service.coordinator.decode_limits);
                Some(!view.ok()?.take_auth_state().ok()??.attributed_user().is_empty())
            };
            let write = handler(key_view, &self.context);
            let changes_session_list = write.as_ref().is_some_and(|write| {
                let ends_login = !matches!(write.action, RedisKeyAction::Update)
                    && (has_principal || has_last_user() == Some(true));
                let changes_user = write.changes.set_auth.as_ref().is_some_and(|login| {
                    has_principal || !login.principal.is_empty() || !login.methods.is_empty()
                });
                changes_user || ends_login || needs_listing_renewal
            });
            let must_be_staged = write.as_ref().is_some_and(|write| {
                !service.may_arrive_late(write, key_view.encoded_record, &self.partition_ownership)
                    && service.coordinator.engine.is_upgrade_finalized()
            });
            // Updating a session list is a separate write that may wait, so leave it to the slow path.
            if changes_session_list {
                Err(AttemptError::MustWait(RedisSlowPathReason::NeedsSessionListUpdate))
            } else if must_be_staged {
                Err(AttemptError::MustWait(RedisSlowPathReason::NeedsReplicaQuery))
            } else {
                Ok(write)
            }
        };
        unacknowledged.begin_write(&self.partition_ownership);
        let write = || {
            let Some(write) = self.try_with_redis_key_state(key, access, plan_write)?? else {
                service.make_reply_wait_for_last_write(key, unacknowledged);
                return Ok(RequestMethod::Get);
            };
            service.check_growth(std::iter::once(&write))?;
            let method = metrics_label_for_write(&write);
            let entry = match requester {
                Requester::Client(permit) => service.authorize_write(permit, key, &write)?,
                Requester::Peer { may_only_update: true }
                    if matches!(method, RequestMethod::Create | RequestMethod::Revoke) =>
                {
                    return Err(Failure::new(
                        Reason::NotGranted,
                        "the client's node must authorize this write",
                    )
                    .into());
                }
                Requester::Peer { .. } => None,
            };
            let applied = service.apply_write(
                key,
                &service.to_command(write),
                &self.policy,
                &self.partition_ownership,
                unacknowledged,
            );
            let failure = match applied {
                Ok(KeyWriteOutcome::Written(())) => None,
                Ok(KeyWriteOutcome::WouldBlock) => {
                    return Err(AttemptError::MustWait(RedisSlowPathReason::NeedsDiskIo));
                }
                Ok(KeyWriteOutcome::KeyDeletedOrRecreated) => {
                    return Err(AttemptError::MustWait(RedisSlowPathReason::NeedsReplicaQuery));
                }
                Err(failure) => Some(failure),
            };
            if let Requester::Client(permit) = requester {
                permit
                    .caller()
                    .finish_audit(entry, failure.as_ref().map(|failure| failure.reason().as_str()));
            }
            failure.map_or(Ok(method), |failure| Err(AttemptError::Failed(failure)))
        };
        // The read and the write both run under the lock table's mutex, so no other Redis write can come
        // between them.
        service
            .key_locks
            .run_if_unlocked(key, write)
            .ok_or(AttemptError::MustWait(RedisSlowPathReason::KeyLocked))?
    }

    pub(super) fn acquire_in_flight_slot(
        &mut self,
        priority: RequestPriority,
    ) -> AttemptResult<(), RedisSlowPathReason> {
        if self.in_flight_slot.is_none() {
            self.in_flight_slot = Some(match self.service.coordinator.acquire_in_flight_slot(priority) {
                Ok(slot) => slot,
                // The node may have been drained since the batch began. The slow path can still forward.
                Err(failure) if failure.reason() == Reason::NotReady => {
                    return Err(AttemptError::MustWait(RedisSlowPathReason::NoPartitionLease));
                }
                Err(failure) => return Err(failure.into()),
            });
        }
        Ok(())
    }

    /// Calls `handler` with the key's state, under the partition's lock. If the state cannot be determined
    /// from memory, returns the reason without calling `handler`.
    #[inline]
    pub(super) fn try_with_redis_key_state<T>(
        &self,
        key: Key,
        access: RedisKeyAccessMode,
        handler: impl FnOnce(&mut RedisKeyView<'_>) -> T,
    ) -> AttemptResult<T, RedisSlowPathReason> {
        let coordinator = &self.service.coordinator;
        if access.needs_cross_region_lookup && self.policy.read_consistency() != Consistency::LocalOne {
            return Err(AttemptError::MustWait(RedisSlowPathReason::NeedsReplicaQuery));
        }
        if self.service.replication.staged_keys().contains(&key) {
            return Err(AttemptError::MustWait(RedisSlowPathReason::KeyLocked));
        }
        if self.unambiguous_keys.as_ref().is_some_and(|keys| !keys.lock().contains(&key)) {
            return Err(AttemptError::MustWait(RedisSlowPathReason::OldDataFormatOrHashSecret));
        }
        let open = |record: Option<&Bytes>| {
            let mut key_view = match record {
                None if access.needs_cross_region_lookup && self.partition_ownership.has_other_regions() => {
                    return Err(AttemptError::MustWait(RedisSlowPathReason::NeedsReplicaQuery));
                }
                None => RedisKeyView::without_record(),
                Some(record) => {
                    let mut view = SessionView::open(record, &coordinator.decode_limits)?;
                    let checked =
                        coordinator.try_get_key_status(key, &mut view, &self.policy, self.context.now_ms);
                    let (status, principal) = checked
                        .map_err(|error| error.map_wait_reason(|_| RedisSlowPathReason::NeedsDiskIo))?;
                    RedisKeyView::new(record, view, status, principal)
                }
            };
            key_view.record_key = key;
            match key_view.status {
                RedisKeyStatus::LocalRecordIncomplete => {
                    Err(AttemptError::MustWait(RedisSlowPathReason::NeedsReplicaQuery))
                }
                _ if key_view.may_be_recreated_in_newer_record() => {
                    Err(AttemptError::MustWait(RedisSlowPathReason::OldDataFormatOrHashSecret))
                }
                _ => {
                    let output = handler(&mut key_view);
                    match key_view.needs_transaction {
                        true => Err(AttemptError::MustWait(RedisSlowPathReason::NeedsReplicaQuery)),
                        false => Ok(output),
                    }
                }
            }
        };
        coordinator
            .engine
            .try_inspect_record(key, open)
            .unwrap_or(Err(AttemptError::MustWait(RedisSlowPathReason::NeedsDiskIo)))
    }
}

impl Drop for RedisFastPathContext<'_> {
    /// Finishes the batch's reads and lazy refreshes, whose replies are sent together.
    fn drop(&mut self) {
        for (method, count) in
            [(RequestMethod::Get, self.read_count), (RequestMethod::Touch, self.lazy_refresh_count)]
        {
            if count > 0 {
                self.service.finish_requests(method, count, None, self.started_at);
            }
        }
    }
}
