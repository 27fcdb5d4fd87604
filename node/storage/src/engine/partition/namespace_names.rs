//! Collects the namespaces of the global partition's records. A user's records have hashed keys, so a search for a user
//! must try each namespace.

use std::collections::BTreeSet;

use bytes::Bytes;
use parking_lot::Mutex;
use sojourn_model::session::{DecodeLimits, SessionView};

const NAMESPACES_MAX: usize = 4_096;

/// The first `NAMESPACES_MAX` namespaces that this node has seen since it started.
#[derive(Debug, Default)]
pub(super) struct NamespaceNames(Mutex<BTreeSet<String>>);

impl NamespaceNames {
    pub(super) fn add_record(&self, record: &Bytes) {
        let Ok(view) = SessionView::open(record, &DecodeLimits::default()) else { return };
        let mut names = self.0.lock();
        if names.len() < NAMESPACES_MAX && !names.contains(view.namespace()) {
            names.insert(view.namespace().to_owned());
        }
    }

    /// Returns the names, and whether all of them have fit.
    pub(super) fn snapshot(&self) -> (BTreeSet<String>, bool) {
        let names = self.0.lock();
        (names.clone(), names.len() < NAMESPACES_MAX)
    }
}
