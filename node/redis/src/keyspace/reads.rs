//! PURE. The generation that one connection last read of each key with the rule `if_seen_absent`.

use std::collections::BTreeMap;

use sojourn_model::session::Generation;
use xxhash_rust::xxh3::xxh3_128_with_seed;

/// A connection remembers at least so many of the keys that it read last. A web request reads one.
const KEYS_MIN: usize = 1_024;

#[derive(Debug, Default)]
pub(crate) struct Reads {
    newer: BTreeMap<u128, Generation>,
    /// Forgotten as a whole, so that no read has to search for the oldest entry.
    older: BTreeMap<u128, Generation>,
}

impl Reads {
    /// `None`: the connection saw the key absent, or deleted it itself.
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
