//! Stores a cursor in a file.

use std::fs::{self, File, TryLockError};
use std::io::{self, ErrorKind, Read, Write};
use std::path::{Path, PathBuf};

use prost::Message;
use sojourn_client::{CursorError, WatchCursor};

use crate::error::ForwardError;
use crate::runtime;

/// More than `WatchCursor::from_bytes` accepts.
const FILE_BYTES_MAX: u64 = 65 << 20;

/// Follows the cursor, which is a version byte and a protobuf message. To `WatchCursor::from_bytes` and to older
/// releases, this is an unknown field of that message.
#[derive(Message)]
struct Trailer {
    #[prost(string, optional, tag = "1000")]
    namespace: Option<String>,
}

/// A cursor file that only this process uses.
pub struct CursorFile {
    path: PathBuf,
    trailer: Trailer,
    stored: Option<WatchCursor>,
    /// A separate file, because each save replaces the cursor file.
    _lock: File,
}

impl CursorFile {
    /// Locks the file, and reads it if it exists.
    ///
    /// # Errors
    /// Fails if the file is in use, unreadable or corrupt, or belongs to another namespace.
    pub fn open(path: &Path, namespace: &str) -> Result<Self, ForwardError> {
        let lock = lock(path)?;
        let mut bytes = Vec::new();
        let stored = match File::open(path).and_then(|file| file.take(FILE_BYTES_MAX).read_to_end(&mut bytes))
        {
            Ok(_) => Some(
                decode(&bytes, namespace)
                    .map_err(|cause| ForwardError::Invalid(format!("{}: {cause}", path.display())))?,
            ),
            Err(error) if error.kind() == ErrorKind::NotFound => None,
            Err(error) => return Err(ForwardError::from_file_error("cannot read", path, error)),
        };
        let trailer = Trailer { namespace: Some(namespace.to_owned()) };
        Ok(Self { path: path.to_owned(), trailer, stored, _lock: lock })
    }

    /// Returns the cursor that the file contains.
    #[must_use]
    pub fn stored(&self) -> Option<WatchCursor> {
        self.stored.clone()
    }

    /// Replaces the file atomically.
    ///
    /// # Errors
    /// Fails if the file cannot be written.
    pub async fn save(&mut self, cursor: &WatchCursor) -> Result<(), ForwardError> {
        if self.stored.as_ref() == Some(cursor) {
            return Ok(());
        }
        let bytes = [&cursor.to_bytes()[..], &self.trailer.encode_to_vec()].concat();
        let path = self.path.clone();
        let is_new = self.stored.is_none();
        runtime::blocking(move || {
            let temporary = with_suffix(&path, ".new");
            let mut file = File::create(&temporary)?;
            file.write_all(&bytes)?;
            file.sync_all()?;
            fs::rename(temporary, &path)?;
            // If a power failure undoes a later rename, events only repeat.
            if is_new { sync_parent_directory(&path) } else { Ok(()) }
        })
        .await
        .map_err(|error| ForwardError::from_file_error("cannot write", &self.path, error))?;
        self.stored = Some(cursor.clone());
        Ok(())
    }
}

fn decode(bytes: &[u8], namespace: &str) -> Result<WatchCursor, String> {
    let cursor = WatchCursor::from_bytes(bytes).map_err(|error| error.to_string())?;
    let trailer = Trailer::decode(bytes.get(1..).unwrap_or_default()).map_err(|_| CursorError.to_string())?;
    match trailer.namespace {
        Some(owner) if owner != namespace => {
            Err(format!("this cursor belongs to namespace {owner}, not {namespace}; use another file"))
        }
        _ => Ok(cursor),
    }
}

fn lock(path: &Path) -> Result<File, ForwardError> {
    let failed = |error| ForwardError::from_file_error("cannot write", path, error);
    let file = File::options().create(true).append(true).open(with_suffix(path, ".lock")).map_err(failed)?;
    match file.try_lock() {
        Ok(()) => Ok(file),
        Err(TryLockError::WouldBlock) => {
            Err(ForwardError::Locked(format!("another process is using the cursor file {}", path.display())))
        }
        Err(TryLockError::Error(error)) => Err(failed(error)),
    }
}

fn with_suffix(path: &Path, suffix: &str) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(suffix);
    name.into()
}

pub(crate) fn sync_parent_directory(path: &Path) -> io::Result<()> {
    std::path::absolute(path)?.parent().map_or(Ok(()), |directory| File::open(directory)?.sync_all())
}
