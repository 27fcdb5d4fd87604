//! Applies small TTL refreshes at the client's node, without the owner and without waiting for replication.
//!
//! Most writes are unaffected by a refresh that they have not seen. Those that read the deadline or compare versions
//! first make every member replicate its refreshes of their keys, and leave further ones to the owner.

use std::time::Duration;

use futures::future::join_all;
use parking_lot::RwLock;
use sojourn_base::status::Failure;
use sojourn_model::command::RedisKeyWrite;
use sojourn_model::directory::period;
use sojourn_model::internal::ttl_refresh::may_be_refreshed_lazily;
use sojourn_model::session::Key;
use sojourn_replication::{Consistency, PartitionOwner};
use sojourn_storage::engine::Durability;

use super::locks::LOCK_TTL;
use super::owner_messages::{PartitionOwnerOperation, PartitionOwnerRequest};
use super::{
    KeyRequestContext, RedisFastPathContext, RedisKeyAccessMode, RedisKeyService, RedisKeyView,
    UnacknowledgedWrites,
};
use crate::access::Role;
use crate::coordinator::Deadline;
use crate::service::RequestPermit;

const PAUSE_BUCKET_COUNT: usize = 4_096;
/// Keeps a request well below the message size limit.
const KEYS_PER_PAUSE_REQUEST_MAX: usize = 8_192;

/// For each bucket of keys, the monotonic time until which their refreshes go to the owner.
pub(super) struct RefreshPauses(RwLock<Vec<Duration>>);

impl Default for RefreshPauses {
    fn default() -> Self {
        Self(RwLock::new(vec![Duration::ZERO; PAUSE_BUCKET_COUNT]))
    }
}

fn bucket_of(key: &Key) -> usize {
    u128::from_be_bytes(key.0) as usize % PAUSE_BUCKET_COUNT
}

impl RedisFastPathContext<'_> {
    /// Unstable. Runs a command like [`Self::attempt_request`] if its only effect is a small TTL refresh. The reply
    /// need not wait. Otherwise, changes nothing and returns `false`.
    #[doc(hidden)]
    pub fn attempt_lazy_refresh(
        &mut self,
        permit: &RequestPermit<'_>,
        key: Key,
        access: RedisKeyAccessMode,
        handler: impl FnOnce(&mut RedisKeyView<'_>, &KeyRequestContext<'_>) -> Option<RedisKeyWrite>,
    ) -> bool {
        let service = self.service;
        let engine = &service.coordinator.engine;
        let is_allowed = service.settings().lazy_ttl_refresh
            && self.policy.default_consistency_and_durability()
                == (Consistency::LocalOne, Durability::Buffered)
            && self.partition_ownership.may_read_locally(engine.partition_for_key(&key), self.started_at)
            && permit.require_role(Role::App).is_ok()
            && self.acquire_in_flight_slot(permit.priority()).is_ok();
        // The guard orders this refresh before or after a pause.
        let pauses = service.refresh_pauses.0.read();
        if !is_allowed || self.started_at < pauses[bucket_of(&key)] {
            return false;
        }
        let plan_write = |key_view: &mut RedisKeyView<'_>| {
            let live =
                key_view.live_key.as_ref().filter(|live| may_be_refreshed_lazily(&live.record_view))?;
            let needs_listing_renewal = !live.principal.is_empty()
                && period::must_readd_to_user_session_list(&live.record_view, self.context.now_ms);
            (!needs_listing_renewal).then(|| handler(key_view, &self.context))?
        };
        let Ok(Some(write)) = self.try_with_redis_key_state(key, access, plan_write) else { return false };
        let is_applied = engine.try_refresh_ttl(key, write, &service.write_options());
        self.lazy_refresh_count += u32::from(is_applied);
        is_applied
    }
}

impl RedisKeyService {
    /// Waits until the region has all refreshes of `keys`, and makes further ones exact for as long as a lock lasts.
    pub(super) async fn pause_lazy_refreshes(&self, keys: &[Key], deadline: Deadline) {
        for keys in keys.chunks(KEYS_PER_PAUSE_REQUEST_MAX) {
            let request = PartitionOwnerRequest {
                namespace: "".into(),
                record_keys: keys.to_vec(),
                operation: PartitionOwnerOperation::PauseRefreshes,
            };
            let members = self
                .in_sync_neighbors()
                .into_iter()
                .map(PartitionOwner::Peer)
                .chain([PartitionOwner::ThisNode]);
            // A failing member must not stop the command. Its refreshes merge if it returns.
            join_all(members.map(|member| self.send_to_partition_owner(member, request.clone(), deadline)))
                .await;
        }
    }

    pub(super) async fn pause_local_refreshes(&self, keys: &[Key]) -> Result<(), Failure> {
        let now = self.monotonic_now();
        let mut unacknowledged = UnacknowledgedWrites::default();
        unacknowledged.begin_write(&self.replication.partition_owners_and_leases(now));
        for key in keys {
            self.refresh_pauses.0.write()[bucket_of(key)] = now + LOCK_TTL;
            if self.coordinator.router.serves_partition(self.coordinator.engine.partition_for_key(key)) {
                self.make_reply_wait_for_last_write(*key, &mut unacknowledged);
            }
        }
        self.wait_until_acknowledged(unacknowledged).await
    }
}
