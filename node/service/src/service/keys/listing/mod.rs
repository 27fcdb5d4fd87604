//! Makes a scan of a whole database atomic with respect to transactions, without delaying them.
//!
//! Every member of the in-sync set stages every commit. The scanning node records those that overlap the scan, and then reads
//! their keys again.
//!
//! If those commits have more than 131,072 keys, the reply is `TRYAGAIN`.

mod rereads;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures::stream::{self, StreamExt, TryStreamExt};
use sojourn_base::status::{Failure, Reason};
use sojourn_model::session::Key;
use sojourn_replication::core::FailoverStatus;
use sojourn_replication::internal::CommitWatch;

use self::rereads::{Rereads, Uncertainty};
use super::owner_messages::LISTED_KEYS_MAX;
use super::{CONCURRENT_KEYS_MAX, RedisKeyService, ScanResult};
use crate::access::Role;
use crate::coordinator::Deadline;
use crate::service::RequestPermit;

/// A scan in progress.
pub struct Listing<'a> {
    service: &'a RedisKeyService,
    permit: &'a RequestPermit<'a>,
    watch: CommitWatch,
    failover_status: FailoverStatus,
    /// Keys that expire later are listed, so that those with one deadline disappear together.
    started_at_ms: u64,
}

/// What replaces the scan's results for the keys of concurrent transactions.
#[derive(Default)]
pub struct ListingCorrection {
    /// The record keys whose results are outdated.
    pub changed_keys: BTreeSet<Key>,
    /// Those of them that exist.
    pub current: ScanResult,
}

impl RedisKeyService {
    /// Unstable. Call this before a scan of the permit's namespace.
    #[doc(hidden)]
    pub async fn begin_listing<'a>(&'a self, permit: &'a RequestPermit<'a>) -> Result<Listing<'a>, Failure> {
        permit.require_role(Role::Read)?;
        self.check_ready()?;
        let failover_status = self.wait_for_membership(self.default_deadline()).await?;
        Ok(Listing {
            service: self,
            permit,
            watch: self.replication.staged_keys().watch(),
            failover_status,
            started_at_ms: self.coordinator.engine.trusted_wall_ms()?,
        })
    }

    /// Unstable. Returns the number of keys in the permit's namespace.
    #[doc(hidden)]
    pub async fn count_keys_atomically(&self, permit: &RequestPermit<'_>) -> Result<u64, Failure> {
        let listing = self.begin_listing(permit).await?;
        let scanned = self.count_keys_at(permit, Some(listing.started_at_ms)).await?;
        let Some(correction) = listing.finish(scanned.key_count(), false).await? else {
            return Ok(scanned.key_count());
        };
        let outdated = scanned.record_keys.iter().filter(|key| correction.changed_keys.contains(key)).count();
        Ok(scanned.key_count() - outdated as u64 + correction.current.key_count())
    }

    /// Waits until this node has leases, under which no commit bypasses it.
    async fn wait_for_membership(&self, deadline: Deadline) -> Result<FailoverStatus, Failure> {
        loop {
            {
                let now = self.monotonic_now();
                let region = self.replication.partition_owners_and_leases(now);
                if region.has_leases(now) {
                    return Ok(region.failover_status());
                }
            }
            self.wait_before_retry(deadline).await?;
        }
    }
}

impl Listing<'_> {
    /// Returns a page like [`RedisKeyService::scan_keys`].
    ///
    /// # Errors
    /// The client lacks the `export` role, or a partition cannot be read.
    pub async fn scan_keys(&self, after: Option<Key>, records: usize) -> Result<ScanResult, Failure> {
        self.service.scan_keys_at(self.permit, after, records, Some(self.started_at_ms)).await
    }

    /// Call this after the scan, which has found `key_count` keys. Returns `None` for a database that is too large.
    ///
    /// # Errors
    /// A key cannot be read, this node has missed commits, or the transactions outpace the reads.
    pub async fn finish(
        self,
        key_count: u64,
        include_names: bool,
    ) -> Result<Option<ListingCorrection>, Failure> {
        if key_count > LISTED_KEYS_MAX as u64 {
            return Ok(None);
        }
        let correct = |deadline| self.read_changed_keys(include_names, deadline);
        self.service.coordinator.run_with_deadline(None, correct).await.map(Some)
    }

    async fn read_changed_keys(
        &self,
        include_names: bool,
        deadline: Deadline,
    ) -> Result<ListingCorrection, Failure> {
        let service = self.service;
        let namespace: &Arc<str> = &self.permit.namespace().into();
        let mut rereads = Rereads::after_scan(self.watch.position());
        let mut results = BTreeMap::new();
        loop {
            let commits = self.watch.commits_from(rereads.commit_count()).ok_or_else(|| {
                Failure::new(Reason::Overloaded, "too many transactions ran during this command; use SCAN")
            })?;
            commits.into_iter().for_each(|keys| rereads.add_commit(keys));
            let stale = rereads.stale_keys();
            if stale.is_empty() {
                break;
            }
            let read = |key| self.read_key(namespace, key, include_names, deadline);
            let mut reads = stream::iter(stale).map(read).buffer_unordered(CONCURRENT_KEYS_MAX);
            while let Some((key, uncertainty, result)) = reads.try_next().await? {
                rereads.record_read(key, uncertainty);
                results.insert(key, result);
                tokio::task::consume_budget().await;
            }
        }
        let ended_at = service.monotonic_now();
        if self.failover_status.has_failed_over(ended_at, service.wait_for_membership(deadline).await?)
            != Some(false)
        {
            return Err(Failure::new(
                Reason::NoReplica,
                "this node left its region's in-sync set during the command",
            ));
        }
        let mut correction = ListingCorrection::default();
        for (key, result) in results {
            correction.changed_keys.insert(key);
            correction.current.merge_page(result);
        }
        Ok(correction)
    }

    async fn read_key(
        &self,
        namespace: &Arc<str>,
        key: Key,
        include_names: bool,
        deadline: Deadline,
    ) -> Result<(Key, Uncertainty, ScanResult), Failure> {
        let service = self.service;
        let staged_keys = service.replication.staged_keys();
        // The replica that is read may not have staged a commit yet, so it must have retired here.
        let start = loop {
            let position = self.watch.position();
            if !staged_keys.contains(&key) {
                break position;
            }
            staged_keys.wait_until_unblocked(&key).await;
        };
        let record = service.read_record(namespace, key, false, self.permit.priority(), deadline).await?;
        let uncertainty = start..self.watch.position();
        let mut result = ScanResult::default();
        if !record.is_empty() {
            let policy = service.coordinator.load_namespace_policy_for_redis(namespace).await?;
            service
                .scan_record(
                    (namespace, &policy),
                    (key, &record),
                    self.started_at_ms,
                    include_names,
                    &mut result,
                )
                .await?;
        }
        Ok((key, uncertainty, result))
    }
}
