//! The secrets that hash session IDs, and the choice among the records of one ID.
//!
//! A cluster has one secret, unless it rotated its ID key with an earlier release or has restored a backup of a cluster
//! with another one. An ID then has one possible key per secret, all in the same partition. During such a rotation, two
//! nodes could each create a record for it. All nodes choose the same one of these *duplicates*, and a logout of any of
//! them ends the session.

use std::cmp::Reverse;
use std::sync::Arc;

use arc_swap::ArcSwap;
use bytes::Bytes;
use sojourn_model::internal::versions::NEVER_RULE_CODE;
use sojourn_model::session::{DecodeLimits, Key, RedisKeyGeneration, SessionView};

use crate::coordinator::is_reason_of_indirect_logout;

/// A shared handle to the secrets with which [`Key::derive`] hashes session IDs.
#[derive(Clone)]
pub(super) struct IndexSecrets(Arc<ArcSwap<SecretList>>);

/// The secrets at one moment.
pub(super) struct SecretList {
    /// The secret that hashes the IDs of new sessions.
    pub(super) current: [u8; 32],
    /// The secrets that only find existing sessions.
    pub(super) others: Vec<[u8; 32]>,
}

impl IndexSecrets {
    pub(super) fn new((current, others): ([u8; 32], Vec<[u8; 32]>)) -> Self {
        Self(Arc::new(ArcSwap::from_pointee(SecretList { current, others })))
    }

    /// Does nothing if `secrets` is empty.
    pub(super) fn replace(&self, secrets: &[[u8; 32]]) {
        if let Some((current, others)) = secrets.split_first() {
            self.0.store(Arc::new(SecretList { current: *current, others: others.to_vec() }));
        }
    }

    /// The result must not be held across an `await`.
    #[inline]
    pub(super) fn load(&self) -> arc_swap::Guard<Arc<SecretList>> {
        self.0.load()
    }

    #[inline]
    pub(super) fn has_several(&self) -> bool {
        !self.load().others.is_empty()
    }
}

impl SecretList {
    pub(super) fn iter(&self) -> impl Iterator<Item = &[u8; 32]> {
        std::iter::once(&self.current).chain(&self.others)
    }

    /// Returns the secret from which `key` was derived, or the current secret if none matches.
    pub(super) fn secret_for_key(&self, key: &Key, namespace: &str, original_id: &str) -> [u8; 32] {
        *self
            .iter()
            .find(|secret| Key::derive(secret, namespace, original_id) == *key)
            .unwrap_or(&self.current)
    }
}

/// Sorts the records of one ID, so that the first one is the session. Empty and corrupt ones keep their order at the end.
pub(super) fn sort_duplicates<T>(
    records: &mut [(T, Bytes)],
    key_of: impl Fn(&T) -> Key,
    limits: &DecodeLimits,
) {
    let precedence = |(target, record): &(T, Bytes)| {
        SessionView::open(record, limits).ok().map(|view| Precedence::of(key_of(target), &view))
    };
    records.sort_by_key(|record| Reverse(precedence(record)));
    let Some(Ok(chosen)) = records.first().map(|(_, record)| SessionView::open(record, limits)) else {
        return;
    };
    let replaces_chosen = |(_, record): &(T, Bytes)| {
        SessionView::open(record, limits).is_ok_and(|restored| {
            is_ended_by_restored(&chosen, &restored) || is_reuse_after(&chosen, &restored)
        })
    };
    if let Some(index) = records.iter().position(replaces_chosen) {
        records.swap(0, index);
    }
}

/// As under a single secret, a backup's logout ends the cluster's own session, unless that is a reusable Redis key.
fn is_ended_by_restored(own: &SessionView<'_>, restored: &SessionView<'_>) -> bool {
    // A later logout of the restored session's user says nothing about the user of the cluster's own.
    let covers_id = restored
        .revocation()
        .is_some_and(|it| it.stamp.hlc <= own.created().hlc || !is_reason_of_indirect_logout(&it.reason));
    is_own(own) && !is_own(restored) && (is_final(own) || is_final(restored)) && covers_id
}

/// Returns whether `later` has reused the name of a Redis key that another cluster had deleted, so that their generations
/// are unrelated. That happens if a cluster with two index keys is itself restored.
fn is_reuse_after(deleted: &SessionView<'_>, later: &SessionView<'_>) -> bool {
    [deleted, later].into_iter().all(|it| !is_own(it) && !is_final(it))
        && !later.has_ended()
        && deleted.revocation().is_some_and(|it| it.stamp.hlc < later.created().hlc)
}

fn is_final(view: &SessionView<'_>) -> bool {
    view.redis_key_generation() == RedisKeyGeneration::NONE
        || view.redis_after_delete_rule_code() == NEVER_RULE_CODE
}

fn is_own(view: &SessionView<'_>) -> bool {
    !view.created().origin.is_from_another_cluster()
}

/// Orders the duplicates of one ID like a merge would order their states.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Precedence {
    /// A restore does not replace a session that this cluster has created under the same ID.
    is_own: bool,
    /// A Redis delete raises it above every write that has not seen the delete.
    generation: RedisKeyGeneration,
    is_revoked: bool,
    /// The other duplicate would still accept the ID that the rotation replaced.
    is_rotated: bool,
    last_seen_ms: u64,
    key: Reverse<Key>,
}

impl Precedence {
    fn of(key: Key, view: &SessionView<'_>) -> Self {
        Self {
            is_own: is_own(view),
            generation: view.redis_key_generation(),
            is_revoked: view.revocation().is_some(),
            is_rotated: !view.rotations().is_empty(),
            last_seen_ms: view.last_seen_ms(),
            key: Reverse(key),
        }
    }
}
