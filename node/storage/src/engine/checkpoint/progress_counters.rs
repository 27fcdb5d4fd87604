//! The counters through which a checkpoint shares its progress with waiting writes.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

/// While replicated writes keep the dirty records above their limit, local writes still get the freed room
/// divided by this value. With three replicas, each local write causes two replicated ones, so a larger share
/// would overfill the neighbors.
pub(super) const LOCAL_SHARE_DIVISOR: usize = 4;

#[derive(Default)]
pub(in crate::engine) struct CheckpointProgress {
    /// Whether something waits for the running checkpoint, which must then not pause.
    pub(super) is_awaited: AtomicBool,
    /// The size of the records that are in a snapshot, but not in the store yet.
    pub(super) unwritten_bytes: AtomicUsize,
    /// Replaces a dirty limit that was just lowered, until the checkpoint has worked off the difference.
    pub(super) transitional_limit_bytes: AtomicUsize,
    /// The part of their share that local writes have not been offered yet.
    bytes_owed_to_local_writes: AtomicUsize,
    /// The limit for local writes while it is their turn, and otherwise 0.
    pub(super) local_turn_limit_bytes: AtomicUsize,
}

impl CheckpointProgress {
    pub(in crate::engine) fn transitional_limit_bytes(&self) -> usize {
        self.transitional_limit_bytes.load(Ordering::Relaxed)
    }

    pub(in crate::engine) fn local_turn_limit_bytes(&self) -> usize {
        self.local_turn_limit_bytes.load(Ordering::Relaxed)
    }

    /// Returns whether the room that one step has freed is for local writes.
    pub(super) fn is_turn_of_local_writes(&self, freed_bytes: usize) -> bool {
        let owed =
            self.bytes_owed_to_local_writes.load(Ordering::Relaxed) + freed_bytes / LOCAL_SHARE_DIVISOR;
        let remainder = owed.checked_sub(freed_bytes);
        self.bytes_owed_to_local_writes.store(remainder.unwrap_or(owed), Ordering::Relaxed);
        remainder.is_some()
    }
}
