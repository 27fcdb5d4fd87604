//! The key files of a plan that rotates keys. All nodes read the same files, but reload them at different times.

use std::path::{Path, PathBuf};

use sojourn_node::config::internal::Settings;

use crate::internal::plan::{FaultClass, Plan};

const DISK_KEY: &str = "disk.key";
const OTHER_ID_KEY: &str = "other-id.key";
const LATER_ID_KEY: &str = "later-id.key";

pub(super) fn disk_key_file(cluster_key_file: &Path) -> PathBuf {
    cluster_key_file.with_file_name(DISK_KEY)
}

/// Writes the keys that exist from the start.
pub(super) fn write_initial_keys(cluster_key_file: &Path) -> std::io::Result<()> {
    std::fs::write(disk_key_file(cluster_key_file), "d1".repeat(32))?;
    std::fs::write(cluster_key_file.with_file_name(OTHER_ID_KEY), "1d".repeat(32))
}

/// Gives the nodes of the first region a disk key, and every other cluster a second index key.
pub(super) fn configure_initial_keys(config: &mut Settings, plan: &Plan, is_in_first_region: bool) {
    if plan.fault_classes().all(|class| class != FaultClass::KeyRotation) {
        return;
    }
    let keys = &mut config.keys;
    if is_in_first_region {
        keys.disk_key_file = disk_key_file(&keys.cluster_key_file);
    }
    if plan.seed % 2 == 1 {
        keys.other_id_key_files = vec![keys.cluster_key_file.with_file_name(OTHER_ID_KEY)];
    }
}

/// Makes every node that starts from now on use another ID key, as in the rotation of earlier releases.
pub(super) fn change_id_key(cluster_key_file: &Path) -> std::io::Result<()> {
    std::fs::write(cluster_key_file.with_file_name(LATER_ID_KEY), "2d".repeat(32))
}

pub(super) fn configure_changed_id_key(config: &mut Settings) {
    let keys = &mut config.keys;
    let later_key = keys.cluster_key_file.with_file_name(LATER_ID_KEY);
    if later_key.exists() {
        keys.id_key_file = later_key;
        // Tokens that the first signing key has signed are still valid.
        keys.other_id_key_files = vec![keys.cluster_key_file.clone()];
    }
}
