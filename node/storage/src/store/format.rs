//! Checks the data format version, which determines the releases that can open a data directory.

use super::keys::{CLUSTER_RECORD_KEY, DISK_FORMAT_VERSION, FormatVersion, StoreMetadataValue};
use super::{Batch, Store, StoreError, Tree};

/// The format version to assume for a data directory that has no stored version, because an early release
/// created it.
const DEFAULT_FORMAT_VERSION: u32 = 1;

/// The data format of the previous release, 7983501e. Nodes write it until the upgrade is finalized, and reject older peers.
pub const PREVIOUS_DATA_FORMAT: u32 = 12;

/// Checks that this release supports the store's data format, and marks older data with the format of the previous
/// release. Data from a newer release is rejected without being modified.
///
/// # Errors
/// Fails if the data has a newer format, or if the disk fails.
pub fn check_and_upgrade_format_version(store: &dyn Store) -> Result<(), StoreError> {
    let FormatVersion(stored_version) =
        FormatVersion::get(store)?.unwrap_or(FormatVersion(DEFAULT_FORMAT_VERSION));
    if stored_version > DISK_FORMAT_VERSION {
        let detail = format!(
            "a newer release wrote it in format {stored_version}, but this release supports formats up to \
             {DISK_FORMAT_VERSION}; run the newer release"
        );
        return Err(StoreError::Unusable { detail });
    }
    if stored_version < PREVIOUS_DATA_FORMAT {
        let mut batch = Batch::default();
        FormatVersion(PREVIOUS_DATA_FORMAT).put(&mut batch);
        store.apply(batch)?;
        store.sync()?;
    }
    Ok(())
}

/// Reads the encoded cluster record. A store has none before its upgrade is finalized.
pub fn read_cluster_record(store: &dyn Store) -> Result<Option<Vec<u8>>, StoreError> {
    store.get(Tree::Meta, &CLUSTER_RECORD_KEY)
}

/// Durably stores the encoded cluster record. From then on, only releases that support `required_format` open the store.
pub fn save_cluster_record(
    store: &dyn Store,
    record: Vec<u8>,
    required_format: u32,
) -> Result<(), StoreError> {
    let mut batch = Batch::default();
    batch.put(Tree::Meta, CLUSTER_RECORD_KEY, record);
    FormatVersion(required_format).put(&mut batch);
    store.apply(batch)?;
    store.sync()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::SimDisk;

    fn write_format_version(store: &dyn Store, version: u32) {
        let mut batch = Batch::default();
        FormatVersion(version).put(&mut batch);
        store.apply(batch).unwrap();
    }

    #[test]
    fn unversioned_data_is_marked_with_previous_format() {
        let store = SimDisk::new().open();
        check_and_upgrade_format_version(&store).unwrap();
        assert_eq!(FormatVersion::get(&store).unwrap(), Some(FormatVersion(PREVIOUS_DATA_FORMAT)));
        write_format_version(&store, DISK_FORMAT_VERSION);
        check_and_upgrade_format_version(&store).unwrap();
        assert_eq!(FormatVersion::get(&store).unwrap(), Some(FormatVersion(DISK_FORMAT_VERSION)));
    }

    #[test]
    fn rejects_newer_format_without_modifying_it() {
        let store = SimDisk::new().open();
        write_format_version(&store, DISK_FORMAT_VERSION + 1);
        let message = check_and_upgrade_format_version(&store).unwrap_err().to_string();
        assert!(message.contains("a newer release"), "{message}");
        assert_eq!(FormatVersion::get(&store).unwrap(), Some(FormatVersion(DISK_FORMAT_VERSION + 1)));
    }
}
