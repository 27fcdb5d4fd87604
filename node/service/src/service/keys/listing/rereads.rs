//! Selects the keys that a scan must read again, so that it shows all of each concurrent commit or nothing of it.
//!
//! Commits are numbered in the order in which this node staged them, and time is measured in those numbers. No node applies
//! a commit before that. A read that ended earlier therefore misses it, and a read that started after it retired sees it.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use sojourn_model::session::Key;
use sojourn_replication::internal::CommitKeys;

/// The commits that a read may or may not have seen. It has seen all earlier ones on its key, and no later one.
pub(super) type Uncertainty = Range<usize>;

#[derive(Default)]
pub(super) struct Rereads {
    commits: Vec<CommitKeys>,
    commits_by_key: BTreeMap<Key, Vec<usize>>,
    scan: Uncertainty,
    reads: BTreeMap<Key, Uncertainty>,
}

impl Rereads {
    pub(super) fn after_scan(position: usize) -> Self {
        Self { scan: 0..position, ..Self::default() }
    }

    pub(super) fn commit_count(&self) -> usize {
        self.commits.len()
    }

    pub(super) fn add_commit(&mut self, keys: CommitKeys) {
        keys.iter().for_each(|key| self.commits_by_key.entry(*key).or_default().push(self.commits.len()));
        self.commits.push(keys);
    }

    pub(super) fn record_read(&mut self, key: Key, uncertainty: Uncertainty) {
        self.reads.insert(key, uncertainty);
    }

    /// Returns the keys that may miss a commit which another key may show. The reads are consistent if there are none.
    pub(super) fn stale_keys(&self) -> BTreeSet<Key> {
        let read = |key: &Key| self.reads.get(key).unwrap_or(&self.scan);
        let may_be_seen = |number: &usize| self.commits[*number].iter().any(|key| read(key).end > *number);
        let mut pending: Vec<usize> = (0..self.commits.len()).filter(may_be_seen).collect();
        let mut included: BTreeSet<usize> = pending.iter().copied().collect();
        let mut stale = BTreeSet::new();
        while let Some(number) = pending.pop() {
            for key in self.commits[number].iter().filter(|key| read(key).start <= number) {
                // The next read shows this key's later commits too. One round per commit would never catch up with them.
                if stale.insert(*key) {
                    pending.extend(self.commits_by_key[key].iter().filter(|later| included.insert(**later)));
                }
            }
        }
        stale
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    fn rename(from: u8, to: u8) -> CommitKeys {
        [Key([from; 16]), Key([to; 16])].into()
    }

    #[test]
    fn one_round_follows_a_chain_of_renames_and_ignores_other_later_commits() {
        let mut rereads = Rereads::after_scan(1);
        [rename(1, 2), rename(2, 3), rename(8, 9), rename(3, 4)]
            .into_iter()
            .for_each(|it| rereads.add_commit(it));
        assert_eq!(Vec::from_iter(rereads.stale_keys()), [1, 2, 3, 4].map(|byte| Key([byte; 16])));
        rereads.stale_keys().into_iter().for_each(|key| rereads.record_read(key, 4..4));
        rereads.add_commit(rename(4, 5));
        assert_eq!(rereads.stale_keys(), BTreeSet::new());
    }

    proptest! {
        #[test]
        fn settled_reads_show_each_commit_whole_or_not_at_all(
            mut commits in vec((0..6u8, 6..12u8), 1..30),
            mut overlaps in vec(0..3usize, 60),
        ) {
            let mut seen = BTreeMap::new();
            let scan_end = 1 + overlaps.pop().unwrap();
            let mut rereads = Rereads::after_scan(scan_end.min(commits.len()));
            let mut stage = |rereads: &mut Rereads, count| {
                let staged = commits.split_off(commits.len().saturating_sub(count));
                staged.into_iter().for_each(|(from, to)| rereads.add_commit(rename(from, to)));
            };
            stage(&mut rereads, scan_end);
            let scan = rereads.scan.clone();
            while let Some(stale) = Some(rereads.stale_keys()).filter(|keys| !keys.is_empty()) {
                for key in stale {
                    let start = rereads.commit_count();
                    stage(&mut rereads, overlaps.pop().unwrap_or_default());
                    seen.insert(key, start..rereads.commit_count());
                    rereads.record_read(key, seen[&key].clone());
                }
            }
            for (number, keys) in rereads.commits.iter().enumerate() {
                let reads = || keys.iter().map(|key| seen.get(key).unwrap_or(&scan));
                prop_assert!(reads().all(|read| read.start > number) || reads().all(|read| read.end <= number));
            }
        }
    }
}
