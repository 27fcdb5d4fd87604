//! A wrapper around one sled database, which adds the syncing and flushing that sled 0.34 leaves to its
//! caller.

use std::fs::File;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use std::time::Duration;

use super::super::StoreError;
use super::super::files::io_error_mapper;

/// The size of a segment, the unit in which sled allocates its data file, in bytes.
///
/// sled stores any page that is larger than a quarter of a segment in a separate file, which it never syncs.
/// The `layout` module therefore splits large values, so that no page reaches that size.
pub(super) const SLED_SEGMENT_BYTES: usize = 2 << 20;

/// The maximum number of attempts to open a database. Retries are needed because sled's background threads
/// may still hold the file lock shortly after the database was closed.
const OPEN_ATTEMPTS_MAX: u32 = 200;
const OPEN_RETRY_DELAY_MS: u64 = 25;

/// The number of batches after which the writer waits for sled to flush. This works around a deadlock that
/// occurs in sled 0.34 when too many disk writes are queued.
///
/// sled runs its disk writes and file truncations on a pool of seven threads. Before it grows its file, it
/// waits for any queued truncation while it holds its segment lock (`SegmentAccountant::bump_tip`). Disk
/// writes need that lock to finish, so if they occupy all seven threads, the truncation never runs. A batch
/// queues two disk writes, plus one per segment that it fills, so this limit keeps a thread free.
const UNFLUSHED_BATCHES_MAX: u64 = 2;

/// The number of bytes of a page for which one access is reported to sled's cache.
///
/// sled 0.34 queues accesses in each of its 256 cache shards, and evicts only once a shard has queued 64
/// (`Lru::accessed`). With one access per page, up to 16,384 pages stay in memory beyond the cache's capacity:
/// 100 MB for small sessions, and gigabytes for large ones. Repeating an access in proportion to the page's size
/// limits that excess to about 16 MiB on average.
const PAGE_BYTES_PER_CACHE_ACCESS: usize = 2 << 10;
/// The typical number of entries in a page. sled splits a page when it has more than 16.
const ENTRIES_PER_PAGE: usize = 8;

/// An open sled database, with a separate handle for syncing its data file.
pub(super) struct SledDatabase {
    db: sled::Db,
    data_file: File,
    applied_batch_count: AtomicU64,
}

impl SledDatabase {
    /// Opens or creates the database, and syncs its files and directories.
    pub(super) fn open(path: &Path, cache_bytes: u64) -> Result<Self, StoreError> {
        let config = sled::Config::new()
            .path(path)
            .cache_capacity(cache_bytes)
            .mode(sled::Mode::LowSpace)
            .segment_size(SLED_SEGMENT_BYTES)
            .flush_every_ms(None);
        let db = open_with_retries(&config)?;
        let data_file = File::open(path.join("db")).map_err(io_error_mapper("opening the database file"))?;
        let database = Self { db, data_file, applied_batch_count: AtomicU64::new(0) };
        database.sync()?;
        sync_database_files(path)?;
        Ok(database)
    }

    pub(super) fn get(&self, key: &[u8]) -> Result<Option<sled::IVec>, StoreError> {
        let value = self.db.get(key).map_err(sled_error_mapper("reading"))?;
        let page_bytes = value.as_ref().map_or(0, |value| value.len() * ENTRIES_PER_PAGE);
        self.report_cache_accesses(key, page_bytes / PAGE_BYTES_PER_CACHE_ACCESS);
        Ok(value)
    }

    /// Accesses the page that contains `key`. See [`PAGE_BYTES_PER_CACHE_ACCESS`].
    fn report_cache_accesses(&self, key: &[u8], count: usize) {
        for _ in 0..count {
            // The caller has just read this page. An error now changes nothing, and recurs on the next read.
            let _ = self.db.contains_key(key);
        }
    }

    /// Returns a double-ended iterator over the entries with `from <= key < to`.
    pub(super) fn range(
        &self,
        from: Vec<u8>,
        to: Vec<u8>,
    ) -> impl DoubleEndedIterator<Item = Result<(sled::IVec, sled::IVec), StoreError>> {
        let mut unreported_bytes = 0;
        self.db.range(from..to).map(move |entry| {
            let (key, value) = entry.map_err(sled_error_mapper("scanning"))?;
            unreported_bytes += value.len();
            self.report_cache_accesses(&key, unreported_bytes / PAGE_BYTES_PER_CACHE_ACCESS);
            unreported_bytes %= PAGE_BYTES_PER_CACHE_ACCESS;
            Ok((key, value))
        })
    }

    /// Applies `writes` atomically. A value of `None` removes the key.
    pub(super) fn apply<'a>(
        &self,
        writes: impl IntoIterator<Item = (&'a [u8], Option<&'a [u8]>)>,
    ) -> Result<(), StoreError> {
        let mut batch = sled::Batch::default();
        for (key, value) in writes {
            match value {
                Some(value) => batch.insert(key, value),
                None => batch.remove(key),
            }
        }
        self.db.apply_batch(batch).map_err(sled_error_mapper("writing"))?;
        if (self.applied_batch_count.fetch_add(1, Ordering::Relaxed) + 1)
            .is_multiple_of(UNFLUSHED_BATCHES_MAX)
        {
            self.db.flush().map_err(sled_error_mapper("writing"))?;
        }
        Ok(())
    }

    /// Makes all applied batches durable.
    ///
    /// On Linux, sled's flush ends with `sync_file_range`, which writes the pages but flushes neither the
    /// file size nor the disk's write cache. `sync_data` flushes both.
    pub(super) fn sync(&self) -> Result<(), StoreError> {
        self.db.flush().map_err(sled_error_mapper("flushing"))?;
        self.data_file.sync_data().map_err(io_error_mapper("syncing"))
    }
}

/// Syncs a database's files and directories. sled itself syncs neither its configuration file nor its
/// directories.
fn sync_database_files(path: &Path) -> Result<(), StoreError> {
    for name in ["conf", "db", "blobs", ".", ".."] {
        let file = File::open(path.join(name)).map_err(io_error_mapper("opening a database file"))?;
        file.sync_all().map_err(io_error_mapper("syncing a database file"))?;
    }
    Ok(())
}

fn open_with_retries(config: &sled::Config) -> Result<sled::Db, StoreError> {
    let mut attempts = 1;
    loop {
        match config.open() {
            Ok(db) => return Ok(db),
            Err(error) if attempts < OPEN_ATTEMPTS_MAX && error.to_string().contains("acquire lock") => {
                attempts += 1;
                thread::sleep(Duration::from_millis(OPEN_RETRY_DELAY_MS));
            }
            Err(error) => return Err(sled_error_mapper("opening the database")(error)),
        }
    }
}

fn sled_error_mapper(operation: &'static str) -> impl Fn(sled::Error) -> StoreError {
    move |error| match error {
        sled::Error::Io(error) => io_error_mapper(operation)(error),
        sled::Error::Unsupported(detail) => StoreError::Unusable { detail },
        error => StoreError::Corrupt {
            place: format!("the database while {operation}"),
            detail: error.to_string(),
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn writes_do_not_pile_up_in_sled() {
        let directory = tempfile::tempdir().unwrap();
        let database = SledDatabase::open(directory.path(), 8 << 20).unwrap();
        for value in [Some(&[1; 10][..]), Some(&[2; 15_000]), None] {
            for number in 0..10 * UNFLUSHED_BATCHES_MAX {
                database.apply([(&number.to_be_bytes()[..], value)]).unwrap();
            }
            assert_eq!(database.db.flush().unwrap(), 0, "no bytes must be left to flush");
        }
    }
}
