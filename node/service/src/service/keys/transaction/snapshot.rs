//! Reads a key without a lock, as a step of a request that uses several records.

use std::sync::Arc;

use bytes::Bytes;
use sojourn_base::status::Failure;
use sojourn_model::session::{DecodeLimits, Key, SessionView};

use super::{CommandHandlerOutcome, Transaction};
use crate::access::Role;
use crate::service::RequestPermit;
use crate::service::keys::{
    KeyRequestContext, RedisKeyAccessMode, RedisKeyService, RedisKeyStatus, RedisKeyView,
};

/// A live key as it was at one moment.
pub struct KeySnapshot {
    /// The encoded record.
    pub record: Bytes,
    status: RedisKeyStatus,
    record_key: Key,
}

impl KeySnapshot {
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
        permit.require_role(Role::Read)?;
        let mut snapshot = None;
        let copy = |keys: Vec<(&[u8], RedisKeyView<'_>)>, _: &KeyRequestContext<'_>| {
            snapshot = keys.first().and_then(|(_, key)| {
                Some(KeySnapshot {
                    record: key.live_key.as_ref()?.record_view.record().clone(),
                    status: key.status,
                    record_key: key.record_key,
                })
            });
            CommandHandlerOutcome::Commit(Vec::new())
        };
        let read = |deadline| async move {
            let access =
                RedisKeyAccessMode { may_write: false, needs_cross_region_lookup: false, needs_locks: false };
            let mut transaction =
                Transaction::new(self, permit.namespace().into(), permit.priority(), deadline);
            transaction.add_keys(vec![name])?;
            transaction.run_until_committed(permit, access, true, copy).await
        };
        self.coordinator.run_with_priority(permit.priority(), None, read).await?;
        Ok(snapshot)
    }
}
