//! Repeats the logout of one key if its owner fails, because the client may not.
//!
//! The first request may still take effect. A second delete of the same record cannot change any later result.

use sojourn_base::status::Failure;
use sojourn_model::command::RedisKeyWrite;
use sojourn_model::session::{RedisKeyGeneration, SessionView};

use super::Transaction;
use crate::coordinator::RequestPriority;
use crate::service::keys::owner_messages::ends_key;
use crate::service::keys::record::record_version;

/// The record that a logout has read.
#[derive(Clone, Copy)]
pub(super) struct LogoutTarget {
    version: u64,
    generation: RedisKeyGeneration,
}

/// A logout whose outcome is unknown.
pub(super) struct InterruptedLogout {
    pub(super) target: LogoutTarget,
    pub(super) failure: Failure,
}

pub(super) enum Repetition {
    /// The record is unchanged, so the reply is exact.
    Exact,
    /// The key must still be deleted, but the reply may be wrong.
    Inexact,
    Stop,
}

impl Transaction<'_> {
    /// Returns `None` unless `writes` log out the only key without staging.
    pub(super) fn logout_target(&self, writes: &[(usize, RedisKeyWrite)]) -> Option<LogoutTarget> {
        let ([slot], [(_, write)]) = (&self.key_states[..], writes) else { return None };
        (ends_key(write) && !self.stages_only_write(write)).then(|| LogoutTarget {
            version: record_version(&slot.encoded_record),
            generation: write.observed_generation,
        })
    }

    /// Call this after reading the key again.
    pub(super) fn plan_repetition(&self, target: LogoutTarget) -> Repetition {
        let [slot] = &self.key_states[..] else { return Repetition::Stop };
        let is_deleted = || {
            SessionView::open(&slot.encoded_record, &self.service.coordinator.decode_limits).is_ok_and(
                |view| view.has_ended() || view.redis_key_generation().was_deleted_since(target.generation),
            )
        };
        if record_version(&slot.encoded_record) == target.version {
            Repetition::Exact
        } else if self.priority == RequestPriority::Logout && !is_deleted() {
            // Unlike a script, `DEL` does not depend on the content.
            Repetition::Inexact
        } else {
            Repetition::Stop
        }
    }
}
