//! A wrapper around one sled database, which works around the faults of sled 0.34.

use std::fs::File;
use std::io::ErrorKind;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;
use std::time::Duration;

use sled::IVec;

use super::super::StoreError;
use super::super::faulty_disk::is_device_error;
use super::super::files::{io_error_mapper, list_file_names, remove_if_present};

/// The size of an *extent*, the unit in which sled allocates its data file. sled calls it a segment.
///
/// sled stores a page that exceeds a quarter of it in a separate file, which it never syncs. No page gets that large.
pub(super) const EXTENT_BYTES: usize = 2 << 20;
pub(super) const DATA_FILE: &str = "db";
/// The only operation that reads nothing.
const FLUSHING: &str = "flushing";

/// sled's background threads may still hold the file lock shortly after the database was closed.
const OPEN_ATTEMPTS_MAX: u32 = 200;
const OPEN_RETRY_DELAY: Duration = Duration::from_millis(25);

/// The amount of writes after which the writer waits for sled to flush, which avoids a deadlock.
///
/// sled runs its disk writes and file truncations on a pool of seven threads. Before it grows its file, it
/// waits for any queued truncation while it holds a lock (`SegmentAccountant::bump_tip`). Disk writes, one per
/// extent, need that lock to finish, so if they occupy all seven threads, the truncation never runs.
const UNFLUSHED_BYTES_MAX: usize = EXTENT_BYTES;
/// A generous estimate of what sled writes for a change besides its value, including the pages that it moves.
const BYTES_WRITTEN_PER_CHANGE: usize = 1 << 10;

/// The number of bytes of a value for which one access is reported to sled's cache.
///
/// sled queues accesses in each of its 256 cache shards, and evicts only once a shard has queued 64
/// (`Lru::accessed`). With one access per page, up to 16,384 pages would stay in memory beyond the cache's capacity.
const VALUE_BYTES_PER_CACHE_ACCESS: usize = 1 << 10;

/// An open sled database, with a separate handle for syncing its data file. Its directory may be renamed.
pub(in crate::store) struct SledDatabase {
    db: sled::Db,
    data_file: File,
    unflushed_bytes: AtomicUsize,
    // This field must be dropped after `db`.
    _last_handle: LastHandle,
}

/// sled panics if its final sync fails (`Log::drop`). Nothing depends on that sync.
struct LastHandle(Option<sled::Db>);

impl Drop for LastHandle {
    fn drop(&mut self) {
        let _ = catch_unwind(AssertUnwindSafe(|| drop(self.0.take())));
    }
}

impl SledDatabase {
    /// Opens or creates the database, and syncs its files and directories.
    pub(super) fn open(path: &Path, cache_bytes: u64) -> Result<Self, StoreError> {
        // An interrupted start leaves these files incomplete, and sled would then reject the database. It writes
        // them again.
        for name in list_file_names(path)? {
            if name == "conf" || name.ends_with(".generating") {
                remove_if_present(&path.join(name))?;
            }
        }
        let config = sled::Config::new()
            .path(path)
            .cache_capacity(cache_bytes)
            .mode(sled::Mode::LowSpace)
            .segment_size(EXTENT_BYTES)
            .flush_every_ms(None);
        let db = call_sled("opening the database", || open_with_retries(&config))?;
        // sled syncs no directories.
        for name in [DATA_FILE, ".", ".."] {
            let synced = File::open(path.join(name)).and_then(|file| file.sync_all());
            synced.map_err(io_error_mapper("syncing a database file"))?;
        }
        let data_file =
            File::open(path.join(DATA_FILE)).map_err(io_error_mapper("opening the database file"))?;
        Ok(Self {
            _last_handle: LastHandle(Some(db.clone())),
            db,
            data_file,
            unflushed_bytes: AtomicUsize::new(0),
        })
    }

    pub(super) fn get(&self, key: &[u8]) -> Result<Option<IVec>, StoreError> {
        let value = call_sled("reading", || self.db.get(key))?;
        self.report_cache_accesses(key, value.as_deref().unwrap_or_default())?;
        Ok(value)
    }

    pub(super) fn entries_from(
        &self,
        first: &[u8],
    ) -> impl Iterator<Item = Result<(IVec, IVec), StoreError>> {
        let mut entries = self.db.range(first..);
        std::iter::from_fn(move || call_sled("scanning", || entries.next().transpose()).transpose()).map(
            |entry| {
                let (key, value) = entry?;
                self.report_cache_accesses(&key, &value)?;
                Ok((key, value))
            },
        )
    }

    pub(super) fn insert(&self, key: &[u8], value: &[u8]) -> Result<(), StoreError> {
        call_sled("writing", || self.db.insert(key, value))?;
        self.report_cache_accesses(key, value)?;
        self.flush_if_needed(value.len())
    }

    pub(super) fn remove(&self, key: &[u8]) -> Result<(), StoreError> {
        call_sled("writing", || self.db.remove(key))?;
        self.flush_if_needed(0)
    }

    /// Makes all writes durable.
    ///
    /// On Linux, sled's flush ends with `sync_file_range`, which writes the pages but flushes neither the
    /// file size nor the disk's write cache. `sync_data` flushes both.
    pub(super) fn sync(&self) -> Result<(), StoreError> {
        self.flush()?;
        self.data_file.sync_data().map_err(io_error_mapper("syncing"))
    }

    pub(super) fn file_bytes(&self) -> Result<u64, StoreError> {
        Ok(self.data_file.metadata().map_err(io_error_mapper("measuring the database"))?.len())
    }

    fn report_cache_accesses(&self, key: &[u8], value: &[u8]) -> Result<(), StoreError> {
        (0..value.len() / VALUE_BYTES_PER_CACHE_ACCESS)
            .try_for_each(|_| call_sled("reading", || self.db.contains_key(key)).map(drop))
    }

    fn flush_if_needed(&self, value_bytes: usize) -> Result<(), StoreError> {
        let before =
            self.unflushed_bytes.fetch_add(value_bytes + BYTES_WRITTEN_PER_CHANGE, Ordering::Relaxed);
        if before >= UNFLUSHED_BYTES_MAX { self.flush() } else { Ok(()) }
    }

    fn flush(&self) -> Result<(), StoreError> {
        self.unflushed_bytes.store(0, Ordering::Relaxed);
        call_sled(FLUSHING, || self.db.flush()).map(drop)
    }
}

fn open_with_retries(config: &sled::Config) -> sled::Result<sled::Db> {
    for _ in 1..OPEN_ATTEMPTS_MAX {
        match config.open() {
            Err(error) if error.to_string().contains("acquire lock") => thread::sleep(OPEN_RETRY_DELAY),
            result => return result,
        }
    }
    config.open()
}

pub(super) fn corruption(detail: String) -> StoreError {
    StoreError::Corrupt { place: "the database".to_owned(), detail }
}

/// sled panics on several kinds of corruption. Catching that is safe, because the store then stops writing.
fn call_sled<T>(operation: &'static str, call: impl FnOnce() -> sled::Result<T>) -> Result<T, StoreError> {
    match catch_unwind(AssertUnwindSafe(call)) {
        Ok(Ok(value)) => Ok(value),
        // Only a repair gets past a bad sector. It loses nothing if the error was temporary.
        Ok(Err(sled::Error::Io(error))) if is_device_error(&error) && operation != FLUSHING => {
            Err(corruption(format!("{error} while {operation}")))
        }
        Ok(Err(sled::Error::Io(error))) if error.kind() != ErrorKind::UnexpectedEof => {
            Err(io_error_mapper(operation)(error))
        }
        Ok(Err(sled::Error::Unsupported(detail))) => Err(StoreError::Unusable { detail }),
        Ok(Err(error)) => Err(corruption(format!("{error} while {operation}"))),
        Err(_) => Err(corruption(format!("an internal check failed while {operation}"))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn writes_do_not_pile_up_in_sled() {
        let directory = tempfile::tempdir().unwrap();
        let database = SledDatabase::open(directory.path(), 8 << 20).unwrap();
        for number in 0..=UNFLUSHED_BYTES_MAX / BYTES_WRITTEN_PER_CHANGE {
            database.insert(&number.to_be_bytes(), &[]).unwrap();
        }
        assert_eq!(database.db.flush().unwrap(), 0, "no bytes must be left to flush");
    }
}
