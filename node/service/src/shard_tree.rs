//! How the records of a sharded collection refer to each other. The Redis front end builds the tree, and scans read it.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use bytes::Bytes;
use xxhash_rust::xxh3::xxh3_64_with_seed;

const SHARDS_PER_BRANCH: u8 = 16;
const SHARD_NAME_PREFIX: &[u8] = b"\xffsojourn:shard:";

/// The type of a collection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum CollectionKind {
    /// Its members have no scores.
    Set = 0,
    /// Its members have scores.
    SortedSet = 1,
}

/// A record of the tree.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ShardId {
    /// The record of the transaction's key with this index.
    Root(usize),
    /// A hidden key.
    Child(u128),
}

impl ShardId {
    /// Reverses [`Self::name`].
    #[inline]
    #[must_use]
    pub fn from_name(name: &[u8]) -> Option<Self> {
        Some(Self::Child(u128::from_be_bytes(name.strip_prefix(SHARD_NAME_PREFIX)?.try_into().ok()?)))
    }

    /// Returns the hidden key that stores a child.
    #[must_use]
    pub fn name(self) -> Option<Bytes> {
        let Self::Child(id) = self else { return None };
        Some([SHARD_NAME_PREFIX, &id.to_be_bytes()].concat().into())
    }
}

/// The shards that take a full record's further members.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Branch {
    /// The type of the members below it.
    pub kind: CollectionKind,
    /// Random, so that a new key never finds old shards.
    pub id: u128,
}

impl Branch {
    /// Returns `None` unless `bytes` is the result of [`Self::encode`].
    #[must_use]
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let (kind, id) = bytes.split_first()?;
        let kind = *[CollectionKind::Set, CollectionKind::SortedSet].get(usize::from(*kind))?;
        Some(Self { kind, id: u128::from_be_bytes(id.try_into().ok()?) })
    }

    /// Returns the set member that stores the branch in its parent.
    #[must_use]
    pub fn encode(self) -> Bytes {
        [&[self.kind as u8][..], &self.id.to_be_bytes()].concat().into()
    }

    /// Returns the child that stores `member`.
    #[must_use]
    pub fn child_for(self, member: &[u8]) -> ShardId {
        let digit = xxh3_64_with_seed(member, self.id as u64) % u64::from(SHARDS_PER_BRANCH);
        ShardId::Child(self.id ^ u128::from(digit))
    }

    /// Returns the children that the parent's `links` leave attached.
    pub fn attached_children(self, links: &[Link]) -> impl Iterator<Item = ShardId> + use<> {
        let (mut attached, mut detached) = (0_u16, 0_u16);
        for link in links {
            let mask = if link.attached_ms.is_some() { &mut attached } else { &mut detached };
            let position = u8::try_from(self.id ^ link.child).ok().filter(|it| *it < SHARDS_PER_BRANCH);
            *mask |= position.map_or(0, |position| 1 << position);
        }
        let mask = attached | !detached;
        (0..SHARDS_PER_BRANCH)
            .filter(move |position| mask >> position & 1 == 1)
            .map(move |position| ShardId::Child(self.id ^ u128::from(position)))
    }
}

/// What a parent stores about a child. The child is attached unless it has a detachment and no attachment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Link {
    /// The ID in [`ShardId::Child`].
    pub child: u128,
    /// Makes each attachment unique. `None` for the detachment.
    pub attached_ms: Option<u64>,
}

impl Link {
    /// Links share a set with the branches, which have another length.
    #[must_use]
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let (child, rest) = bytes.split_first_chunk()?;
        let attached_ms =
            if rest.is_empty() { None } else { Some(u64::from_be_bytes(rest.try_into().ok()?)) };
        Some(Self { child: u128::from_be_bytes(*child), attached_ms })
    }

    /// Returns the set member that stores the link in the parent.
    #[must_use]
    pub fn encode(self) -> Bytes {
        self.child
            .to_be_bytes()
            .into_iter()
            .chain(self.attached_ms.into_iter().flat_map(u64::to_be_bytes))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn fuzz_decoded_link_encodes_to_its_input_and_is_no_branch(
            input in vec(any::<u8>(), 14..27),
        ) {
            let link = Link::decode(&input);
            prop_assert_eq!(link.is_some(), [16, 24].contains(&input.len()));
            prop_assert!(link.is_none_or(|link| link.encode() == input && Branch::decode(&input).is_none()));
        }
    }
}
