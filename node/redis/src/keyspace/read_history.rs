//! Tracks the generation of each key that a connection last read, for the `if_seen_absent` logout rule.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use std::collections::BTreeMap;

use sojourn_model::session::Generation;
use xxhash_rust::xxh3::xxh3_128_with_seed;

/// The minimum number of recently read keys that each connection remembers. The history is used to detect
/// that a key was deleted between the connection's read and its write. A typical web request reads only one
/// key.
const READ_HISTORY_CAPACITY_MIN: usize = 1_024;

/// The keys that one connection has recently read, each with the version (generation) that the connection
/// saw.
#[derive(Debug, Default)]
pub(crate) struct ReadHistory {
    recent_reads: BTreeMap<u128, Generation>,
    /// The keys that the connection read before those in `recent_reads`. When `recent_reads` is full, its
    /// contents replace this map. Evicting old keys in bulk is cheaper than tracking the age of each key.
    older_reads: BTreeMap<u128, Generation>,
}

impl ReadHistory {
    /// Records which generation (version) of a key the connection has read. `None` means that the connection
    /// found the key absent, or deleted it.
    pub(super) fn record_read(&mut self, database: u32, name: &[u8], generation: Option<Generation>) {
        let id = hash_key_name(database, name);
        self.older_reads.remove(&id);
        match generation {
            Some(generation) => self.recent_reads.insert(id, generation),
            None => self.recent_reads.remove(&id),
        };
        if self.recent_reads.len() >= READ_HISTORY_CAPACITY_MIN {
            self.older_reads = std::mem::take(&mut self.recent_reads);
        }
    }

    pub(super) fn last_read_generation(&self, database: u32, name: &[u8]) -> Option<Generation> {
        let id = hash_key_name(database, name);
        self.recent_reads.get(&id).or_else(|| self.older_reads.get(&id)).copied()
    }
}

fn hash_key_name(database: u32, name: &[u8]) -> u128 {
    xxh3_128_with_seed(name, database.into())
}
