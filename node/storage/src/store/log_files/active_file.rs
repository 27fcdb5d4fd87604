//! The log file that is being appended to.
//!
//! After a failed write or sync, another sync proves nothing, because the kernel may have discarded the data. The
//! unsynced frames therefore stay in memory, and are written again before anything else.

use std::fs::File;
use std::io::{self, Seek, SeekFrom, Write};
use std::path::Path;

const RETAINED_BUFFER_BYTES_MAX: usize = 1 << 20;

pub(super) struct ActiveFile {
    pub(super) number: u64,
    file: File,
    synced_bytes: u64,
    /// Limited by the size of a file, because a full one is synced.
    unsynced: Vec<u8>,
    needs_rewrite: bool,
}

impl ActiveFile {
    /// Replaces the empty file of an earlier attempt.
    pub(super) fn create(path: &Path, number: u64) -> io::Result<Self> {
        Ok(Self {
            number,
            file: File::create(path)?,
            synced_bytes: 0,
            unsynced: Vec::new(),
            needs_rewrite: false,
        })
    }

    pub(super) fn size_bytes(&self) -> u64 {
        self.synced_bytes + self.unsynced.len() as u64
    }

    /// After an error, the next operation removes whatever was written of `parts`.
    pub(super) fn append<'p>(&mut self, parts: impl Iterator<Item = &'p [u8]>) -> io::Result<()> {
        if self.needs_rewrite {
            self.sync()?;
        }
        let start = self.unsynced.len();
        parts.for_each(|part| self.unsynced.extend_from_slice(part));
        self.file.write_all(&self.unsynced[start..]).inspect_err(|_| {
            self.unsynced.truncate(start);
            self.needs_rewrite = true;
        })
    }

    pub(super) fn sync(&mut self) -> io::Result<()> {
        if self.needs_rewrite {
            self.file.set_len(self.size_bytes())?;
            self.file.seek(SeekFrom::Start(self.synced_bytes))?;
            self.file.write_all(&self.unsynced)?;
        } else if self.unsynced.is_empty() {
            return Ok(());
        }
        let synced = self.file.sync_data();
        self.needs_rewrite = synced.is_err();
        synced?;
        self.synced_bytes = self.size_bytes();
        self.unsynced.clear();
        self.unsynced.shrink_to(RETAINED_BUFFER_BYTES_MAX);
        Ok(())
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;

    #[test]
    fn data_that_a_failed_sync_has_lost_is_written_again() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("1");
        let mut active = ActiveFile::create(&path, 1).unwrap();
        let text = |text: &'static str| std::iter::once(text.as_bytes());
        active.append(text("synced ")).unwrap();
        active.sync().unwrap();
        // This device discards writes, and fails syncs.
        let healthy = std::mem::replace(&mut active.file, File::create("/dev/null").unwrap());
        active.append(text("lost ")).unwrap();
        active.sync().unwrap_err();
        active.append(text("rejected ")).unwrap_err();
        active.file = healthy;
        active.append(text("later")).unwrap();
        assert_eq!(std::fs::read_to_string(path).unwrap(), "synced lost later");
    }
}
