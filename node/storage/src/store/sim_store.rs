//! An in-memory disk for simulations. It tracks visible and durable data separately, and supports fault
//! injection.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};

use super::{Batch, Change, Entry, Store, StoreError, Tree};

type Contents = BTreeMap<(Tree, Vec<u8>), Vec<u8>>;

/// The disk of a simulated node. It survives the node's crashes, and tests use it to inject faults. Clones
/// refer to the same disk.
#[derive(Clone, Default)]
pub struct SimDisk {
    state: Arc<Mutex<State>>,
}

/// An open handle to a [`SimDisk`]. It becomes invalid when the disk crashes or is opened again.
pub struct SimStore {
    disk: SimDisk,
    opening: u64,
}

/// The kind of a simulated crash, which determines how much unsynced data survives.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Crash {
    /// All unsynced data is lost.
    Clean,
    /// A random prefix of the unsynced batches survives, as does a random prefix of the unsynced log changes.
    /// Each prefix can range from nothing to everything.
    Torn {
        /// The random seed that determines how much survives.
        seed: u64,
    },
}

#[derive(Default)]
struct State {
    /// The data that reads see, including unsynced changes.
    live: Contents,
    durable: Contents,
    unsynced: Vec<Batch>,
    /// The unsynced changes to the log, which is synced separately from the other trees.
    unsynced_log: Vec<Change>,
    /// A counter that every open and crash increments, which invalidates older handles.
    opening: u64,
    failed: Option<StoreError>,
    faults: Faults,
}

#[derive(Default)]
struct Faults {
    fail_next_sync: bool,
    reads_and_writes_fail: bool,
    bytes_max: Option<u64>,
}

impl SimDisk {
    /// Creates an empty disk.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Opens the disk. Operations on earlier handles fail from now on.
    #[must_use]
    pub fn open(&self) -> SimStore {
        let mut state = self.state.lock();
        state.opening += 1;
        state.failed = None;
        SimStore { disk: self.clone(), opening: state.opening }
    }

    /// Simulates a power loss. Unsynced batches and log changes are lost, newest first, and a batch is never
    /// partly kept.
    pub fn crash(&self, crash: Crash) {
        let mut state = self.state.lock();
        let (unsynced, log) = (std::mem::take(&mut state.unsynced), std::mem::take(&mut state.unsynced_log));
        let (kept, kept_of_log) = match crash {
            Crash::Clean => (0, 0),
            Crash::Torn { seed } => {
                let mut rng = StdRng::seed_from_u64(seed);
                (rng.random_range(0..=unsynced.len()), rng.random_range(0..=log.len()))
            }
        };
        let changes = unsynced.into_iter().take(kept).flat_map(|batch| batch.changes);
        put_all(&mut state.durable, changes.chain(log.into_iter().take(kept_of_log)));
        state.live = state.durable.clone();
        state.faults.fail_next_sync = false;
        state.opening += 1;
    }

    /// Makes the next sync fail, along with all later writes and syncs until the disk is reopened. A crash
    /// before that sync cancels the fault.
    pub fn fail_next_sync(&self) {
        self.state.lock().faults.fail_next_sync = true;
    }

    /// Sets whether all reads and writes fail.
    pub fn set_failing(&self, failing: bool) {
        self.state.lock().faults.reads_and_writes_fail = failing;
    }

    /// Sets the disk's capacity in bytes. Batches that would exceed it are rejected. `None` removes the
    /// limit.
    pub fn set_bytes_max(&self, bytes_max: Option<u64>) {
        self.state.lock().faults.bytes_max = bytes_max;
    }

    /// Flips one bit of a stored value. The index `bit` wraps around at the value's length. Returns false if
    /// the value is missing or empty.
    pub fn flip_bit(&self, tree: Tree, key: &[u8], bit: usize) -> bool {
        let mut state = self.state.lock();
        let at = (tree, key.to_vec());
        let flipped = flip(&mut state.live, &at, bit);
        flip(&mut state.durable, &at, bit) || flipped
    }

    /// Returns an independent copy of the disk's current contents, like a disk snapshot. All data in the copy
    /// is durable.
    #[must_use]
    pub fn copy(&self) -> Self {
        let live = self.state.lock().live.clone();
        let state = State { durable: live.clone(), live, ..State::default() };
        Self { state: Arc::new(Mutex::new(state)) }
    }

    /// Returns a copy of this disk in which `tree` is replaced with its contents on `other`.
    #[must_use]
    pub fn copy_with(&self, tree: Tree, other: &Self) -> Self {
        let copy = self.copy();
        let theirs = other.state.lock().live.clone();
        {
            let mut state = copy.state.lock();
            state.live.retain(|(of, _), _| *of != tree);
            state.live.extend(theirs.into_iter().filter(|((of, _), _)| *of == tree));
            state.durable = state.live.clone();
        }
        copy
    }

    /// Returns the keys that currently exist in `tree`, in ascending order.
    #[must_use]
    pub fn keys(&self, tree: Tree) -> Vec<Vec<u8>> {
        let state = self.state.lock();
        let of_tree = state.live.range((tree, Vec::new())..).take_while(|((of, _), _)| *of == tree);
        of_tree.map(|((_, key), _)| key.clone()).collect()
    }

    /// Returns the total size of the disk's keys and values, in bytes.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        bytes(&self.state.lock().live)
    }

    /// Returns the number of unsynced batches plus unsynced log changes, all of which a crash could lose.
    #[must_use]
    pub fn unsynced_batches(&self) -> usize {
        let state = self.state.lock();
        state.unsynced.len() + state.unsynced_log.len()
    }
}

impl SimStore {
    /// Runs `use_disk` on the disk's state, unless this handle is stale or an I/O fault is injected.
    fn with<T>(
        &self,
        doing: &'static str,
        use_disk: impl FnOnce(&mut State) -> Result<T, StoreError>,
    ) -> Result<T, StoreError> {
        let mut state = self.disk.state.lock();
        if state.opening != self.opening {
            return Err(refused(doing, "the simulated disk was detached"));
        }
        if state.faults.reads_and_writes_fail {
            return Err(refused(doing, "simulated I/O error"));
        }
        use_disk(&mut state)
    }
}

impl Store for SimStore {
    fn get(&self, tree: Tree, key: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
        self.with("reading", |state| Ok(state.live.get(&(tree, key.to_vec())).cloned()))
    }

    fn apply(&self, batch: Batch) -> Result<(), StoreError> {
        self.with("writing", |state| {
            state.check_not_failed()?;
            let is_of_log = batch.is_of_log()?;
            state.check_space(&batch)?;
            put_all(&mut state.live, batch.changes.iter().cloned());
            if is_of_log {
                state.unsynced_log.extend(batch.changes);
            } else {
                state.unsynced.push(batch);
            }
            Ok(())
        })
    }

    fn scan(&self, tree: Tree, from: &[u8], to: &[u8], items_max: usize) -> Result<Vec<Entry>, StoreError> {
        if from >= to {
            return Ok(Vec::new());
        }
        let range = (tree, from.to_vec())..(tree, to.to_vec());
        self.with("scanning", |state| {
            let entries = state.live.range(range).take(items_max);
            Ok(entries.map(|((_, key), value)| (key.clone(), value.clone())).collect())
        })
    }

    fn last_before(&self, tree: Tree, to: &[u8]) -> Result<Option<Entry>, StoreError> {
        let range = (Bound::Included((tree, Vec::new())), Bound::Excluded((tree, to.to_vec())));
        if to.is_empty() {
            return Ok(None);
        }
        self.with("scanning", |state| {
            let last = state.live.range(range).next_back();
            Ok(last.map(|((_, key), value)| (key.clone(), value.clone())))
        })
    }

    fn sync(&self) -> Result<(), StoreError> {
        self.with("syncing", |state| {
            state.check_sync()?;
            let unsynced = std::mem::take(&mut state.unsynced);
            put_all(&mut state.durable, unsynced.into_iter().flat_map(|batch| batch.changes));
            Ok(())
        })
    }

    fn sync_log(&self) -> Result<(), StoreError> {
        self.with("syncing", |state| {
            state.check_sync()?;
            put_all(&mut state.durable, std::mem::take(&mut state.unsynced_log));
            Ok(())
        })
    }

    fn disk_bytes(&self) -> Result<u64, StoreError> {
        self.with("measuring", |state| Ok(bytes(&state.live)))
    }
}

impl State {
    fn check_not_failed(&self) -> Result<(), StoreError> {
        self.failed.clone().map_or(Ok(()), Err)
    }

    fn check_sync(&mut self) -> Result<(), StoreError> {
        self.check_not_failed()?;
        if std::mem::take(&mut self.faults.fail_next_sync) {
            let error = refused("syncing", "simulated sync failure");
            self.failed = Some(error.clone());
            return Err(error);
        }
        Ok(())
    }

    fn check_space(&self, batch: &Batch) -> Result<(), StoreError> {
        let Some(bytes_max) = self.faults.bytes_max else { return Ok(()) };
        let added: u64 = batch
            .changes
            .iter()
            .map(|(_, key, value)| match value {
                Some(value) => (key.len() + value.len()) as u64,
                None => 0,
            })
            .sum();
        if added > 0 && bytes(&self.live) + added > bytes_max {
            return Err(refused("writing", "no space left on the simulated disk"));
        }
        Ok(())
    }
}

fn put_all(contents: &mut Contents, changes: impl IntoIterator<Item = Change>) {
    for (tree, key, value) in changes {
        match value {
            Some(value) => contents.insert((tree, key), value),
            None => contents.remove(&(tree, key)),
        };
    }
}

fn flip(contents: &mut Contents, at: &(Tree, Vec<u8>), bit: usize) -> bool {
    let Some(value) = contents.get_mut(at) else { return false };
    let bits = value.len() * 8;
    let Some(bit) = bit.checked_rem(bits) else { return false };
    value.get_mut(bit / 8).map(|byte| *byte ^= 1 << (bit % 8)).is_some()
}

fn bytes(contents: &Contents) -> u64 {
    contents.iter().map(|((_, key), value)| (key.len() + value.len()) as u64).sum()
}

fn refused(doing: &'static str, detail: &str) -> StoreError {
    StoreError::Io { doing, detail: detail.to_owned() }
}
