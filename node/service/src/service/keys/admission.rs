//! Ranks Redis requests for the admission gate and the growth guard.

use std::sync::Arc;

use sojourn_base::status::Failure;
use sojourn_base::telemetry::RequestMethod;
use sojourn_model::command::{RedisKeyAction, RedisKeyCreationCause, RedisKeyWrite};
use sojourn_model::internal::late_delete::NO_LOGOUT_RULE_CODE;

use super::RedisKeyService;
use super::accounting::metrics_label_for_write;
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
            && (!self.index_secrets.has_several() || self.has_no_other_record(namespace, name, key))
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
            let deletes = writes.clone().any(|write| matches!(write.action, RedisKeyAction::Delete { .. }));
            let growth = writes
                .filter(|write| metrics_label_for_write(write) != RequestMethod::Revoke)
                .filter_map(growth_of)
                .min_by_key(|growth| (*growth != Growth::Login, *growth))?;
            if !deletes {
                return Some(growth);
            }
            // This is a logout, unless it moves the content, which then needs space twice.
            (growth != Growth::SmallUpdate).then_some(Growth::Update)
        })
    }
}

/// Returns whether a write adds a key that may be a session. Libraries create smaller keys, such as locks and expiry
/// indexes, in order to read or end a session, and some log a user out by deleting the session and saving it again.
pub(super) fn creates_session(write: &RedisKeyWrite) -> bool {
    let RedisKeyAction::CreateOrReplace(birth) = &write.action else { return false };
    matches!(
        birth.creation_cause,
        RedisKeyCreationCause::WriteToAbsentKey | RedisKeyCreationCause::UnversionedCreation
    ) && may_be_session(birth.redis_after_delete_rule_code, added_bytes(&write.changes))
}

fn may_be_session(logout_rule_code: u8, bytes: usize) -> bool {
    logout_rule_code > NO_LOGOUT_RULE_CODE || bytes >= SESSION_BYTES_MIN
}

fn growth_of(write: &RedisKeyWrite) -> Option<Growth> {
    let bytes = added_bytes(&write.changes);
    let growth = match &write.action {
        RedisKeyAction::CreateOrReplace(birth) => {
            let is_session = may_be_session(birth.redis_after_delete_rule_code, bytes);
            match (birth.creation_cause, Growth::of_creation(&write.changes)) {
                (RedisKeyCreationCause::WriteToAbsentKey, growth)
                    if is_session || growth == Growth::Login =>
                {
                    growth
                }
                // Some libraries delete a session in order to save it again.
                (RedisKeyCreationCause::DeleteAndRecreate, _) if is_session => return Some(Growth::Update),
                _ => Growth::Update,
            }
        }
        _ => Growth::of_update(&write.changes)?,
    };
    Some(if growth == Growth::Update && bytes <= SMALL_UPDATE_BYTES_MAX {
        Growth::SmallUpdate
    } else {
        growth
    })
}
