//! Reads a key without a lock, as a step of a request that uses several records.

use std::sync::Arc;

use bytes::Bytes;
use futures::future::try_join_all;
use sojourn_base::status::Failure;
use sojourn_model::session::{DecodeLimits, Key, SessionView};

use super::{CommandHandlerOutcome, Transaction};
use crate::access::Role;
use crate::service::RequestPermit;
use crate::service::keys::{
    KeyRequestContext, RedisFastPathContext, RedisKeyAccessMode, RedisKeyService, RedisKeyStatus,
    RedisKeyView,
};

const READ: RedisKeyAccessMode =
    RedisKeyAccessMode { may_write: false, needs_cross_region_lookup: false, needs_locks: false };

/// A live key as it was at one moment.
pub struct KeySnapshot {
    /// The encoded record.
    pub record: Bytes,
    status: RedisKeyStatus,
    record_key: Key,
    /// Whether this node's own record decided, without the copies of other nodes or hash secrets.
    is_local: bool,
}

impl KeySnapshot {
    fn if_live(key: &RedisKeyView<'_>, is_local: bool) -> Option<Self> {
        let record = key.live_key.as_ref()?.record_view.record().clone();
        Some(Self { record, status: key.status, record_key: key.record_key, is_local })
    }

    /// Returns the key as a handler would have seen it, but without its user.
    pub fn view(&self) -> Result<RedisKeyView<'_>, Failure> {
        let view = SessionView::open(&self.record, &DecodeLimits::default())?;
        Ok(RedisKeyView {
            record_key: self.record_key,
            ..RedisKeyView::new(&self.record, view, self.status, "")
        })
    }
}

impl RedisKeyService {
    /// Unstable. Reads a key in this region, and returns `None` unless it is live. The metrics count no request.
    #[doc(hidden)]
    pub async fn read_snapshot(
        self: &Arc<Self>,
        permit: &RequestPermit<'_>,
        name: Bytes,
    ) -> Result<Option<KeySnapshot>, Failure> {
        Ok(self.read_snapshots(permit, &[name]).await?.pop().flatten())
    }

    /// Unstable. Like [`Self::read_snapshot`] for each of the keys, which it may read at different moments.
    #[doc(hidden)]
    pub async fn read_snapshots(
        self: &Arc<Self>,
        permit: &RequestPermit<'_>,
        names: &[Bytes],
    ) -> Result<Vec<Option<KeySnapshot>>, Failure> {
        permit.require_role(Role::Read)?;
        let mut snapshots: Vec<_> = names.iter().map(|_| None).collect();
        let mut waiting = Vec::new();
        {
            let batch = self.begin_batch(permit.namespace());
            for (name, snapshot) in names.iter().zip(&mut snapshots) {
                let copy = |key: &mut RedisKeyView<'_>, _: &KeyRequestContext<'_>| {
                    *snapshot = KeySnapshot::if_live(key, true);
                    None
                };
                let attempt = |batch: &RedisFastPathContext<'_>| {
                    batch.attempt_read(batch.derive_key_and_prefetch(name), READ, copy)
                };
                if batch.as_ref().map(attempt).is_none_or(|result| result.is_err()) {
                    waiting.push((name, snapshot));
                }
            }
        }
        let waiting =
            waiting.into_iter().map(|(name, snapshot)| self.wait_for_snapshot(permit, name, snapshot));
        try_join_all(waiting.map(Box::pin).collect::<Vec<_>>()).await?;
        Ok(snapshots)
    }

    /// Unstable. Returns whether the keys with these names still have the records of their snapshots. A key that has expired or
    /// was flushed may count as unchanged.
    #[doc(hidden)]
    pub async fn are_records_unchanged(
        self: &Arc<Self>,
        permit: &RequestPermit<'_>,
        snapshots: &[(Bytes, Option<KeySnapshot>)],
    ) -> Result<bool, Failure> {
        let (names, records): (Vec<_>, Vec<_>) = {
            let batch = self.begin_batch(permit.namespace());
            let is_stored = |it: &KeySnapshot| {
                it.is_local && batch.as_ref().is_some_and(|batch| batch.would_read(it.record_key, &it.record))
            };
            let in_doubt = snapshots.iter().filter(|(_, snapshot)| !snapshot.as_ref().is_some_and(is_stored));
            in_doubt.map(|(name, snapshot)| (name.clone(), snapshot.as_ref().map(|it| &it.record))).unzip()
        };
        if names.is_empty() {
            return Ok(true);
        }
        let current = self.read_snapshots(permit, &names).await?;
        Ok(current.iter().map(|it| it.as_ref().map(|it| &it.record)).eq(records))
    }

    /// Unstable. Returns whether this region stages every commit of several keys, so that reads need no locks to see it
    /// whole or not at all.
    #[doc(hidden)]
    #[must_use]
    pub fn stages_all_commits(&self) -> bool {
        self.coordinator.engine.is_upgrade_finalized()
            && self.replication.partition_owners_and_leases(self.monotonic_now()).has_all_owners()
    }

    async fn wait_for_snapshot(
        self: &Arc<Self>,
        permit: &RequestPermit<'_>,
        name: &Bytes,
        snapshot: &mut Option<KeySnapshot>,
    ) -> Result<(), Failure> {
        let copy = |keys: Vec<(&[u8], RedisKeyView<'_>)>, _: &KeyRequestContext<'_>| {
            *snapshot = keys.first().and_then(|(_, key)| KeySnapshot::if_live(key, false));
            CommandHandlerOutcome::Commit(Vec::new())
        };
        let read = |deadline| async move {
            let mut transaction =
                Transaction::new(self, permit.namespace().into(), permit.priority(), deadline);
            transaction.add_keys(vec![name.clone()])?;
            transaction.run_until_committed(permit, READ, true, copy).await
        };
        self.coordinator.run_with_priority(permit.priority(), None, read).await.map(drop)
    }
}
