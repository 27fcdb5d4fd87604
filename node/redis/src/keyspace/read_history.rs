//! Tracks the generation of each key that a connection last read, for the `if_seen_absent` logout rule.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use std::collections::BTreeMap;

use sojourn_model::session::Generation;
use xxhash_rust::xxh3::xxh3_128_with_seed;

/// The minimum number of recently read keys that a connection remembers. A typical web request reads only
/// one.
const REMEMBERED_KEYS_MIN: usize = 1_024;

#[derive(Debug, Default)]
pub(crate) struct ReadHistory {
    recent_reads: BTreeMap<u128, Generation>,
    /// The previous contents of `recent_reads`. They are dropped all at once, which avoids searching for the
    /// oldest entry.
    older_reads: BTreeMap<u128, Generation>,
}

impl ReadHistory {
    /// Records the generation that the connection read. `None` means that the connection saw the key absent,
    /// or deleted it.
    pub(super) fn record_read(&mut self, database: u32, name: &[u8], generation: Option<Generation>) {
        let id = hash_key(database, name);
        self.older_reads.remove(&id);
        match generation {
            Some(generation) => self.recent_reads.insert(id, generation),
            None => self.recent_reads.remove(&id),
        };
        if self.recent_reads.len() >= REMEMBERED_KEYS_MIN {
            self.older_reads = std::mem::take(&mut self.recent_reads);
        }
    }

    pub(super) fn last_read_generation(&self, database: u32, name: &[u8]) -> Option<Generation> {
        let id = hash_key(database, name);
        self.recent_reads.get(&id).or_else(|| self.older_reads.get(&id)).copied()
    }
}

fn hash_key(database: u32, name: &[u8]) -> u128 {
    xxh3_128_with_seed(name, database.into())
}
