//! File I/O helpers that the store implementations share.

use std::fs::{self, File};
use std::io::{ErrorKind, Write};
use std::path::Path;

use super::StoreError;

/// Returns a function that converts an I/O error into a `StoreError` that names the failed `operation`.
pub(super) fn io_error_mapper(operation: &'static str) -> impl Fn(std::io::Error) -> StoreError {
    move |error| StoreError::Io { doing: operation, detail: error.to_string() }
}

/// Syncs a directory, so that files created, renamed or deleted in it stay that way after a power loss.
pub(super) fn sync_directory(path: &Path) -> std::io::Result<()> {
    File::open(path)?.sync_all()
}

/// Replaces a file atomically and durably, by writing a temporary file and renaming it.
pub(super) fn replace_file(directory: &Path, name: &str, content: &[u8]) -> Result<(), StoreError> {
    let replace = || {
        let temporary = directory.join(format!("{name}.next"));
        let mut file = File::create(&temporary)?;
        file.write_all(content)?;
        file.sync_all()?;
        fs::rename(temporary, directory.join(name))?;
        sync_directory(directory)
    };
    replace().map_err(|error| StoreError::Io { doing: "writing a file", detail: format!("{name}: {error}") })
}

fn if_present<T>(
    result: std::io::Result<T>,
    doing: &'static str,
    path: &Path,
) -> Result<Option<T>, StoreError> {
    match result {
        Ok(value) => Ok(Some(value)),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        Err(error) => Err(StoreError::Io { doing, detail: format!("{}: {error}", path.display()) }),
    }
}

pub(super) fn read_if_present(path: &Path) -> Result<Option<Vec<u8>>, StoreError> {
    if_present(fs::read(path), "reading a file", path)
}

/// Removes a file, or a directory and its contents.
pub(super) fn remove_if_present(path: &Path) -> Result<(), StoreError> {
    let removed = if path.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) };
    if_present(removed, "removing a file", path).map(drop)
}

/// Returns the names in a directory. A missing directory has none.
pub(super) fn list_file_names(path: &Path) -> Result<Vec<String>, StoreError> {
    let names = fs::read_dir(path).and_then(|entries| {
        entries.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned())).collect()
    });
    Ok(if_present(names, "listing a directory", path)?.unwrap_or_default())
}
