//! File I/O helpers that the store implementations share.

use std::fs::{self, File};
use std::io::{ErrorKind, IoSlice, Write};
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

/// Writes all of `parts` to `out`. This replaces `Write::write_all_vectored`, which is not in stable Rust.
pub(super) fn write_all_vectored(mut out: impl Write, mut parts: &mut [IoSlice<'_>]) -> std::io::Result<()> {
    // Skip leading empty slices. Otherwise, a write of zero bytes would be mistaken for a full file.
    IoSlice::advance_slices(&mut parts, 0);
    while !parts.is_empty() {
        match out.write_vectored(parts) {
            Ok(0) => return Err(ErrorKind::WriteZero.into()),
            Ok(bytes) => IoSlice::advance_slices(&mut parts, bytes),
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// A writer that accepts a scripted number of bytes per call. A step of 0 returns `Interrupted` instead.
    struct ShortWriter<Steps>(Vec<u8>, Steps);

    impl<Steps: Iterator<Item = usize>> Write for ShortWriter<Steps> {
        fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
            match self.1.next().unwrap_or(usize::MAX) {
                0 => Err(ErrorKind::Interrupted.into()),
                step => self.0.write(&bytes[..step.min(bytes.len())]),
            }
        }

        fn flush(&mut self) -> std::io::Result<()> {
            Ok(())
        }
    }

    proptest! {
        #[test]
        fn writes_all_parts_despite_short_writes(
            parts in prop::collection::vec(prop::collection::vec(any::<u8>(), 0..6), 0..6),
            steps in prop::collection::vec(0..4_usize, 0..20),
        ) {
            let mut out = ShortWriter(Vec::new(), steps.into_iter());
            write_all_vectored(&mut out, &mut Vec::from_iter(parts.iter().map(|part| IoSlice::new(part)))).unwrap();
            prop_assert_eq!(out.0, parts.concat());
        }
    }

    #[test]
    fn full_destination_returns_write_zero() {
        let written = write_all_vectored(&mut [0; 2][..], &mut [IoSlice::new(b"abc")]);
        assert_eq!(written.unwrap_err().kind(), ErrorKind::WriteZero);
    }
}
