//! Merges the versions that several exports have of one record, and selects those that a restore needs.
//!
//! A node does not store a tombstone past its retention period, so it would accept an older live version afterward. It
//! also accepts only records that a node has authenticated, so a restore cannot send the merged state itself.
//!
//! This module is pure: it uses no clock, randomness or I/O.

#[cfg(test)]
mod tests;

use super::{RedisKeyGeneration, Session};
use crate::directory::admission::{CREATOR_OF_UNKNOWN_AGE, PREVIOUS_STORE};

/// The stored code of the logout rule `never`.
pub const NEVER_RULE_CODE: u8 = 3;

/// One export's version of a record.
#[derive(Clone, Debug)]
pub struct Version {
    lineage: [u8; 16],
    state: Session,
}

impl Version {
    /// Gives the writes in `state` the IDs that they have in every cluster that was restored from `lineage`.
    #[must_use]
    pub fn new(state: Session, lineage: [u8; 16]) -> Option<Self> {
        Some(Self { state: state.with_renamed_origins(&|it| it.to_imported_origin(&lineage))?, lineage })
    }

    /// Returns whether this version wins whole, because the two must not be merged.
    fn replaces(&self, other: &Self) -> bool {
        let own = &self.state.birth;
        let others = &other.state.birth;
        if own.redis_key_generation == RedisKeyGeneration::NONE {
            // An adopted ID can be used again once its record is gone.
            return is_revoked_by_id(&self.state, &other.state)
                || self.lineage != other.lineage
                    && own.created > others.created
                    && are_unrelated(&self.state, &other.state)
                || others.redis_key_generation == RedisKeyGeneration::NONE
                    && other.state.retained_until_ms() <= own.created.wall_ms();
        }
        if self.lineage == other.lineage || own.created == others.created {
            return false;
        }
        // A rebuilt cluster may have written the key before its restore, so the generations are unrelated.
        if own.created > others.created {
            !is_stale_write(&self.state, &other.state)
        } else {
            is_stale_write(&other.state, &self.state)
        }
    }
}

/// The merge of a record's versions.
pub struct MergedVersions {
    is_session: bool,
    merged: Option<Version>,
    needed: Vec<usize>,
}

impl MergedVersions {
    /// Versions of a record in the global partition, which is no session, always describe the same user or namespace.
    #[must_use]
    pub fn new(is_session: bool) -> Self {
        Self { is_session, merged: None, needed: Vec::new() }
    }

    /// Adds the version that the caller knows by `index`. Of equal versions, only the first is needed.
    pub fn add(&mut self, index: usize, version: Version) {
        if let Some(merged) =
            self.merged.as_mut().filter(|merged| !(self.is_session && version.replaces(merged)))
        {
            if self.is_session && merged.replaces(&version) {
                return;
            }
            let before = merged.state.clone();
            merged.state.merge(version.state.clone());
            if determines(&before, &merged.state) {
                return;
            }
            if !determines(&version.state, &merged.state) {
                return self.needed.push(index);
            }
        }
        self.merged = Some(version);
        self.needed = vec![index];
    }

    /// Returns the versions that together have the effect of all.
    #[must_use]
    pub fn needed(&self) -> &[usize] {
        &self.needed
    }

    /// Returns the merged state, unless no version was added.
    #[must_use]
    pub fn into_state(self) -> Option<Session> {
        self.merged.map(|it| it.state)
    }
}

/// Returns whether `part` has the effect of `merged`. Other versions add only times to a tombstone.
fn determines(part: &Session, merged: &Session) -> bool {
    part == merged
        || part.body().is_none() && part.birth.redis_key_generation == merged.birth.redis_key_generation
}

/// Returns whether `tombstone` is from a `Revoke` of the Redis key `key`. A node that lacks the key cannot give the
/// tombstone a generation that wins the merge.
pub(crate) fn is_revoked_by_id(tombstone: &Session, key: &Session) -> bool {
    tombstone.body().is_none()
        && tombstone.birth.redis_key_generation == RedisKeyGeneration::NONE
        && key.birth.redis_key_generation != RedisKeyGeneration::NONE
        && key.birth.created < tombstone.birth.created
}

/// Returns whether two live sessions were created independently under one ID. Merging those of two clusters would give one
/// the other's user. An adoption continues the session that has its ID.
pub(crate) fn are_unrelated(first: &Session, second: &Session) -> bool {
    first.birth.created != second.birth.created
        && [first, second].iter().all(|it| {
            it.body().is_some()
                && it.birth.redis_key_generation == RedisKeyGeneration::NONE
                && ![PREVIOUS_STORE, CREATOR_OF_UNKNOWN_AGE].contains(&it.birth.created.origin)
        })
}

fn is_stale_write(later: &Session, earlier: &Session) -> bool {
    earlier.body().is_none()
        && later.body().is_some()
        && later.birth.redis_after_delete_rule_code == NEVER_RULE_CODE
}
