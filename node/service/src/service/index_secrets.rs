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

/// A restore can duplicate an ID that this cluster has used in the meantime. As under a single secret, the cluster's own
/// session stays, unless the backup has a final logout.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Provenance {
    Restored,
    Own,
    RestoredLogout,
}

impl Provenance {
    fn of(view: &SessionView<'_>) -> Self {
        let is_final = view.redis_key_generation() == RedisKeyGeneration::NONE
            || view.redis_after_delete_rule_code() == NEVER_RULE_CODE;
        if !view.created().origin.is_from_another_cluster() {
            Self::Own
        } else if is_final && view.revocation().is_some_and(|it| it.stamp.origin.is_from_another_cluster()) {
            Self::RestoredLogout
        } else {
            Self::Restored
        }
    }
}

/// Orders the duplicates of one ID like a merge would order their states. The highest one is the session.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Precedence {
    provenance: Provenance,
    /// A Redis delete raises it above every write that has not seen the delete.
    generation: RedisKeyGeneration,
    is_revoked: bool,
    /// The other duplicate would still accept the ID that the rotation replaced.
    is_rotated: bool,
    last_seen_ms: u64,
    key: Reverse<Key>,
}

impl Precedence {
    /// Returns `None`, which is the lowest, for an empty or corrupt record.
    pub(super) fn of(key: Key, record: &Bytes, limits: &DecodeLimits) -> Option<Self> {
        let view = SessionView::open(record, limits).ok()?;
        Some(Self {
            provenance: Provenance::of(&view),
            generation: view.redis_key_generation(),
            is_revoked: view.revocation().is_some(),
            is_rotated: !view.rotations().is_empty(),
            last_seen_ms: view.last_seen_ms(),
            key: Reverse(key),
        })
    }
}
