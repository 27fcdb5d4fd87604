//! The input of an assessment: the observed usage, and its source.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use std::collections::BTreeMap;

use crate::rules::families::FamilyTable;

/// Where the usage was observed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Source {
    Redis,
    /// One node, which sees only the keys that it owns, or the sum of all nodes.
    Sojourn,
}

/// The keys and commands that applications use.
#[derive(Clone, Debug, Default)]
pub(super) struct Usage {
    pub(super) families: FamilyTable,
    /// The calls of unsupported commands, and of listings that Sojourn has rejected or may reject.
    pub(super) commands: BTreeMap<String, u64>,
}
