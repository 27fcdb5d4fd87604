//! An in-memory disk for simulations. It tracks visible and durable data separately, and supports fault
//! injection.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};

use super::{Batch, Change, KeyValuePair, Store, StoreError, Tree};

type DiskContents = BTreeMap<(Tree, Vec<u8>), Vec<u8>>;

/// The disk of a simulated node. It survives the node's crashes, and tests use it to inject faults. Clones
/// refer to the same disk.
#[derive(Clone, Default)]
pub struct SimDisk {
    state: Arc<Mutex<DiskState>>,
}

/// An open handle to a [`SimDisk`]. It becomes invalid when the disk crashes or is opened again.
pub struct SimStore {
    disk: SimDisk,
    disk_generation_at_open: u64,
}

/// The kind of a simulated crash, which determines how much unsynced data survives.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Crash {
    /// The crash loses all data that was not synced to disk, so it leaves no partial (torn) writes.
    Clean,
    /// The crash loses a random number of the newest unsynced write batches, from none to all. The
    /// replication log loses a separate random number of its unsynced changes.
    Torn {
        /// The random seed that determines how much unsynced data survives the crash.
        seed: u64,
    },
}

#[derive(Default)]
struct DiskState {
    /// The data that reads see, including unsynced changes.
    contents_including_unsynced: DiskContents,
    durable_contents: DiskContents,
    unsynced_batches: Vec<Batch>,
    /// The unsynced changes to the log, which is synced separately from the other trees.
    unsynced_log_changes: Vec<Change>,
    /// A counter that increases each time the disk is opened or crashes. A `SimStore` handle is valid only
    /// while it has the current value.
    open_and_crash_count: u64,
    sync_error: Option<StoreError>,
    injected_faults: InjectedFaults,
}

#[derive(Default)]
struct InjectedFaults {
    should_fail_next_sync: bool,
    should_fail_all_io: bool,
    capacity_bytes: Option<u64>,
}

impl SimDisk {
    /// Creates an empty disk.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Opens the disk and returns a new handle. From now on, operations on earlier handles fail.
    #[must_use]
    pub fn open(&self) -> SimStore {
        let mut state = self.state.lock();
        state.open_and_crash_count += 1;
        state.sync_error = None;
        SimStore { disk: self.clone(), disk_generation_at_open: state.open_and_crash_count }
    }

    /// Simulates a power loss. `crash` determines how many unsynced batches and log changes survive. The
    /// newest are lost first, and a batch is never partly kept.
    pub fn crash(&self, crash: Crash) {
        let mut state = self.state.lock();
        let unsynced = std::mem::take(&mut state.unsynced_batches);
        let log = std::mem::take(&mut state.unsynced_log_changes);
        let (surviving_batches, surviving_log_changes) = match crash {
            Crash::Clean => (0, 0),
            Crash::Torn { seed } => {
                let mut rng = StdRng::seed_from_u64(seed);
                (rng.random_range(0..=unsynced.len()), rng.random_range(0..=log.len()))
            }
        };
        let changes = unsynced.into_iter().take(surviving_batches).flat_map(|batch| batch.changes);
        apply_changes(
            &mut state.durable_contents,
            changes.chain(log.into_iter().take(surviving_log_changes)),
        );
        state.contents_including_unsynced = state.durable_contents.clone();
        state.injected_faults.should_fail_next_sync = false;
        state.open_and_crash_count += 1;
    }

    /// Injects a fault that makes the next sync fail. All writes and syncs after it also fail, until the disk
    /// is reopened. If the disk crashes before the next sync, the fault is canceled.
    pub fn fail_next_sync(&self) {
        self.state.lock().injected_faults.should_fail_next_sync = true;
    }

    /// Sets whether all reads and writes fail.
    pub fn set_failing(&self, failing: bool) {
        self.state.lock().injected_faults.should_fail_all_io = failing;
    }

    /// Sets the disk's capacity in bytes. Batches that would exceed it are rejected. `None` removes the
    /// limit.
    pub fn set_capacity_bytes(&self, bytes_max: Option<u64>) {
        self.state.lock().injected_faults.capacity_bytes = bytes_max;
    }

    /// Flips one bit of a stored value, to simulate corruption. `bit` is taken modulo the value's length in
    /// bits. Returns false if the value is missing or empty.
    pub fn flip_bit(&self, tree: Tree, key: &[u8], bit: usize) -> bool {
        let mut state = self.state.lock();
        let location = (tree, key.to_vec());
        let flipped = flip_stored_bit(&mut state.contents_including_unsynced, &location, bit);
        flip_stored_bit(&mut state.durable_contents, &location, bit) || flipped
    }

    /// Returns an independent copy of the disk's current contents, like a disk snapshot. All data in the copy
    /// is durable.
    #[must_use]
    pub fn copy(&self) -> Self {
        let contents_including_unsynced = self.state.lock().contents_including_unsynced.clone();
        let state = DiskState {
            durable_contents: contents_including_unsynced.clone(),
            contents_including_unsynced,
            ..DiskState::default()
        };
        Self { state: Arc::new(Mutex::new(state)) }
    }

    /// Returns a copy of this disk, except that the contents of `tree` are taken from the disk `other`.
    #[must_use]
    pub fn copy_replacing_tree(&self, tree: Tree, other: &Self) -> Self {
        let copy = self.copy();
        let other_contents = other.state.lock().contents_including_unsynced.clone();
        {
            let mut state = copy.state.lock();
            state.contents_including_unsynced.retain(|(entry_tree, _), _| *entry_tree != tree);
            state
                .contents_including_unsynced
                .extend(other_contents.into_iter().filter(|((entry_tree, _), _)| *entry_tree == tree));
            state.durable_contents = state.contents_including_unsynced.clone();
        }
        copy
    }

    /// Returns the keys that currently exist in `tree`, in ascending order.
    #[must_use]
    pub fn keys(&self, tree: Tree) -> Vec<Vec<u8>> {
        let state = self.state.lock();
        let tree_entries = state
            .contents_including_unsynced
            .range((tree, Vec::new())..)
            .take_while(|((entry_tree, _), _)| *entry_tree == tree);
        tree_entries.map(|((_, key), _)| key.clone()).collect()
    }

    /// Returns the total size of the disk's keys and values, in bytes.
    #[must_use]
    pub fn used_bytes(&self) -> u64 {
        total_bytes(&self.state.lock().contents_including_unsynced)
    }

    /// Returns the number of unsynced batches plus unsynced log changes, all of which a crash could lose.
    #[must_use]
    pub fn unsynced_write_count(&self) -> usize {
        let state = self.state.lock();
        state.unsynced_batches.len() + state.unsynced_log_changes.len()
    }
}

impl SimStore {
    /// Runs `use_disk` on the disk's state. Fails instead if the disk has crashed or was reopened since this
    /// handle was created, or if all I/O is set to fail.
    fn with_disk_state<T>(
        &self,
        operation: &'static str,
        use_disk: impl FnOnce(&mut DiskState) -> Result<T, StoreError>,
    ) -> Result<T, StoreError> {
        let mut state = self.disk.state.lock();
        if state.open_and_crash_count != self.disk_generation_at_open {
            return Err(simulated_io_error(operation, "the simulated disk was detached"));
        }
        if state.injected_faults.should_fail_all_io {
            return Err(simulated_io_error(operation, "simulated I/O error"));
        }
        use_disk(&mut state)
    }
}

impl Store for SimStore {
    fn get(&self, tree: Tree, key: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
        self.with_disk_state("reading", |state| {
            Ok(state.contents_including_unsynced.get(&(tree, key.to_vec())).cloned())
        })
    }

    fn apply(&self, batch: Batch) -> Result<(), StoreError> {
        self.with_disk_state("writing", |state| {
            state.check_no_earlier_sync_failure()?;
            let is_log_batch = batch.is_log_batch()?;
            state.check_batch_fits(&batch)?;
            apply_changes(&mut state.contents_including_unsynced, batch.changes.iter().cloned());
            if is_log_batch {
                state.unsynced_log_changes.extend(batch.changes);
            } else {
                state.unsynced_batches.push(batch);
            }
            Ok(())
        })
    }

    fn scan(
        &self,
        tree: Tree,
        from: &[u8],
        to: &[u8],
        items_max: usize,
    ) -> Result<Vec<KeyValuePair>, StoreError> {
        if from >= to {
            return Ok(Vec::new());
        }
        let range = (tree, from.to_vec())..(tree, to.to_vec());
        self.with_disk_state("scanning", |state| {
            let entries = state.contents_including_unsynced.range(range).take(items_max);
            Ok(entries.map(|((_, key), value)| (key.clone(), value.clone())).collect())
        })
    }

    fn last_before(&self, tree: Tree, to: &[u8]) -> Result<Option<KeyValuePair>, StoreError> {
        let range = (Bound::Included((tree, Vec::new())), Bound::Excluded((tree, to.to_vec())));
        if to.is_empty() {
            return Ok(None);
        }
        self.with_disk_state("scanning", |state| {
            let last = state.contents_including_unsynced.range(range).next_back();
            Ok(last.map(|((_, key), value)| (key.clone(), value.clone())))
        })
    }

    fn sync(&self) -> Result<(), StoreError> {
        self.with_disk_state("syncing", |state| {
            state.fail_sync_if_injected()?;
            let unsynced = std::mem::take(&mut state.unsynced_batches);
            apply_changes(&mut state.durable_contents, unsynced.into_iter().flat_map(|batch| batch.changes));
            Ok(())
        })
    }

    fn sync_log(&self) -> Result<(), StoreError> {
        self.with_disk_state("syncing", |state| {
            state.fail_sync_if_injected()?;
            apply_changes(&mut state.durable_contents, std::mem::take(&mut state.unsynced_log_changes));
            Ok(())
        })
    }

    fn disk_bytes(&self) -> Result<u64, StoreError> {
        self.with_disk_state("measuring", |state| Ok(total_bytes(&state.contents_including_unsynced)))
    }
}

impl DiskState {
    fn check_no_earlier_sync_failure(&self) -> Result<(), StoreError> {
        self.sync_error.clone().map_or(Ok(()), Err)
    }

    fn fail_sync_if_injected(&mut self) -> Result<(), StoreError> {
        self.check_no_earlier_sync_failure()?;
        if std::mem::take(&mut self.injected_faults.should_fail_next_sync) {
            let error = simulated_io_error("syncing", "simulated sync failure");
            self.sync_error = Some(error.clone());
            return Err(error);
        }
        Ok(())
    }

    fn check_batch_fits(&self, batch: &Batch) -> Result<(), StoreError> {
        let Some(bytes_max) = self.injected_faults.capacity_bytes else { return Ok(()) };
        let added: u64 = batch
            .changes
            .iter()
            .map(|(_, key, value)| match value {
                Some(value) => (key.len() + value.len()) as u64,
                None => 0,
            })
            .sum();
        if added > 0 && total_bytes(&self.contents_including_unsynced) + added > bytes_max {
            return Err(simulated_io_error("writing", "no space left on the simulated disk"));
        }
        Ok(())
    }
}

fn apply_changes(contents: &mut DiskContents, changes: impl IntoIterator<Item = Change>) {
    for (tree, key, value) in changes {
        match value {
            Some(value) => contents.insert((tree, key), value),
            None => contents.remove(&(tree, key)),
        };
    }
}

fn flip_stored_bit(contents: &mut DiskContents, location: &(Tree, Vec<u8>), bit: usize) -> bool {
    let Some(value) = contents.get_mut(location) else { return false };
    let bits = value.len() * 8;
    let Some(bit) = bit.checked_rem(bits) else { return false };
    value.get_mut(bit / 8).map(|byte| *byte ^= 1 << (bit % 8)).is_some()
}

fn total_bytes(contents: &DiskContents) -> u64 {
    contents.iter().map(|((_, key), value)| (key.len() + value.len()) as u64).sum()
}

fn simulated_io_error(operation: &'static str, detail: &str) -> StoreError {
    StoreError::Io { doing: operation, detail: detail.to_owned() }
}
