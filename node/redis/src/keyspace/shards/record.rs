//! The part of a collection that one record stores.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use std::sync::Arc;

use bytes::Bytes;
use sojourn_base::status::Failure;
use sojourn_model::session::{DecodeLimits, RedisKeyGeneration, SessionView};
use sojourn_service::internal::shards::{BRANCHES_SET, Branch, CollectionKind, Link, SCORED_MEMBERS_SET};
use sojourn_service::service::keys::REDIS_SET_STORAGE_NAME;

/// A scored entry ends with the time of its write and its score.
const SCORE_SUFFIX_BYTES: usize = 16;

pub(super) fn stored_set_name(kind: CollectionKind) -> &'static str {
    match kind {
        CollectionKind::Set => REDIS_SET_STORAGE_NAME,
        CollectionKind::SortedSet => SCORED_MEMBERS_SET,
    }
}

/// A member as it is stored. Concurrent writes can leave several entries for one member, of which the latest counts.
#[derive(Clone)]
pub(crate) struct Entry {
    pub(super) encoded: Bytes,
    member_len: usize,
}

impl Entry {
    pub(super) fn new(kind: CollectionKind, member: &Bytes, score: f64, written_ms: u64) -> Self {
        let encoded = match kind {
            CollectionKind::Set => member.clone(),
            CollectionKind::SortedSet => {
                [&member[..], &written_ms.to_be_bytes(), &score.to_be_bytes()].concat().into()
            }
        };
        Self { encoded, member_len: member.len() }
    }

    /// Returns the valid entries in the order of [`Self::sort_key`].
    pub(crate) fn decode_all(kind: CollectionKind, stored: Vec<Bytes>) -> Vec<Self> {
        let suffix_len = if kind == CollectionKind::Set { 0 } else { SCORE_SUFFIX_BYTES };
        let decode =
            |encoded: Bytes| Some(Self { member_len: encoded.len().checked_sub(suffix_len)?, encoded });
        let mut entries: Vec<_> =
            stored.into_iter().filter_map(decode).filter(|it| !it.score().is_nan()).collect();
        entries.sort_by(|a, b| a.sort_key().cmp(&b.sort_key()));
        entries
    }

    /// Orders entries by member, and one member's entries from the oldest to the latest.
    pub(super) fn sort_key(&self) -> (&[u8], &[u8]) {
        self.encoded.split_at(self.member_len)
    }

    pub(super) fn member(&self) -> &[u8] {
        self.sort_key().0
    }

    /// Returns 0 for a member of a set.
    pub(super) fn score(&self) -> f64 {
        self.sort_key().1.last_chunk().map_or(0.0, |bytes| f64::from_be_bytes(*bytes))
    }

    pub(super) fn written_ms(&self) -> u64 {
        self.sort_key().1.first_chunk().map_or(0, |bytes| u64::from_be_bytes(*bytes))
    }

    pub(crate) fn to_member_and_score(&self) -> (Bytes, f64) {
        (self.encoded.slice(..self.member_len), self.score())
    }
}

#[derive(Clone, Default)]
pub(super) struct Shard {
    /// `None` if the record has neither entries nor branches.
    pub(super) kind: Option<CollectionKind>,
    /// Sorted. Shared, because each run of a command starts from a copy of its snapshots.
    pub(super) entries: Arc<Vec<Entry>>,
    /// New members go to the first. There are several if regions found the record full concurrently.
    pub(super) branches: Vec<Branch>,
    pub(super) links: Vec<Link>,
    /// `None` unless the record is live.
    pub(super) record: Option<Bytes>,
    /// The index and generation of the shard among the transaction's keys. A snapshot has none, and is read-only.
    pub(super) slot: Option<(usize, RedisKeyGeneration)>,
}

impl Shard {
    pub(super) fn decode(record: Option<&Bytes>) -> Result<Self, Failure> {
        let (mut members, mut scored, mut links) = (Vec::new(), Vec::new(), Vec::new());
        let mut branches = Vec::new();
        if let Some(record) = record {
            SessionView::open(record, &DecodeLimits::default())?.for_each_set_member(|set, member| {
                if set == BRANCHES_SET.as_bytes() {
                    links.extend(Link::decode(member));
                    branches.extend(Branch::decode(member));
                } else if set == SCORED_MEMBERS_SET.as_bytes() {
                    scored.push(record.slice_ref(member));
                } else if set == REDIS_SET_STORAGE_NAME.as_bytes() {
                    members.push(record.slice_ref(member));
                }
            })?;
        }
        let (kind, entries) = match (members.is_empty(), scored.is_empty()) {
            (false, _) => (Some(CollectionKind::Set), members),
            (true, false) => (Some(CollectionKind::SortedSet), scored),
            (true, true) => (branches.first().map(|branch| branch.kind), Vec::new()),
        };
        branches.retain(|branch| Some(branch.kind) == kind);
        let entries = kind.map(|kind| Entry::decode_all(kind, entries)).unwrap_or_default();
        Ok(Self { kind, entries: Arc::new(entries), branches, links, record: record.cloned(), slot: None })
    }

    pub(super) fn entries_of(&self, member: &[u8]) -> &[Entry] {
        &self.entries[self.position_of(member)]
    }

    pub(super) fn replace(&mut self, member: &[u8], entry: Option<Entry>) {
        let position = self.position_of(member);
        Arc::make_mut(&mut self.entries).splice(position, entry);
    }

    fn position_of(&self, member: &[u8]) -> std::ops::Range<usize> {
        let start = self.entries.partition_point(|entry| entry.member() < member);
        start..start + self.entries[start..].iter().take_while(|entry| entry.member() == member).count()
    }
}

/// Returns the members of a record's sets with these names.
pub(super) fn read_sets<const N: usize>(
    record: Option<&Bytes>,
    names: [&str; N],
) -> Result<[Vec<Bytes>; N], Failure> {
    let mut sets = names.map(|_| Vec::new());
    if let Some(record) = record {
        SessionView::open(record, &DecodeLimits::default())?.for_each_set_member(|set, member| {
            if let Some(index) = names.iter().position(|name| name.as_bytes() == set) {
                sets[index].push(record.slice_ref(member));
            }
        })?;
    }
    Ok(sets)
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn fuzz_decoded_entries_and_branches_encode_to_their_input(input in vec(any::<u8>(), 0..40)) {
            let input = Bytes::from(input);
            for kind in [CollectionKind::Set, CollectionKind::SortedSet] {
                for entry in Entry::decode_all(kind, vec![input.clone()]) {
                    let (member, score) = entry.to_member_and_score();
                    prop_assert_eq!(Entry::new(kind, &member, score, entry.written_ms()).encoded, input.clone());
                }
            }
            prop_assert!(Branch::decode(&input).is_none_or(|branch| branch.encode() == input));
        }
    }
}
