//! Completes the logouts that have timed out, for example because a disk did not return the key's record.
//!
//! Applications rarely repeat a failed `DEL`, and a connection cannot wait for it, because its later replies would too.
//! Only sessions are deleted late. A late delete of another key could release the lock of its next holder.

mod queue;
#[cfg(test)]
mod tests;
mod worker;

use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use sojourn_base::status::{Failure, Reason};
use sojourn_config::WriteAfterDeleteRule;
use sojourn_model::session::RedisKeyGeneration;
use sojourn_model::session::hlc::timestamp_from_wall_ms;
use sojourn_service::service::RequestPermit;
use tokio::sync::Notify;

use self::queue::{Logout, Queue};
pub(super) use self::worker::complete_logouts;
use crate::keyspace::KeyContent;
use crate::rules::KeyPrefixRules;

#[derive(Default)]
pub(super) struct UnfinishedLogouts {
    queue: Mutex<Queue<Arc<Client>>>,
    added: Notify,
}

struct Client {
    permit: RequestPermit<'static>,
    database: u32,
}

/// A key at the time of a late delete.
struct StoredKey<'a> {
    content: Option<&'a KeyContent<'a>>,
    generation: RedisKeyGeneration,
    created_at_ms: Option<u64>,
}

impl UnfinishedLogouts {
    /// Takes over a logout that has ended with `failure`. Returns the failure for the client.
    pub(super) fn adopt(
        &self,
        rules: &KeyPrefixRules,
        database: u32,
        permit: &RequestPermit<'_>,
        names: &[Bytes],
        received_at_ms: u64,
        failure: Failure,
    ) -> Failure {
        let names: Vec<&[u8]> =
            names.iter().map(|name| &name[..]).filter(|name| rules.may_have_logout_rule(name)).collect();
        if names.is_empty() || !matches!(failure.reason(), Reason::TimedOut | Reason::NoReplica) {
            return failure;
        }
        if !self.add(database, permit, &names, received_at_ms) {
            return failure;
        }
        Failure::new(
            Reason::TimedOut,
            "the deadline was exceeded; this node continues to delete the sessions",
        )
    }

    /// Deletes sessions that contain a login which the session limit has rejected.
    pub(super) fn add_rejected_logins(
        &self,
        database: u32,
        permit: &RequestPermit<'_>,
        names: &[Bytes],
        now_ms: u64,
    ) {
        let names: Vec<&[u8]> = names.iter().map(|name| &name[..]).collect();
        self.add(database, permit, &names, now_ms);
    }

    /// Returns whether the keys fit in the queue.
    fn add(&self, database: u32, permit: &RequestPermit<'_>, names: &[&[u8]], received_at_ms: u64) -> bool {
        let client = Arc::new(Client { permit: permit.for_continuation(), database });
        let fits = self.queue.lock().add(&client, names, received_at_ms);
        self.added.notify_one();
        fits
    }
}

impl<C> Logout<C> {
    fn applies_to(&self, key: &StoredKey<'_>, rules: &KeyPrefixRules) -> bool {
        let received = RedisKeyGeneration {
            major_version_hlc: timestamp_from_wall_ms(self.received_at_ms),
            minor_version: 0,
        };
        // Whatever follows a later delete belongs to a new login.
        if key.generation.was_deleted_since(received) {
            return false;
        }
        // The tombstone keeps an absent session from arriving later.
        let Some(content) = key.content else { return true };
        match (content, rules.logout_rule(&self.name, content)) {
            (KeyContent::Set(_) | KeyContent::SortedSet(_), _) | (_, WriteAfterDeleteRule::Always) => false,
            // A configured prefix may also cover locks. A newer key belongs to the next holder, or to a new login.
            (KeyContent::String(_), WriteAfterDeleteRule::IfSeenAbsent) => {
                key.created_at_ms.is_none_or(|at_ms| at_ms <= self.received_at_ms)
            }
            _ => true,
        }
    }
}
