//! The directory of a store: who has it open, and which database in it counts.
//!
//! ```text
//! LOCK          locked while a process has the store open
//! CURRENT       the format, and the name of the database that counts
//! SYNCED        the number of a batch that was synced, now and then
//! BATCH-5       a large batch while it is applied
//! db-00000001/  that database, by sled
//! log/          the replication log
//! ```
//!
//! `CURRENT` changes only by renaming a complete, synced file over it. A
//! database that it does not name is an unfinished copy, or one already copied,
//! and is removed at the next start.
//!
//! `SYNCED` guards against time running backwards: to sled, a damaged block near
//! the end of its file is a torn write, and it drops all that follows without a
//! word. A database older than `SYNCED` says is refused: what numbers the node's
//! starts might be lost, and numbers be given twice.

use std::fs::{self, File, TryLockError};
use std::io::{ErrorKind, Write};
use std::path::{Path, PathBuf};
use std::thread;
use std::time::Duration;

use parking_lot::Mutex;

use super::super::StoreError;
use super::super::files::{io, sync_directory};
use super::large_batch::Form;

/// The names of formats that can be opened, the newest last. The numbers are those of [`keys::FORMAT_VERSION`]; format
/// 2 changed nothing here.
///
/// [`keys::FORMAT_VERSION`]: crate::store::keys::FORMAT_VERSION
const FORMATS: [&str; 2] = [LOG_IN_DATABASE, "sojourn store format 3"];
const LOG_IN_DATABASE: &str = "sojourn store format 1";
const LOCK: &str = "LOCK";
const CURRENT: &str = "CURRENT";
const CURRENT_NEXT: &str = "CURRENT.next";
const SYNCED: &str = "SYNCED";
const SYNCED_NEXT: &str = "SYNCED.next";
const DATABASE_PREFIX: &str = "db-";
const LOG: &str = "log";

/// A process just ended, or one being started by it, may hold the lock a moment longer.
const LOCK_RETRIES_MAX: u32 = 20;
const LOCK_RETRY_MS: u64 = 25;

/// A directory that this process has locked.
pub(super) struct Directory {
    path: PathBuf,
    current: Mutex<u32>,
    /// When it was opened, the log was in the database, where earlier releases kept it.
    has_log_in_database: bool,
    /// The highest number noted by this process.
    noted: Mutex<u64>,
    // Held for its lock, which the system drops with the process, however that ends.
    _lock: File,
}

impl Directory {
    /// Locks the directory, and prepares one that is empty or missing.
    pub(super) fn open(path: &Path) -> Result<Self, StoreError> {
        fs::create_dir_all(path).map_err(io("creating the data directory"))?;
        check_not_foreign(path)?;
        let lock = lock(path)?;
        let (format, current) = match read_current(path)? {
            Some(found) => found,
            None => {
                write_current(path, 1)?;
                ("", 1)
            }
        };
        let directory = Self {
            path: path.to_owned(),
            current: Mutex::new(current),
            has_log_in_database: format == LOG_IN_DATABASE,
            noted: Mutex::new(0),
            _lock: lock,
        };
        // Only the first database is ever named before it exists.
        if current != 1 && !directory.current().join("db").exists() {
            let detail = format!("the database named in {CURRENT} is missing from {}", path.display());
            return Err(StoreError::Unusable { detail });
        }
        Ok(directory)
    }

    /// The database that counts.
    pub(super) fn current(&self) -> PathBuf {
        self.database(*self.current.lock())
    }

    /// Where the files of the log are.
    pub(super) fn log(&self) -> PathBuf {
        self.path.join(LOG)
    }

    /// Where a large batch is kept while it is applied.
    pub(super) fn large_batch(&self, form: Form) -> PathBuf {
        self.path.join(form.file)
    }

    /// Whether the log has yet to be taken over from the database.
    pub(super) fn has_log_in_database(&self) -> bool {
        self.has_log_in_database
    }

    /// The log has been taken over: from now on its files count, and earlier releases refuse the directory.
    pub(super) fn log_taken_over(&self) -> Result<(), StoreError> {
        write_current(&self.path, *self.current.lock())
    }

    /// A place for the next database, with nothing there.
    pub(super) fn prepare_next(&self) -> Result<PathBuf, StoreError> {
        let next = self.database(self.current.lock().saturating_add(1));
        remove_directory(&next)?;
        Ok(next)
    }

    /// Makes the next database the one that counts: after this no crash brings the old one back.
    pub(super) fn promote_next(&self) -> Result<(), StoreError> {
        let mut current = self.current.lock();
        let next = current.saturating_add(1);
        write_current(&self.path, next)?;
        *current = next;
        Ok(())
    }

    /// Notes that a batch and all before it were synced.
    pub(super) fn note_synced(&self, batch_number: u64) -> Result<(), StoreError> {
        let mut noted = self.noted.lock();
        if batch_number > *noted {
            let text = format!("{batch_number}\n");
            replace(&self.path, SYNCED, SYNCED_NEXT, &text)
                .map_err(io("saving the last synced batch number"))?;
            *noted = batch_number;
        }
        Ok(())
    }

    /// Refuses a database that lacks batches that were synced.
    pub(super) fn check_synced(&self, batch_number: u64) -> Result<(), StoreError> {
        let corrupt = |detail| StoreError::Corrupt { place: self.current().display().to_string(), detail };
        let text = match fs::read_to_string(self.path.join(SYNCED)) {
            Ok(text) => text,
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
            Err(error) => return Err(io("reading the last synced batch number")(error)),
        };
        match text.trim().parse::<u64>() {
            Ok(synced) if synced <= batch_number => Ok(()),
            Ok(synced) => Err(corrupt(format!(
                "it ends at batch {batch_number}, but batch {synced} was synced, so its most recent data is \
                 corrupt"
            ))),
            Err(_) => Err(corrupt(format!("the file {SYNCED} does not contain a number"))),
        }
    }

    /// Removes every database but the one that counts.
    pub(super) fn remove_leftovers(&self) -> Result<(), StoreError> {
        let current = self.current();
        for entry in fs::read_dir(&self.path).map_err(io("listing the data directory"))? {
            let entry = entry.map_err(io("listing the data directory"))?;
            let is_database = entry.file_name().to_string_lossy().starts_with(DATABASE_PREFIX);
            if is_database && entry.path() != current {
                remove_directory(&entry.path())?;
            }
        }
        Ok(())
    }

    /// Bytes that the file system still takes.
    pub(super) fn free_bytes(&self) -> Result<u64, StoreError> {
        fs4::available_space(&self.path).map_err(io("checking free disk space"))
    }

    /// Bytes that all files take.
    pub(super) fn bytes(&self) -> Result<u64, StoreError> {
        directory_bytes(&self.path).map_err(io("measuring the data directory"))
    }

    fn database(&self, number: u32) -> PathBuf {
        self.path.join(format!("{DATABASE_PREFIX}{number:08}"))
    }
}

fn lock(path: &Path) -> Result<File, StoreError> {
    let file = File::options().create(true).truncate(false).write(true).open(path.join(LOCK));
    let file = file.map_err(io("opening the lock file"))?;
    let mut locked = file.try_lock();
    for _ in 0..LOCK_RETRIES_MAX {
        let Err(TryLockError::WouldBlock) = locked else { break };
        thread::sleep(Duration::from_millis(LOCK_RETRY_MS));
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
        Err(TryLockError::Error(error)) => Err(io("locking the data directory")(error)),
    }
}

/// A directory without `CURRENT` must hold nothing that could be somebody's data.
fn check_not_foreign(path: &Path) -> Result<(), StoreError> {
    if path.join(CURRENT).exists() {
        return Ok(());
    }
    for entry in fs::read_dir(path).map_err(io("listing the data directory"))? {
        let name = entry.map_err(io("listing the data directory"))?.file_name();
        if name != LOCK && name != CURRENT_NEXT {
            let detail = format!(
                "{} contains {name:?} but no {CURRENT} file, so it is not a Sojourn data directory; use an \
                 existing data directory or an empty directory",
                path.display()
            );
            return Err(StoreError::Unusable { detail });
        }
    }
    Ok(())
}

fn read_current(path: &Path) -> Result<Option<(&'static str, u32)>, StoreError> {
    let text = match fs::read_to_string(path.join(CURRENT)) {
        Ok(text) => text,
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(io("reading the name of the current database")(error)),
    };
    let mut lines = text.lines();
    let named = lines.next().unwrap_or_default();
    let Some(format) = FORMATS.into_iter().find(|format| *format == named) else {
        let detail = format!(
            "{} specifies the unsupported format {named:?}; supported formats: {FORMATS:?}",
            path.join(CURRENT).display()
        );
        return Err(StoreError::Unusable { detail });
    };
    let number = lines.next().and_then(|name| name.strip_prefix(DATABASE_PREFIX)?.parse().ok());
    number.map(|number| Some((format, number))).ok_or_else(|| StoreError::Corrupt {
        place: path.join(CURRENT).display().to_string(),
        detail: "it does not name a database".to_owned(),
    })
}

fn write_current(path: &Path, number: u32) -> Result<(), StoreError> {
    let [.., format] = FORMATS;
    let text = format!("{format}\n{DATABASE_PREFIX}{number:08}\n");
    replace(path, CURRENT, CURRENT_NEXT, &text).map_err(io("saving the name of the current database"))
}

/// Puts a file in place whole, so that it lasts.
fn replace(directory: &Path, name: &str, next_name: &str, text: &str) -> std::io::Result<()> {
    let mut next = File::create(directory.join(next_name))?;
    next.write_all(text.as_bytes())?;
    next.sync_all()?;
    fs::rename(directory.join(next_name), directory.join(name))?;
    sync_directory(directory)
}

/// Removes a directory with all that is in it, if it is there.
pub(super) fn remove_directory(path: &Path) -> Result<(), StoreError> {
    match fs::remove_dir_all(path) {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(io("removing an old database")(error)),
        _ => Ok(()),
    }
}

fn directory_bytes(path: &Path) -> std::io::Result<u64> {
    let mut bytes = 0;
    for entry in fs::read_dir(path)? {
        // Files come and go while they are listed.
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
