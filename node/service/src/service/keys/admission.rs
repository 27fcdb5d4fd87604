//! Ranks Redis requests for the admission gate and the growth guard.

use std::sync::Arc;

use sojourn_base::status::Failure;
use sojourn_base::telemetry::RequestMethod;
use sojourn_model::command::{RedisKeyAction, RedisKeyCreationCause, RedisKeyWrite};
use sojourn_model::internal::late_delete::NO_LOGOUT_RULE_CODE;

use super::RedisKeyService;
use super::write::metrics_label_for_write;
use crate::admission::{AdmissionGate, Growth};
use crate::coordinator::PartitionLocation;

/// A smaller key without a logout rule counts as a lock or a counter, which the pages of existing sessions need.
const SESSION_BYTES_MIN: usize = 128;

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

    /// Admits or rejects the writes of one commit together. A commit that deletes a key may be a logout.
    pub(super) fn check_growth<'w>(
        &self,
        writes: impl Iterator<Item = &'w RedisKeyWrite> + Clone,
    ) -> Result<(), Failure> {
        self.coordinator.growth.check(|| {
            let deletes = writes.clone().any(|write| metrics_label_for_write(write) == RequestMethod::Revoke);
            writes
                .filter(|_| !deletes)
                .filter_map(growth_of)
                .min_by_key(|growth| (*growth != Growth::Login, *growth))
        })
    }
}

fn growth_of(write: &RedisKeyWrite) -> Option<Growth> {
    let RedisKeyAction::CreateOrReplace(birth) = &write.action else {
        return Growth::of_update(&write.changes);
    };
    let bytes: usize = write.changes.set_attributes.iter().map(|(_, value)| value.bytes.len()).sum();
    let is_session = birth.redis_after_delete_rule_code > NO_LOGOUT_RULE_CODE || bytes >= SESSION_BYTES_MIN;
    let is_new = birth.creation_cause == RedisKeyCreationCause::WriteToAbsentKey;
    Some(if is_new && is_session { Growth::of_creation(&write.changes) } else { Growth::Update })
}
