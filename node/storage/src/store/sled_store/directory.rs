//! Manages a store's data directory: its lock, its format and the names of its databases.
//!
//! ```text
//! LOCK               locked while a process has the store open
//! CURRENT            the format, which earlier releases reject
//! IDENTITY           a second copy of the node's identity and Raft state
//! LOG-RANGE          the log blocks that recovery needs
//! log/               the replication log
//! segments/          the sled database
//! segments.new/      a database that is being created, migrated, repaired or shrunk
//! segments.old/      the database that a smaller one is replacing
//! segments.corrupt/  a database that awaits its repair
//! corrupt-1/         the original of a database that was not repaired completely
//! ```

use std::fs::{self, File, TryLockError};
use std::path::{Path, PathBuf};
use std::thread;
use std::time::Duration;

use super::super::StoreError;
use super::super::files::{io_error_mapper, list_file_names, read_if_present, replace_file, sync_directory};
use super::super::format::PREVIOUS_DATA_FORMAT;
use super::super::keys::DISK_FORMAT_VERSION;
use super::database::DATA_FILE;
use super::recovery::identity;

/// The first line of `CURRENT` is this text and the data format that introduced the directory's layout. Until a
/// migration has finished, the content of the old file follows. A finalized upgrade raises the number.
const FORMAT_PREFIX: &str = "sojourn store format ";
const DIRECTORY_FORMAT: u32 = 9;
const FORMAT_FILE: &str = "CURRENT";
const LOCK_FILE: &str = "LOCK";
const LOG_DIRECTORY: &str = "log";
const ARCHIVE_PREFIX: &str = "corrupt-";
pub(super) const LEGACY_DATABASE_PREFIX: &str = "db-";

/// The maximum number of retries to lock the data directory. The lock may briefly still be held by a process
/// that has just exited, or by a child process that inherited it.
const LOCK_RETRIES_MAX: u32 = 20;
const LOCK_RETRY_DELAY_MS: u64 = 25;

#[derive(Clone, Copy)]
pub(super) enum DatabaseRole {
    Current,
    Unfinished,
    Corrupt,
    Replaced,
}

/// Where a release before data format 9 stored its data.
pub(super) struct LegacyLayout {
    pub(super) database_name: String,
    pub(super) contains_log: bool,
}

/// A data directory that this process has locked.
pub(super) struct DataDirectory {
    pub(super) path: PathBuf,
    /// Set if the directory needed a migration when it was opened.
    pub(super) legacy_layout: Option<LegacyLayout>,
    // The operating system releases the lock when the process exits, even after a crash.
    _lock: File,
}

impl DataDirectory {
    /// Locks the directory, and initializes it if it is empty or missing.
    pub(super) fn open(path: &Path) -> Result<Self, StoreError> {
        fs::create_dir_all(path).map_err(io_error_mapper("creating the data directory"))?;
        check_no_unrelated_files(path)?;
        let mut directory =
            Self { path: path.to_owned(), legacy_layout: None, _lock: acquire_directory_lock(path)? };
        let file = read_if_present(&path.join(FORMAT_FILE))?;
        let text = String::from_utf8_lossy(file.as_deref().unwrap_or_default());
        let format = text.lines().next().and_then(parse_format);
        if let Some(format) = format.filter(|it| *it > DISK_FORMAT_VERSION) {
            let detail = format!("a newer release wrote it in format {format}; run the newer release");
            return Err(StoreError::Unusable { detail });
        }
        if text == format_text(None) || format > Some(PREVIOUS_DATA_FORMAT) {
            return Ok(directory);
        }
        // The other files reveal the current layout, so a corrupt format file can be replaced.
        if file.is_none()
            || directory.contains(identity::FILE_NAME)?
            || directory.has_database(DatabaseRole::Current)?
        {
            directory.save_format(None)?;
        } else {
            directory.legacy_layout = Some(directory.parse_legacy_layout(&text)?);
        }
        Ok(directory)
    }

    fn parse_legacy_layout(&self, text: &str) -> Result<LegacyLayout, StoreError> {
        let mut lines = text.lines().rev();
        let name =
            lines.next().and_then(|name| name.strip_prefix(LEGACY_DATABASE_PREFIX)?.parse::<u32>().ok());
        let (Some(number), Some(format @ (1 | 3))) = (name, lines.next().and_then(parse_format)) else {
            let place = self.path.join(FORMAT_FILE).display().to_string();
            return Err(StoreError::Corrupt {
                place,
                detail: "it does not name a format and a database".to_owned(),
            });
        };
        let database_name = format!("{LEGACY_DATABASE_PREFIX}{number:08}");
        // Only the first database was named before it was created.
        if number != 1 && !self.contains(Path::new(&database_name).join(DATA_FILE))? {
            let detail =
                format!("the database named in {FORMAT_FILE} is missing from {}", self.path.display());
            return Err(StoreError::Unusable { detail });
        }
        Ok(LegacyLayout { database_name, contains_log: format == 1 })
    }

    pub(super) fn save_format(&self, migrating_from: Option<&LegacyLayout>) -> Result<(), StoreError> {
        replace_file(&self.path, FORMAT_FILE, format_text(migrating_from).as_bytes())
    }

    /// Makes releases before `format` reject the directory before they open the database, which would change its files.
    pub(super) fn require_format(&self, format: u32) -> Result<(), StoreError> {
        let text = format!("{FORMAT_PREFIX}{format}\n").into_bytes();
        // The previous release accepts only the number of the layout.
        if format <= PREVIOUS_DATA_FORMAT
            || read_if_present(&self.path.join(FORMAT_FILE))?.as_ref() == Some(&text)
        {
            return Ok(());
        }
        replace_file(&self.path, FORMAT_FILE, &text)
    }

    pub(super) fn contains(&self, name: impl AsRef<Path>) -> Result<bool, StoreError> {
        self.path.join(name).try_exists().map_err(io_error_mapper("listing the data directory"))
    }

    pub(super) fn log_path(&self) -> PathBuf {
        self.path.join(LOG_DIRECTORY)
    }

    pub(super) fn database_path(&self, role: DatabaseRole) -> PathBuf {
        self.path.join(role.name())
    }

    pub(super) fn has_database(&self, role: DatabaseRole) -> Result<bool, StoreError> {
        self.contains(role.name())
    }

    pub(super) fn rename_database(&self, from: DatabaseRole, to: DatabaseRole) -> Result<(), StoreError> {
        self.move_database(from, &self.database_path(to))
    }

    fn move_database(&self, from: DatabaseRole, to: &Path) -> Result<(), StoreError> {
        let renamed = fs::rename(self.database_path(from), to).and_then(|()| sync_directory(&self.path));
        renamed.map_err(io_error_mapper("renaming a database"))
    }

    /// Marks the database as corrupt, so that it is repaired before it is used again.
    pub(super) fn set_database_aside(&self, error: &StoreError) -> Result<(), StoreError> {
        sojourn_base::error!(%error, "the database is corrupt; setting it aside for a repair");
        self.rename_database(DatabaseRole::Current, DatabaseRole::Corrupt)
    }

    /// Keeps the original of a repaired database, if there is one, and returns its new path.
    pub(super) fn archive_corrupt_database(&self) -> Result<Option<PathBuf>, StoreError> {
        if !self.has_database(DatabaseRole::Corrupt)? {
            return Ok(None);
        }
        let last = self.archive_numbers()?.into_iter().max().unwrap_or(0);
        let path = self.path.join(format!("{ARCHIVE_PREFIX}{}", u64::from(last) + 1));
        self.move_database(DatabaseRole::Corrupt, &path)?;
        Ok(Some(path))
    }

    pub(super) fn archive_numbers(&self) -> Result<Vec<u32>, StoreError> {
        let names = list_file_names(&self.path)?;
        Ok(names.iter().filter_map(|name| name.strip_prefix(ARCHIVE_PREFIX)?.parse().ok()).collect())
    }

    /// Returns the available space on the file system, in bytes.
    pub(super) fn free_bytes(&self) -> Result<u64, StoreError> {
        fs4::available_space(&self.path).map_err(io_error_mapper("checking free disk space"))
    }

    /// Returns 0 if there is no such database.
    pub(super) fn database_bytes(&self, role: DatabaseRole) -> u64 {
        directory_bytes(&self.database_path(role)).unwrap_or(0)
    }

    /// Returns the total size of all files in the directory, in bytes.
    pub(super) fn total_bytes(&self) -> Result<u64, StoreError> {
        directory_bytes(&self.path).map_err(io_error_mapper("measuring the data directory"))
    }
}

impl DatabaseRole {
    fn name(self) -> &'static str {
        match self {
            Self::Current => "segments",
            Self::Unfinished => "segments.new",
            Self::Corrupt => "segments.corrupt",
            Self::Replaced => "segments.old",
        }
    }
}

fn parse_format(line: &str) -> Option<u32> {
    line.strip_prefix(FORMAT_PREFIX)?.parse().ok()
}

fn format_text(migrating_from: Option<&LegacyLayout>) -> String {
    let old_text = migrating_from.map(|layout| {
        format!("{FORMAT_PREFIX}{}\n{}\n", if layout.contains_log { 1 } else { 3 }, layout.database_name)
    });
    format!("{FORMAT_PREFIX}{DIRECTORY_FORMAT}\n{}", old_text.unwrap_or_default())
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

/// Rejects a directory that is neither empty nor a data directory, because it could contain unrelated data.
fn check_no_unrelated_files(path: &Path) -> Result<(), StoreError> {
    let names = list_file_names(path)?;
    let has = |wanted: &str| names.iter().any(|name| name == wanted);
    if has(FORMAT_FILE) || has(identity::FILE_NAME) && has(LOCK_FILE) {
        return Ok(());
    }
    // The root of a new ext4 file system contains `lost+found`.
    let is_unrelated =
        |name: &&String| ![LOCK_FILE, "CURRENT.next", "write-test", "lost+found"].contains(&name.as_str());
    let Some(name) = names.iter().find(is_unrelated) else { return Ok(()) };
    let detail = format!(
        "{} contains {name:?} but no {FORMAT_FILE} file, so it is not a Sojourn data directory; use an existing data \
         directory or an empty directory",
        path.display()
    );
    Err(StoreError::Unusable { detail })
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
