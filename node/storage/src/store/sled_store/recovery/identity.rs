//! Keeps a second copy of the trees that no peer can supply: the node's identity, its data keys and its Raft state.

use std::path::Path;

use super::super::batch_file;
use super::super::segments::{SegmentLog, StoredValue};
use crate::store::files::{read_if_present, replace_file};
use crate::store::{Batch, StoreError, Tree};

pub(in crate::store) const FILE_NAME: &str = "IDENTITY";
pub(in crate::store) const TREES: [Tree; 2] = [Tree::Meta, Tree::Raft];
const PREFIX: batch_file::Prefix = *b"SjIdent9";

/// Saves the trees. Call this after syncing them and before reporting that, so that the copy has every Raft vote and
/// incarnation that the node has acted on.
pub(in crate::store) fn save(directory: &Path, segments: &SegmentLog) -> Result<(), StoreError> {
    let mut batch = Batch::default();
    for tree in TREES {
        for (key, value) in segments.scan(tree, &[], None, usize::MAX)? {
            let StoredValue::Intact(value) = value else { return Err(both_copies_lost(directory)) };
            batch.put(tree, key, value);
        }
    }
    replace_file(directory, FILE_NAME, &batch_file::encode(PREFIX, &batch))
}

/// Returns a batch that replaces the trees in a repaired database with the copy, unless they are known to be intact.
pub(super) fn restoration(
    directory: &Path,
    segments: &SegmentLog,
    has_all_key_lists: bool,
) -> Result<Batch, StoreError> {
    let mut batch = Batch::default();
    let mut is_intact = has_all_key_lists;
    for tree in TREES {
        for (key, value) in segments.scan(tree, &[], None, usize::MAX)? {
            is_intact &= matches!(value, StoredValue::Intact(_));
            batch.remove(tree, key);
        }
    }
    if is_intact {
        return Ok(Batch::default());
    }
    let file = read_if_present(&directory.join(FILE_NAME))?.unwrap_or_default();
    let Some((PREFIX, copy)) = batch_file::decode(&file) else { return Err(both_copies_lost(directory)) };
    batch.changes.extend(copy.changes);
    Ok(batch)
}

fn both_copies_lost(directory: &Path) -> StoreError {
    StoreError::Corrupt {
        place: directory.display().to_string(),
        detail: format!(
            "both the database and the file {FILE_NAME} are corrupt; move the directory away, and run \
             `sojourn node replace` with this node's name"
        ),
    }
}
