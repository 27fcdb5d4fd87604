//! The data of a `tower-sessions` record, and the entry in it that this store reserves.

use std::collections::HashMap;

use serde_json::Value as Json;

/// The reserved key under which a record's data carries a copy of the session as it was loaded (the
/// baseline). This entry is never written to a node.
pub(super) const BASELINE_KEY: &str = "sojourn.loaded";

pub(super) type RecordData = HashMap<String, Json>;
