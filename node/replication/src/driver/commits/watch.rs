//! Records the commits of several keys that this node stages while a scan runs.

use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use sojourn_model::session::Key;

/// The keys that one watch can record. One commit has at most half as many.
const KEYS_MAX: usize = 1 << 17;

/// The keys that one commit writes.
pub type CommitKeys = Arc<[Key]>;

#[derive(Default)]
struct Recording {
    commits: Vec<CommitKeys>,
    key_count: usize,
}

/// Records until it is dropped.
#[derive(Default)]
pub struct CommitWatch(Arc<Mutex<Recording>>);

impl CommitWatch {
    /// Returns the number of recorded commits.
    #[must_use]
    pub fn position(&self) -> usize {
        self.0.lock().commits.len()
    }

    /// Returns the commits from `position` on, in the order of their staging. Returns `None` if there were too many to record.
    #[must_use]
    pub fn commits_from(&self, position: usize) -> Option<Vec<CommitKeys>> {
        let recording = self.0.lock();
        (recording.key_count <= KEYS_MAX).then(|| recording.commits.iter().skip(position).cloned().collect())
    }
}

#[derive(Default)]
pub(super) struct Watches(Vec<Weak<Mutex<Recording>>>);

impl Watches {
    pub(super) fn add(&mut self, staged: CommitKeys) -> CommitWatch {
        let watch = CommitWatch::default();
        if staged.len() > 1 {
            *watch.0.lock() = Recording { key_count: staged.len(), commits: vec![staged] };
        }
        self.0.retain(|watch| watch.strong_count() > 0);
        self.0.push(Arc::downgrade(&watch.0));
        watch
    }

    pub(super) fn record(&mut self, keys: impl ExactSizeIterator<Item = Key>) {
        self.0.retain(|watch| watch.strong_count() > 0);
        if self.0.is_empty() || keys.len() < 2 {
            return;
        }
        let keys: CommitKeys = keys.collect();
        for recording in self.0.iter().filter_map(Weak::upgrade) {
            let mut recording = recording.lock();
            recording.key_count += keys.len();
            if recording.key_count <= KEYS_MAX {
                recording.commits.push(keys.clone());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn watch_that_misses_a_commit_returns_none() {
        let mut watches = Watches::default();
        let watch = watches.add([Key([1; 16]), Key([2; 16])].into());
        watches.record([Key([3; 16])].into_iter());
        watches.record(std::iter::repeat_n(Key([4; 16]), KEYS_MAX - 2));
        assert_eq!((watch.position(), watch.commits_from(1).map(|commits| commits.len())), (2, Some(1)));
        watches.record([Key([5; 16]), Key([6; 16])].into_iter());
        assert_eq!(watch.commits_from(0), None);
    }
}
