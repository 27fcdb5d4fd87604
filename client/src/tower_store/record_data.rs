//! The data of a `tower-sessions` record, and the entry in it that this store reserves.

use std::collections::HashMap;

use serde_json::Value as Json;

/// The reserved key under which the store embeds a snapshot of the loaded session (the baseline) in a
/// `tower-sessions` record. A save compares against the snapshot to find what changed. The snapshot is never
/// sent to a node.
pub(super) const LOADED_SESSION_SNAPSHOT_KEY: &str = "sojourn.loaded";

pub(super) type RecordData = HashMap<String, Json>;
