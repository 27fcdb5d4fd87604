//! The statistics of one key family. They can be added up across nodes.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

/// A lower bound on the number of distinct items, up to 64. Each item sets one bit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct DistinctCount(u64);

impl DistinctCount {
    pub(super) fn of(item: &[u8]) -> Self {
        Self(1 << (xxh3_64(item) % u64::from(u64::BITS)))
    }

    pub(super) fn add(&mut self, other: Self) {
        self.0 |= other.0;
    }

    pub(crate) fn at_least(self) -> u32 {
        self.0.count_ones()
    }
}

/// What a key can be counted as. One key has several of these properties.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Property {
    Examined,
    /// The key was found in Redis, or a write created it.
    Created,
    /// A logout rule discards stale writes.
    Protected,
    /// The operator has set `after_delete`.
    ExplicitRule,
    /// Sojourn knows where to look for the user.
    HasUserPath,
    /// The operator has set `principal`.
    ExplicitUserPath,
    UserNamed,
    /// The name is a field of the application's own class, which may call its user something else.
    UserInferred,
    UserAnonymous,
    UserAmbiguous,
    UserUnreadable,
    /// The value has a field that applications set at a login.
    LoginMarker,
    /// One node has seen enough keys of the family to conclude that it has no related keys.
    SeveralOnOneNode,
    /// One node has created enough keys of the family to warn about them without other evidence.
    FrequentOnOneNode,
    Listed,
    TooLarge,
    UnsupportedType,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct FamilyCounts {
    properties: BTreeMap<Property, u64>,
    /// By the name that `TYPE` returns.
    pub(crate) types: BTreeMap<String, u64>,
    /// The number of keys without a named user that have one at each well-known path.
    pub(crate) user_path_matches: BTreeMap<String, u64>,
    /// The paths that a new `principal` rule must repeat, each with its rank in the order of preference.
    pub(crate) user_paths_in_use: BTreeSet<(usize, String)>,
    pub(crate) distinct_keys: DistinctCount,
    pub(super) distinct_users: DistinctCount,
    /// Whether no key was added since the table last looked for idle families.
    #[serde(skip)]
    pub(super) is_idle: bool,
}

impl FamilyCounts {
    pub(crate) fn get(&self, property: Property) -> u64 {
        self.properties.get(&property).copied().unwrap_or(0)
    }

    pub(super) fn set(&mut self, property: Property, applies: bool) {
        if applies {
            self.properties.insert(property, 1);
        }
    }

    pub(crate) fn add(&mut self, other: &Self) {
        add_counts(&mut self.properties, &other.properties);
        add_counts(&mut self.types, &other.types);
        add_counts(&mut self.user_path_matches, &other.user_path_matches);
        self.user_paths_in_use.extend(other.user_paths_in_use.iter().cloned());
        self.distinct_keys.add(other.distinct_keys);
        self.distinct_users.add(other.distinct_users);
        self.is_idle = false;
    }
}

pub(crate) fn add_counts<K: Clone + Ord>(totals: &mut BTreeMap<K, u64>, added: &BTreeMap<K, u64>) {
    for (key, count) in added {
        let total = totals.entry(key.clone()).or_default();
        *total = total.saturating_add(*count);
    }
}
