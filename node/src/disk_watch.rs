//! Restarts the node when its disk recovers from a failed write.
//!
//! After a failed write, the disk's contents can no longer be trusted. The node stops writing, and continues
//! to serve reads from memory. When the disk is writable again, the process restarts as it would after a
//! crash, and fetches the missing writes from its peers.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

use tokio_util::sync::CancellationToken;

/// The size of the test write. It is large enough that the disk does not fill up again immediately after the
/// restart.
const ROOM_BYTES: usize = 16 << 20;

/// The interval between test writes.
const LOOK_EVERY: Duration = Duration::from_secs(2);

/// Waits for `failed` to signal a disk failure, and then until the data directory is writable again.
pub(crate) async fn takes_writes_again(failed: CancellationToken, data_dir: PathBuf) {
    failed.cancelled().await;
    tracing::error!("a disk write failed; the node will restart itself when the disk recovers");
    loop {
        tokio::time::sleep(LOOK_EVERY).await;
        let dir = data_dir.clone();
        let looked = tokio::task::spawn_blocking(move || try_out(&dir)).await;
        match looked.unwrap_or_else(|error| Err(io::Error::other(error))) {
            Ok(()) => return,
            Err(error) => tracing::debug!(%error, "the disk is still not writable"),
        }
    }
}

fn try_out(data_dir: &Path) -> io::Result<()> {
    let path = data_dir.join("write-test");
    let tried = File::create(&path).and_then(|mut file| {
        file.write_all(&vec![0; ROOM_BYTES])?;
        file.sync_all()
    });
    // Remove the file even if the write failed, so that a partial file does not occupy disk space.
    let removed = fs::remove_file(&path);
    tried.and(removed)
}

/// Replaces this process with a new one that has the same arguments. Returns only if that fails.
#[cfg(unix)]
pub(crate) fn begin_anew() -> io::Error {
    use std::os::unix::process::CommandExt;
    match std::env::current_exe() {
        Ok(program) => std::process::Command::new(program).args(std::env::args_os().skip(1)).exec(),
        Err(error) => error,
    }
}

/// Returns an error, because this platform has no `exec`. The process supervisor must restart the node.
#[cfg(not(unix))]
pub(crate) fn begin_anew() -> io::Error {
    io::Error::from(io::ErrorKind::Unsupported)
}
