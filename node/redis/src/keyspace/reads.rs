//! Tracks the generation of each key that a connection last read, for the `if_seen_absent` logout rule.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use std::collections::BTreeMap;

use sojourn_model::session::Generation;
use xxhash_rust::xxh3::xxh3_128_with_seed;

/// The minimum number of recently read keys that a connection remembers. A typical web request reads only
/// one.
const KEYS_MIN: usize = 1_024;

#[derive(Debug, Default)]
pub(crate) struct Reads {
    newer: BTreeMap<u128, Generation>,
    /// The previous contents of `recent_reads`. They are dropped all at once, which avoids searching for the
    /// oldest entry.
    older: BTreeMap<u128, Generation>,
}

impl Reads {
    /// Records the generation that the connection read. `None` means that the connection saw the key absent,
    /// or deleted it.
    pub(super) fn note(&mut self, database: u32, name: &[u8], generation: Option<Generation>) {
        let id = id(database, name);
        self.older.remove(&id);
        match generation {
            Some(generation) => self.newer.insert(id, generation),
            None => self.newer.remove(&id),
        };
        if self.newer.len() >= KEYS_MIN {
            self.older = std::mem::take(&mut self.newer);
        }
    }

    pub(super) fn last(&self, database: u32, name: &[u8]) -> Option<Generation> {
        let id = id(database, name);
        self.newer.get(&id).or_else(|| self.older.get(&id)).copied()
    }
}

fn id(database: u32, name: &[u8]) -> u128 {
    xxh3_128_with_seed(name, database.into())
}
