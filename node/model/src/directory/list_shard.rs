//! Shards of session lists. A shard has one principal's entries for the sessions of one partition.
//!
//! It is stored in that partition, so a login, a logout and the cleanup need no other node, and the shard moves with its
//! sessions. Only reading a whole list involves all partitions.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use bytes::Bytes;

use super::SessionListEntry;
use super::erasure::hash_principal;
use super::period::PrincipalRecordLocator;
use crate::session::{Key, Partition, Session, SessionLimits, SessionState, SetMemberPresence};

/// The number of entries that all shards of a list can hold together.
const ENTRIES_PER_LIST_MAX: usize = 1 << 18;
/// Leaves room for an uneven distribution over very many partitions.
const ENTRIES_PER_SHARD_MIN: usize = 64;

/// The first byte of the reserved set's member in which an exported session carries its list entry.
const EXPORTED_ENTRY_PREFIX: u8 = 4;

/// Identifies a session list without its principal's name.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct ListId(u128);

impl ListId {
    /// Takes the result of [`hash_principal`], which is all that an erasure keeps.
    #[must_use]
    pub fn derive(secret: &[u8; 32], principal_hash: &[u8; 32]) -> Self {
        let mut id = [0; 16];
        let mut hasher = blake3::Hasher::new_keyed(secret);
        hasher.update(b"\xfflist shard").update(principal_hash).finalize_xof().fill(&mut id);
        Self(u128::from_be_bytes(id))
    }

    /// Returns the ID of the list whose global records `locator` finds.
    #[must_use]
    pub fn of(locator: PrincipalRecordLocator<'_>) -> Self {
        Self::derive(locator.secret, &hash_principal(locator.namespace, locator.principal))
    }

    /// Returns the key of the shard in `partition`, which is one of `partition_count` session partitions.
    #[must_use]
    pub fn shard_key(self, partition: Partition, partition_count: u32) -> Key {
        let partition_bits = partition_count.max(1).ilog2();
        let bits = u128::from(partition.0).rotate_right(partition_bits) | self.0 >> partition_bits;
        Key::for_list_shard(bits.to_be_bytes())
    }

    /// Returns the keys of all shards.
    pub fn shard_keys(self, partition_count: u32) -> impl Iterator<Item = Key> {
        (0..Partition::global(partition_count).0)
            .map(move |it| self.shard_key(Partition(it), partition_count))
    }
}

/// Returns the limits for adding an entry to a shard.
#[must_use]
pub fn shard_limits(partition_count: u32) -> SessionLimits {
    let limits = SessionLimits::for_policies_and_principals();
    let share = ENTRIES_PER_LIST_MAX / partition_count.max(1) as usize;
    SessionLimits { set_members_max: share.clamp(ENTRIES_PER_SHARD_MIN, limits.set_members_max), ..limits }
}

/// Stores a session's list entry in its exported state. An export cannot contain the shards themselves, because the
/// importing cluster may have another number of partitions.
pub fn attach_entry(session: &mut Session, entry: &SessionListEntry) {
    if let SessionState::Live(body) = &mut session.root {
        let member = Bytes::from([&[EXPORTED_ENTRY_PREFIX], &entry.encode()[..]].concat());
        body.reserved_set_mut().insert(member, SetMemberPresence::default());
    }
}

/// Reverses [`attach_entry`].
pub fn detach_entry(session: &mut Session) -> Option<SessionListEntry> {
    let SessionState::Live(body) = &mut session.root else { return None };
    let member = body.reserved_set()?.keys().find(|it| it.first() == Some(&EXPORTED_ENTRY_PREFIX))?.clone();
    body.reserved_set_mut().remove(&member);
    body.sets.retain(|_, members| !members.is_empty());
    SessionListEntry::decode(&member[1..])
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::session::history::{ReplicaSimulation, any_history, merge_all};
    use crate::step::testing::round_trip_fragment;

    proptest! {
        #[test]
        fn shard_is_in_its_partition(hash: [u8; 32], partition_bits in 0..=15_u32, index: u16, is_last: bool) {
            let count = 1 << partition_bits;
            let partition = Partition((if is_last { count - 1 } else { u32::from(index) % count }) as u16);
            for id in [ListId::derive(&[7; 32], &hash), ListId(u128::MAX)] {
                let key = id.shard_key(partition, count);
                prop_assert_eq!(key.partition(count), partition);
                prop_assert!(key.is_list_shard());
                prop_assert!(!key.cluster_wide_companion(0).is_list_shard());
            }
        }

        #[test]
        fn exported_entry_survives_encoding_and_leaves_no_trace(history in any_history(), device in "[a-z]{0,9}") {
            let session = merge_all(ReplicaSimulation::run(&history).states_and_fragments());
            prop_assume!(!session.has_ended());
            let entry = SessionListEntry {
                login_ms: 5, key: Key([1; 16]), deadline_ms: 9, region: "eu".into(), device: device.into(),
            };
            let mut exported = session.clone();
            attach_entry(&mut exported, &entry);
            let mut imported = round_trip_fragment(&exported);
            prop_assert_eq!(detach_entry(&mut imported), Some(entry));
            prop_assert_eq!(imported, session);
        }
    }

    #[test]
    fn lists_differ_by_principal_namespace_and_secret() {
        let ada = PrincipalRecordLocator { secret: &[7; 32], namespace: "shop", principal: "ada" };
        let others = [
            PrincipalRecordLocator { principal: "bob", ..ada },
            PrincipalRecordLocator { namespace: "bank", ..ada },
            PrincipalRecordLocator { secret: &[8; 32], ..ada },
        ];
        let key = |locator| ListId::of(locator).shard_key(Partition(3), 256);
        assert!(others.into_iter().all(|other| key(other) != key(ada)));
    }
}
