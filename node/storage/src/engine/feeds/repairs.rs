//! Remembers which records have recently changed without a log entry, by merging a peer's copy. A reader of states
//! cannot wait for the entries of such changes, because they may have been lost with their node.

use std::collections::{BTreeMap, VecDeque};

use sojourn_model::session::{Key, Partition};

use super::Feeds;

const REMEMBERED_REPAIRS_MAX: usize = 4_096;

/// The latest repairs, which are numbered from 1.
#[derive(Debug, Default)]
pub(in crate::engine) struct RepairHistory {
    keys: VecDeque<Key>,
    forgotten_count: u64,
    last_forgotten_by_partition: BTreeMap<Partition, u64>,
}

impl RepairHistory {
    pub(in crate::engine) fn push(&mut self, key: Key, partition_count: u32) {
        if self.keys.len() == REMEMBERED_REPAIRS_MAX
            && let Some(oldest) = self.keys.pop_front()
        {
            self.forgotten_count += 1;
            self.last_forgotten_by_partition.insert(oldest.partition(partition_count), self.forgotten_count);
        }
        self.keys.push_back(key);
    }

    fn read(&self, position: &mut Option<u64>) -> (Vec<Key>, Vec<Partition>) {
        let after =
            position.replace(self.forgotten_count + self.keys.len() as u64).unwrap_or(self.forgotten_count);
        let keys = self.keys.iter().skip(after.saturating_sub(self.forgotten_count) as usize);
        let forgotten = self.last_forgotten_by_partition.iter().filter(|(_, last)| **last > after);
        (keys.copied().collect(), forgotten.map(|(partition, _)| *partition).collect())
    }
}

impl Feeds {
    /// Returns the records that were repaired after `position`, and the partitions for which that list is
    /// incomplete. Advances `position`, which is `None` at first.
    pub fn read_repaired_keys(&self, position: &mut Option<u64>) -> (Vec<Key>, Vec<Partition>) {
        self.shared.repair_history.lock().read(position)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reader_gets_each_repair_or_its_partition() {
        let (mut history, mut position) = (RepairHistory::default(), None);
        let (first, later) = (Key([1; 16]), Key([200; 16]));
        history.push(later, 256);
        assert_eq!(history.read(&mut position), (vec![later], vec![]));
        history.push(first, 256);
        (0..REMEMBERED_REPAIRS_MAX).for_each(|_| history.push(later, 256));
        assert_eq!(
            history.read(&mut position),
            (vec![later; REMEMBERED_REPAIRS_MAX], vec![first.partition(256)])
        );
        assert_eq!(history.read(&mut position), (vec![], vec![]));
    }
}
