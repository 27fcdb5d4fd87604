//! Manages a store's data directory, including its lock and the pointer to the current database.
//!
//! ```text
//! LOCK          locked while a process has the store open
//! CURRENT       the format, and the name of the current database
//! SYNCED        the number of a recently synced batch, updated periodically
//! BATCH-5       the journal of a large batch that is being applied
//! db-00000001/  the sled database
//! log/          the replication log
//! ```
//!
//! `CURRENT` is changed only by renaming a complete, synced file over it. Any database that it does not name
//! is either an unfinished copy or obsolete, and is removed at the next startup.
//!
//! `SYNCED` detects silent rollbacks. sled treats a corrupt block near the end of its file as a torn write,
//! and drops everything after it without an error. A database that is older than `SYNCED` is rejected,
//! because it may have lost the node's incarnation, which could then be reused.

use std::fs::{self, File, TryLockError};
use std::io::{ErrorKind, Write};
use std::path::{Path, PathBuf};
use std::thread;
use std::time::Duration;

use parking_lot::Mutex;

use super::super::StoreError;
use super::super::files::{io_error_mapper, sync_directory};
use super::large_batch::LargeBatchJournalFormat;

/// The data directory formats that this release can open, newest last. The first line of the `CURRENT` file
/// must be one of these strings.
///
/// The number in each string is the [`keys::DISK_FORMAT_VERSION`] that introduced that directory layout. Format 2
/// is absent because it did not change the layout.
///
/// [`keys::DISK_FORMAT_VERSION`]: crate::store::keys::FORMAT_VERSION
const SUPPORTED_DIRECTORY_FORMATS: [&str; 2] = [DIRECTORY_FORMAT_V1, "sojourn store format 3"];
const DIRECTORY_FORMAT_V1: &str = "sojourn store format 1";
const LOCK_FILE: &str = "LOCK";
const DATABASE_POINTER_FILE: &str = "CURRENT";
const DATABASE_POINTER_TEMP_FILE: &str = "CURRENT.next";
const SYNCED_BATCH_NUMBER_FILE: &str = "SYNCED";
const SYNCED_BATCH_NUMBER_TEMP_FILE: &str = "SYNCED.next";
const DATABASE_DIRECTORY_PREFIX: &str = "db-";
const LOG_DIRECTORY: &str = "log";

/// The maximum number of retries to lock the data directory. The lock may briefly still be held by a process
/// that has just exited, or by a child process that inherited it.
const LOCK_RETRIES_MAX: u32 = 20;
const LOCK_RETRY_DELAY_MS: u64 = 25;

/// A data directory that this process has locked.
pub(super) struct DataDirectory {
    path: PathBuf,
    current_database_number: Mutex<u32>,
    /// Whether, at startup, the directory had the old layout that stores the replication log inside the
    /// database instead of in separate files.
    needs_log_migration: bool,
    /// The highest batch number that this process has saved in the `SYNCED` file. All batches up to that
    /// number are durable.
    last_saved_synced_batch_number: Mutex<u64>,
    // This file is kept open to hold the lock. The operating system releases the lock when the process exits,
    // even after a crash.
    _lock: File,
}

impl DataDirectory {
    /// Locks the directory, and initializes it if it is empty or missing.
    pub(super) fn open(path: &Path) -> Result<Self, StoreError> {
        fs::create_dir_all(path).map_err(io_error_mapper("creating the data directory"))?;
        check_no_unrelated_files(path)?;
        let lock = acquire_directory_lock(path)?;
        let (format, current) = match read_format_and_database_number(path)? {
            Some(found) => found,
            None => {
                write_database_pointer_file(path, 1)?;
                ("", 1)
            }
        };
        let directory = Self {
            path: path.to_owned(),
            current_database_number: Mutex::new(current),
            needs_log_migration: format == DIRECTORY_FORMAT_V1,
            last_saved_synced_batch_number: Mutex::new(0),
            _lock: lock,
        };
        // Only the first database is named in `CURRENT` before it is created. Any other must already exist.
        if current != 1 && !directory.current_database_path().join("db").exists() {
            let detail =
                format!("the database named in {DATABASE_POINTER_FILE} is missing from {}", path.display());
            return Err(StoreError::Unusable { detail });
        }
        Ok(directory)
    }

    /// Returns the path of the current database.
    pub(super) fn current_database_path(&self) -> PathBuf {
        self.database_path(*self.current_database_number.lock())
    }

    /// Returns the path of the directory that contains the log files.
    pub(super) fn log_path(&self) -> PathBuf {
        self.path.join(LOG_DIRECTORY)
    }

    /// Returns the path of the journal file that saves a large batch while it is applied in chunks. Each
    /// `format` has its own file name.
    pub(super) fn journal_path(&self, format: LargeBatchJournalFormat) -> PathBuf {
        self.path.join(format.file_name)
    }

    /// Returns whether, at startup, the replication log was still stored inside the database and had to be
    /// moved to separate files.
    pub(super) fn needs_log_migration(&self) -> bool {
        self.needs_log_migration
    }

    /// Records that the replication log was moved from the database to separate files. From now on, those
    /// files are authoritative, and releases that expect the old layout reject the directory.
    pub(super) fn mark_log_migrated(&self) -> Result<(), StoreError> {
        write_database_pointer_file(&self.path, *self.current_database_number.lock())
    }

    /// Returns the path at which a compaction should create its new database, after deleting any leftover
    /// data at that path.
    pub(super) fn prepare_compaction_target_path(&self) -> Result<PathBuf, StoreError> {
        let next = self.database_path(self.current_database_number.lock().saturating_add(1));
        remove_directory(&next)?;
        Ok(next)
    }

    /// Makes the database that a compaction has just created the current database. The switch is durable when
    /// this returns.
    pub(super) fn switch_to_compacted_database(&self) -> Result<(), StoreError> {
        let mut current = self.current_database_number.lock();
        let next = current.saturating_add(1);
        write_database_pointer_file(&self.path, next)?;
        *current = next;
        Ok(())
    }

    /// Records in the `SYNCED` file that all batches up to `batch_number` are synced.
    pub(super) fn record_synced_batch(&self, batch_number: u64) -> Result<(), StoreError> {
        let mut recorded = self.last_saved_synced_batch_number.lock();
        if batch_number > *recorded {
            let text = format!("{batch_number}\n");
            replace_file_atomically(
                &self.path,
                SYNCED_BATCH_NUMBER_FILE,
                SYNCED_BATCH_NUMBER_TEMP_FILE,
                &text,
            )
            .map_err(io_error_mapper("saving the last synced batch number"))?;
            *recorded = batch_number;
        }
        Ok(())
    }

    /// Checks that the database has not lost synced data, by comparing the number of its last batch,
    /// `batch_number`, with the number in the `SYNCED` file.
    pub(super) fn check_no_synced_batches_lost(&self, batch_number: u64) -> Result<(), StoreError> {
        let corrupt = |detail| StoreError::Corrupt {
            place: self.current_database_path().display().to_string(),
            detail,
        };
        let text = match fs::read_to_string(self.path.join(SYNCED_BATCH_NUMBER_FILE)) {
            Ok(text) => text,
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
            Err(error) => return Err(io_error_mapper("reading the last synced batch number")(error)),
        };
        match text.trim().parse::<u64>() {
            Ok(synced) if synced <= batch_number => Ok(()),
            Ok(synced) => Err(corrupt(format!(
                "it ends at batch {batch_number}, but batch {synced} was synced, so its most recent data is \
                 corrupt"
            ))),
            Err(_) => Err(corrupt(format!("the file {SYNCED_BATCH_NUMBER_FILE} does not contain a number"))),
        }
    }

    /// Removes all databases except the current one.
    pub(super) fn remove_stale_databases(&self) -> Result<(), StoreError> {
        let current = self.current_database_path();
        for entry in fs::read_dir(&self.path).map_err(io_error_mapper("listing the data directory"))? {
            let entry = entry.map_err(io_error_mapper("listing the data directory"))?;
            let is_database = entry.file_name().to_string_lossy().starts_with(DATABASE_DIRECTORY_PREFIX);
            if is_database && entry.path() != current {
                remove_directory(&entry.path())?;
            }
        }
        Ok(())
    }

    /// Returns the available space on the file system, in bytes.
    pub(super) fn free_bytes(&self) -> Result<u64, StoreError> {
        fs4::available_space(&self.path).map_err(io_error_mapper("checking free disk space"))
    }

    /// Returns the total size of all files in the directory, in bytes.
    pub(super) fn total_bytes(&self) -> Result<u64, StoreError> {
        directory_bytes(&self.path).map_err(io_error_mapper("measuring the data directory"))
    }

    fn database_path(&self, number: u32) -> PathBuf {
        self.path.join(format!("{DATABASE_DIRECTORY_PREFIX}{number:08}"))
    }
}

fn acquire_directory_lock(path: &Path) -> Result<File, StoreError> {
    let file = File::options().create(true).truncate(false).write(true).open(path.join(LOCK_FILE));
    let file = file.map_err(io_error_mapper("opening the lock file"))?;
    let mut locked = file.try_lock();
    for _ in 0..LOCK_RETRIES_MAX {
        let Err(TryLockError::WouldBlock) = locked else { break };
        thread::sleep(Duration::from_millis(LOCK_RETRY_DELAY_MS));
        locked = file.try_lock();
    }
    match locked {
        Ok(()) => Ok(file),
        Err(TryLockError::WouldBlock) => Err(StoreError::Unusable {
            detail: format!(
                "another process has {} open; each node needs its own data directory",
                path.display()
            ),
        }),
        Err(TryLockError::Error(error)) => Err(io_error_mapper("locking the data directory")(error)),
    }
}

/// Checks that `path` is either a Sojourn data directory, which has a `CURRENT` file, or is empty. Any other
/// directory is rejected, because it could contain unrelated data.
fn check_no_unrelated_files(path: &Path) -> Result<(), StoreError> {
    if path.join(DATABASE_POINTER_FILE).exists() {
        return Ok(());
    }
    for entry in fs::read_dir(path).map_err(io_error_mapper("listing the data directory"))? {
        let name = entry.map_err(io_error_mapper("listing the data directory"))?.file_name();
        // The root of a new ext4 file system contains `lost+found`.
        if name != LOCK_FILE && name != DATABASE_POINTER_TEMP_FILE && name != "lost+found" {
            let detail = format!(
                "{} contains {name:?} but no {DATABASE_POINTER_FILE} file, so it is not a Sojourn data directory; use an \
                 existing data directory or an empty directory",
                path.display()
            );
            return Err(StoreError::Unusable { detail });
        }
    }
    Ok(())
}

fn read_format_and_database_number(path: &Path) -> Result<Option<(&'static str, u32)>, StoreError> {
    let text = match fs::read_to_string(path.join(DATABASE_POINTER_FILE)) {
        Ok(text) => text,
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(io_error_mapper("reading the name of the current database")(error)),
    };
    let mut lines = text.lines();
    let format_line = lines.next().unwrap_or_default();
    let Some(format) = SUPPORTED_DIRECTORY_FORMATS.into_iter().find(|format| *format == format_line) else {
        let detail = format!(
            "{} specifies the unsupported format {format_line:?}; supported formats: {SUPPORTED_DIRECTORY_FORMATS:?}",
            path.join(DATABASE_POINTER_FILE).display()
        );
        return Err(StoreError::Unusable { detail });
    };
    let number = lines.next().and_then(|name| name.strip_prefix(DATABASE_DIRECTORY_PREFIX)?.parse().ok());
    number.map(|number| Some((format, number))).ok_or_else(|| StoreError::Corrupt {
        place: path.join(DATABASE_POINTER_FILE).display().to_string(),
        detail: "it does not name a database".to_owned(),
    })
}

fn write_database_pointer_file(path: &Path, number: u32) -> Result<(), StoreError> {
    let [.., format] = SUPPORTED_DIRECTORY_FORMATS;
    let text = format!("{format}\n{DATABASE_DIRECTORY_PREFIX}{number:08}\n");
    replace_file_atomically(path, DATABASE_POINTER_FILE, DATABASE_POINTER_TEMP_FILE, &text)
        .map_err(io_error_mapper("saving the name of the current database"))
}

/// Replaces a file atomically and durably, by writing a temporary file and renaming it.
fn replace_file_atomically(directory: &Path, name: &str, temp_name: &str, text: &str) -> std::io::Result<()> {
    let mut next = File::create(directory.join(temp_name))?;
    next.write_all(text.as_bytes())?;
    next.sync_all()?;
    fs::rename(directory.join(temp_name), directory.join(name))?;
    sync_directory(directory)
}

/// Removes a directory and its contents. Does nothing if the directory does not exist.
pub(super) fn remove_directory(path: &Path) -> Result<(), StoreError> {
    match fs::remove_dir_all(path) {
        Err(error) if error.kind() != ErrorKind::NotFound => {
            Err(io_error_mapper("removing an old database")(error))
        }
        _ => Ok(()),
    }
}

fn directory_bytes(path: &Path) -> std::io::Result<u64> {
    let mut bytes = 0;
    for entry in fs::read_dir(path)? {
        // Files may be deleted while the directory is listed, so skip entries that cannot be read.
        let Ok(metadata) = entry.as_ref().map_err(|_| ()).and_then(|entry| entry.metadata().map_err(|_| ()))
        else {
            continue;
        };
        bytes += match entry {
            Ok(entry) if metadata.is_dir() => directory_bytes(&entry.path()).unwrap_or(0),
            _ => metadata.len(),
        };
    }
    Ok(bytes)
}
