//! The layout of a pod's data volume: the node's data directory, and a record of an unfinished scale-in.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Write};
use std::path::{Path, PathBuf};

use sojourn_toolkit::error::CliError;

/// The file that contains the node's replica ID from the moment that a scale-in starts to drain it. The file
/// distinguishes that drain, which a restart must undo, from a drain that an operator requested.
const SCALE_IN_FILE: &str = "scale-in";

/// A pod's data volume.
pub(super) struct DataVolume<'a>(pub(super) &'a Path);

impl DataVolume<'_> {
    /// Returns the node's data directory. It is a subdirectory, because a node rejects unrelated files.
    pub(super) fn data_dir(&self) -> PathBuf {
        self.0.join("data")
    }

    /// Durably records that a scale-in is about to drain the node with this replica ID.
    pub(super) fn record_scale_in(&self, replica_id: u32) -> Result<(), CliError> {
        let path = self.0.join(SCALE_IN_FILE);
        let write = || {
            let mut file = tempfile::NamedTempFile::new_in(self.0)?;
            writeln!(file, "{replica_id}")?;
            file.as_file().sync_all()?;
            file.persist(&path)?;
            File::open(self.0)?.sync_all()
        };
        write().map_err(|error| CliError::from_file_error("cannot write", &path, error))
    }

    /// Returns the replica ID that [`Self::record_scale_in`] stored, if any.
    pub(super) fn unfinished_scale_in(&self) -> Result<Option<u32>, CliError> {
        let path = self.0.join(SCALE_IN_FILE);
        match fs::read_to_string(&path).and_then(|text| text.trim().parse().map_err(io::Error::other)) {
            Ok(replica_id) => Ok(Some(replica_id)),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            Err(error) => Err(CliError::from_file_error("cannot read", &path, error)),
        }
    }

    /// Durably deletes the record of the scale-in.
    pub(super) fn clear_scale_in(&self) -> Result<(), CliError> {
        let path = self.0.join(SCALE_IN_FILE);
        fs::remove_file(&path)
            .and_then(|()| File::open(self.0)?.sync_all())
            .map_err(|error| CliError::from_file_error("cannot delete", &path, error))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scale_in_is_recorded_until_it_is_cleared() {
        let dir = tempfile::tempdir().unwrap();
        let volume = DataVolume(dir.path());
        assert_eq!(volume.unfinished_scale_in().unwrap(), None);

        volume.record_scale_in(7).unwrap();
        assert_eq!(volume.unfinished_scale_in().unwrap(), Some(7));

        volume.clear_scale_in().unwrap();
        assert_eq!(volume.unfinished_scale_in().unwrap(), None);
    }

    #[test]
    fn corrupt_scale_in_record_is_an_error() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join(SCALE_IN_FILE), "seven").unwrap();
        assert!(DataVolume(dir.path()).unfinished_scale_in().is_err());
    }
}
