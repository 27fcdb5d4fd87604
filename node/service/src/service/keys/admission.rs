//! Ranks Redis requests for the admission gate and the growth guard.

use std::sync::Arc;

use sojourn_base::status::Failure;
use sojourn_base::telemetry::RequestMethod;
use sojourn_model::command::{RedisKeyAction, RedisKeyCreationCause, RedisKeyWrite};
use sojourn_model::internal::late_delete::NO_LOGOUT_RULE_CODE;

use super::RedisKeyService;
use super::write::metrics_label_for_write;
use crate::admission::{AdmissionGate, Growth, added_bytes};
use crate::coordinator::PartitionLocation;

/// A smaller key without a logout rule counts as a lock or a counter, which the pages of existing sessions need.
const SESSION_BYTES_MIN: usize = 128;
const SMALL_UPDATE_BYTES_MAX: usize = 256;

impl RedisKeyService {
    /// Unstable.
    #[doc(hidden)]
    pub fn admission_gate(&self) -> &Arc<AdmissionGate> {
        &self.coordinator.gate
    }

    /// Unstable. Returns whether this node would store the key, and has no record of it.
    #[doc(hidden)]
    pub fn is_unknown_key(&self, namespace: &str, name: &[u8]) -> bool {
        let key = self.record_key(namespace, name);
        let engine = &self.coordinator.engine;
        matches!(engine.try_read_record_from_cache(key), Some(None))
            && self.session_id_hash_secrets.alternate_secrets.is_empty()
            && matches!(
                self.coordinator.locate_partition(engine.partition_for_key(&key)),
                PartitionLocation::Here
            )
    }

    /// Admits or rejects the writes of one commit together.
    pub(super) fn check_growth<'w>(
        &self,
        writes: impl Iterator<Item = &'w RedisKeyWrite> + Clone,
    ) -> Result<(), Failure> {
        self.coordinator.growth.check(|| {
            let is_delete = |write: &RedisKeyWrite| metrics_label_for_write(write) == RequestMethod::Revoke;
            let others = writes.clone().filter(|write| !is_delete(write)).filter_map(growth_of);
            let growth = others.min_by_key(|growth| (*growth != Growth::Login, *growth))?;
            if !writes.into_iter().any(is_delete) {
                return Some(growth);
            }
            // This is a logout, unless it moves the content, which then needs space twice.
            (growth != Growth::SmallUpdate).then_some(Growth::Update)
        })
    }
}

fn growth_of(write: &RedisKeyWrite) -> Option<Growth> {
    let bytes = added_bytes(&write.changes);
    let growth = match &write.action {
        RedisKeyAction::CreateOrReplace(birth) => {
            let is_session =
                birth.redis_after_delete_rule_code > NO_LOGOUT_RULE_CODE || bytes >= SESSION_BYTES_MIN;
            let is_new = birth.creation_cause == RedisKeyCreationCause::WriteToAbsentKey;
            if is_new && is_session { Growth::of_creation(&write.changes) } else { Growth::Update }
        }
        _ => Growth::of_update(&write.changes)?,
    };
    Some(if growth == Growth::Update && bytes <= SMALL_UPDATE_BYTES_MAX {
        Growth::SmallUpdate
    } else {
        growth
    })
}
