//! Keeps other regions from filling a region that has no room left. It takes only their logouts and expiries.
//!
//! Skipping an entry is safe. It is neither confirmed nor added to the version vector, so gossip delivers it again.

use std::sync::atomic::Ordering;
use std::time::Duration;

use sojourn_model::internal::versions::NEVER_RULE_CODE;
use sojourn_model::session::epoch::contains_any_logout;
use sojourn_model::session::{DecodeLimits, Partition, RedisKeyGeneration, ReplicaId, Session};
use sojourn_storage::engine::LogEntry;

use super::{Replication, ReplicationContext};

/// These limit the futile traffic.
pub(super) const PAUSE_AFTER_SHED_PART: Duration = Duration::from_millis(20);
const PAUSE_AFTER_SHED_TRANSFER: Duration = Duration::from_secs(5);

impl Replication {
    /// Unstable. Sets whether this region has no room for the writes of others.
    #[doc(hidden)]
    pub fn shed_remote_writes(&self, is_full: bool) {
        self.context.is_full.store(is_full, Ordering::Relaxed);
    }
}

impl ReplicationContext {
    pub(super) fn is_remote(&self, peer: ReplicaId) -> bool {
        let membership = self.membership.borrow();
        let region_of = |replica| membership.nodes.get(&replica).map(|node| &node.region);
        region_of(peer).is_some_and(|region| Some(region) != region_of(self.local_origin.replica))
    }

    pub(super) fn sheds_writes_of(&self, peer: ReplicaId) -> bool {
        self.is_full.load(Ordering::Relaxed) && self.is_remote(peer)
    }

    pub(crate) async fn check_room_for_transfer(&self, from: ReplicaId) -> Result<(), tonic::Status> {
        if !self.sheds_writes_of(from) {
            return Ok(());
        }
        tokio::time::sleep(PAUSE_AFTER_SHED_TRANSFER).await;
        Err(tonic::Status::resource_exhausted("this region has no room for more records"))
    }
}

pub(super) fn may_end_sessions(entry: &LogEntry, partition_count: u32) -> bool {
    let limits = DecodeLimits::default();
    if entry.key.partition(partition_count) == Partition::global(partition_count) {
        return entry.has_replication_priority()
            || contains_any_logout(&entry.fragment, &limits).unwrap_or(true);
    }
    Session::decode(&entry.fragment, &limits).is_ok_and(|fragment| {
        // Spring's logout keeps the content, in a key that can never be created again.
        let replaces_final_key = fragment.complete
            && fragment.birth.redis_after_delete_rule_code == NEVER_RULE_CODE
            && fragment.birth.redis_key_generation.was_deleted_since(RedisKeyGeneration::NONE);
        fragment.has_ended() || replaces_final_key
    })
}
