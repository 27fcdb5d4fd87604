//! Checks the data format version, which determines the releases that can open a data directory.

use super::keys::{FORMAT_VERSION, FormatVersion, MetaValue};
use super::{Batch, Store, StoreError};

/// The format of a data directory that has no stored version, as written by the first releases.
const UNNAMED: u32 = 1;

/// Checks that this release supports the store's data format, and marks older data with the current format
/// version. Data from a newer release is rejected without being modified.
///
/// # Errors
/// Fails if the data has a newer format, or if the disk fails.
pub fn claim_format(store: &dyn Store) -> Result<(), StoreError> {
    let FormatVersion(found) = FormatVersion::get(store)?.unwrap_or(FormatVersion(UNNAMED));
    if found > FORMAT_VERSION {
        let detail = format!(
            "a newer release wrote it in format {found}, but this release supports formats up to \
             {FORMAT_VERSION}; run the newer release"
        );
        return Err(StoreError::Unusable { detail });
    }
    if found < FORMAT_VERSION {
        let mut batch = Batch::default();
        FormatVersion(FORMAT_VERSION).put(&mut batch);
        store.apply(batch)?;
        store.sync()?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::SimDisk;

    fn marked(store: &dyn Store, version: u32) {
        let mut batch = Batch::default();
        FormatVersion(version).put(&mut batch);
        store.apply(batch).unwrap();
    }

    #[test]
    fn data_that_names_no_format_is_taken_over_and_named() {
        let store = SimDisk::new().open();
        claim_format(&store).unwrap();
        assert_eq!(FormatVersion::get(&store).unwrap(), Some(FormatVersion(FORMAT_VERSION)));
        claim_format(&store).unwrap();
    }

    #[test]
    fn data_of_a_newer_release_is_refused_and_stays_as_it_is() {
        let store = SimDisk::new().open();
        marked(&store, FORMAT_VERSION + 1);
        let refusal = claim_format(&store).unwrap_err().to_string();
        assert!(refusal.contains("a newer release"), "{refusal}");
        assert_eq!(FormatVersion::get(&store).unwrap(), Some(FormatVersion(FORMAT_VERSION + 1)));
    }
}
