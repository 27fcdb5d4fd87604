//! The fast path for single-key requests, which runs pipelined commands as one batch of synchronous attempts.
//!
//! The clock, the policy and the leases are read once per batch. That is safe because every request in the
//! batch arrived before that moment and gets its response after it. Records, including principal records, are
//! read for each request.

use std::time::Duration;

use bytes::Bytes;
use parking_lot::RwLockReadGuard;
use sojourn_base::telemetry::Method;
use sojourn_model::command::{Command, KeyAction, KeyWrite};
use sojourn_model::directory::period;
use sojourn_model::session::{Key, SessionView};
use sojourn_replication::{Consistency, RegionView};
use tokio::sync::SemaphorePermit;

use super::write::{Applied, method_of};
use super::{Context, KeyAccess, KeyLimits, KeyStatus, Keys, Opened, Unacknowledged};
use crate::access::Role;
use crate::coordinator::{Attempt, KeyPolicy, Stop};
use crate::service::Permit;

/// What a single-key request must wait for. The attempt has changed nothing, even if it called the handler.
/// [`KeyService::execute`] does the waiting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Wait {
    /// The request must go to the key's owner, or wait for a lease.
    Owner,
    /// A transaction holds the key's lock.
    Lock,
    /// A record or principal must be loaded from disk, or the log is full.
    Disk,
    /// Other replicas must be queried, because they may have newer state for the key.
    Replicas,
    /// The principal's session list must be updated.
    Principal,
    /// The key may be in another record, written in data format 5 or under another ID secret, or generations
    /// are not enabled yet.
    Format,
    /// The cutoff time of a recent flush has not passed yet.
    Flush,
}

/// The methods under which a batch's requests are counted in the metrics. `Get` must come first.
const METHODS: [Method; 5] = [Method::Get, Method::Create, Method::Update, Method::Touch, Method::Revoke];

/// The shared state of consecutive fast-path requests in one namespace. Must not be held across an `await`.
pub struct Batch<'k> {
    keys: &'k Keys,
    region: RwLockReadGuard<'k, RegionView>,
    policy: KeyPolicy,
    context: Context<'k>,
    began: Duration,
    /// The monotonic time after the batch's most recent write.
    now: Duration,
    /// The in-flight slot, acquired at the first write so that a graceful shutdown waits for this batch.
    in_flight: Option<SemaphorePermit<'k>>,
    counts: [u32; METHODS.len()],
}

impl Keys {
    /// Starts a batch. Returns `None` if this node is not ready, or the namespace's policy is not in memory.
    pub fn batch<'k>(&'k self, namespace: &'k str) -> Option<Batch<'k>> {
        let began = self.now();
        let now_ms = self.coordinator.ready_wall_ms().ok()?;
        let policy = self.coordinator.try_key_policy(namespace)?;
        let region = self.replication.region(began);
        let context = Context {
            namespace,
            now_ms,
            limits: KeyLimits::of(&policy),
            may_miss_keys: region.may_miss_keys(),
        };
        Some(Batch {
            keys: self,
            region,
            policy,
            context,
            began,
            now: began,
            in_flight: None,
            counts: [0; METHODS.len()],
        })
    }
}

impl Batch<'_> {
    /// Returns the record key for a Redis key name, and prefetches its partition into the CPU cache.
    #[inline]
    pub fn locate(&self, name: &[u8]) -> Key {
        let key = self.keys.locate(self.context.namespace, name);
        self.keys.coordinator.engine.prefetch_partition(&key);
        key
    }

    /// Prefetches the records of upcoming requests into the CPU cache. Each item is a key, and whether the
    /// request writes to it.
    pub fn prefetch(&self, requests: impl Iterator<Item = (Key, bool)>) {
        self.keys.coordinator.engine.prefetch(requests);
    }

    /// Calls `handler` on a key under the partition's lock, and applies the write that it returns. The caller
    /// must not send the response until the writes in `unacknowledged` have been acknowledged.
    pub fn attempt(
        &mut self,
        permit: &Permit<'_>,
        key: Key,
        access: KeyAccess,
        unacknowledged: &mut Unacknowledged,
        run: impl FnOnce(&mut Opened<'_>, &Context<'_>) -> Option<KeyWrite>,
    ) -> Attempt<(), Wait> {
        debug_assert_eq!(permit.namespace(), self.context.namespace);
        permit.require(if access.writes { Role::App } else { Role::Read })?;
        let method = match access.writes {
            true => self.write(permit, key, access, unacknowledged, run)?,
            false => self.read(key, access, run)?,
        };
        self.counts[METHODS.iter().position(|known| *known == method).unwrap_or(0)] += 1;
        Ok(())
    }

    #[inline]
    fn read(
        &self,
        key: Key,
        access: KeyAccess,
        run: impl FnOnce(&mut Opened<'_>, &Context<'_>) -> Option<KeyWrite>,
    ) -> Attempt<Method, Wait> {
        if !self.region.may_read(self.keys.coordinator.engine.partition(&key), self.began) {
            return Err(Stop::Wait(Wait::Owner));
        }
        self.inspect(key, access, |opened| drop(run(opened, &self.context)))?;
        Ok(Method::Get)
    }

    fn write(
        &mut self,
        permit: &Permit<'_>,
        key: Key,
        access: KeyAccess,
        unacknowledged: &mut Unacknowledged,
        run: impl FnOnce(&mut Opened<'_>, &Context<'_>) -> Option<KeyWrite>,
    ) -> Attempt<Method, Wait> {
        let keys = self.keys;
        if !self.region.may_write(keys.coordinator.engine.partition(&key), self.now) {
            return Err(Stop::Wait(Wait::Owner));
        }
        if !keys.has_generations() {
            return Err(Stop::Wait(Wait::Format));
        }
        // A key that is created before the flush's cutoff time would be flushed too.
        if self.context.now_ms < self.policy.settings().ended_before_ms {
            return Err(Stop::Wait(Wait::Flush));
        }
        if self.in_flight.is_none() {
            self.in_flight = Some(keys.coordinator.enter()?);
        }
        let decide = |opened: &mut Opened<'_>| {
            let listed = opened.live.as_ref().filter(|live| !live.principal.is_empty());
            let has_principal = listed.is_some();
            let is_listing_due =
                listed.is_some_and(|live| period::is_to_list_again(&live.view, self.context.now_ms));
            let write = run(opened, &self.context);
            let changes_list = write.as_ref().is_some_and(|write| {
                let ends_login = has_principal && !matches!(write.action, KeyAction::Change);
                write.changes.set_auth.is_some() || ends_login || is_listing_due
            });
            // Updating a session list is a separate write that may wait, so leave it to the slow path.
            if changes_list { Err(Stop::Wait(Wait::Principal)) } else { Ok(write) }
        };
        let write = || {
            let Some(write) = self.inspect(key, access, decide)?? else {
                keys.note_unchanged(key, unacknowledged);
                return Ok(Method::Get);
            };
            let method = method_of(&write);
            let entry = keys.authorize(permit, key, &write)?;
            let applied = keys.apply(key, &Command::Key(write), &self.policy, unacknowledged);
            let failure = match applied {
                Ok(Applied::Done) => None,
                Ok(Applied::Unprepared) => return Err(Stop::Wait(Wait::Disk)),
                Ok(Applied::Superseded) => return Err(Stop::Wait(Wait::Replicas)),
                Err(failure) => Some(failure),
            };
            permit.caller().ended(entry, failure.as_ref().map(|failure| failure.reason().as_str()));
            failure.map_or(Ok(method), |failure| Err(Stop::Failed(failure)))
        };
        // The read and the write both run under the lock table's mutex, so no other Redis write can come
        // between them.
        let method = keys.locks.if_unlocked(key, write).ok_or(Stop::Wait(Wait::Lock))??;
        self.now = keys.now();
        unacknowledged.check_ownership(&self.region, self.now);
        Ok(method)
    }

    /// Calls `handler` with the key's state under the partition's lock, unless that state cannot be
    /// determined from memory.
    #[inline]
    fn inspect<T>(
        &self,
        key: Key,
        access: KeyAccess,
        run: impl FnOnce(&mut Opened<'_>) -> T,
    ) -> Attempt<T, Wait> {
        let coordinator = &self.keys.coordinator;
        if access.looks_up && self.policy.read_level() != Consistency::LocalOne {
            return Err(Stop::Wait(Wait::Replicas));
        }
        let open = |record: Option<&Bytes>| {
            let mut opened = match record {
                None if access.looks_up && self.region.has_other_regions() => {
                    return Err(Stop::Wait(Wait::Replicas));
                }
                None if !self.keys.id_secrets.others.is_empty() => return Err(Stop::Wait(Wait::Format)),
                None => Opened::unknown(),
                Some(record) => {
                    let mut view = SessionView::open(record, &coordinator.decode_limits)?;
                    let judged = coordinator.try_judge_key(key, &mut view, &self.policy, self.context.now_ms);
                    let (status, principal) = judged.map_err(|stop| stop.map_wait(|_| Wait::Disk))?;
                    Opened::new(record, view, status, principal)
                }
            };
            match opened.status {
                KeyStatus::Partial => Err(Stop::Wait(Wait::Replicas)),
                _ if opened.may_have_later_life() => Err(Stop::Wait(Wait::Format)),
                _ => Ok(run(&mut opened)),
            }
        };
        coordinator.engine.try_inspect(key, open).unwrap_or(Err(Stop::Wait(Wait::Disk)))
    }
}

impl Drop for Batch<'_> {
    /// Records the batch's metrics. Each request is counted with the batch's mean latency.
    fn drop(&mut self) {
        let total: u32 = self.counts.iter().sum();
        if total == 0 {
            return;
        }
        let counters = &self.keys.coordinator.counters;
        let mean = self.keys.now().saturating_sub(self.began) / total;
        for (method, count) in METHODS.into_iter().zip(self.counts).filter(|(_, count)| *count > 0) {
            counters.durations().add_many(method, true, mean, count);
        }
        counters.add_reads(self.counts[0].into());
        counters.add_writes((total - self.counts[0]).into());
    }
}
