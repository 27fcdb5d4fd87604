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

/// The size of the file that is written to test whether a failed disk has recovered, in bytes. A smaller file
/// could succeed on a nearly full disk, which would then fail again right after the node restarts.
const DISK_PROBE_FILE_BYTES: usize = 16 << 20;

/// How often to test whether a failed disk is writable again.
const DISK_PROBE_INTERVAL: Duration = Duration::from_secs(2);

/// Waits for `failed` to signal a disk failure, and then until the data directory is writable again.
pub(crate) async fn wait_for_disk_recovery(failed: CancellationToken, data_dir: PathBuf) {
    failed.cancelled().await;
    tracing::error!("a disk write failed; the node will restart itself when the disk recovers");
    wait_until_writable(&data_dir).await;
}

pub(crate) async fn wait_until_writable(data_dir: &Path) {
    loop {
        tokio::time::sleep(DISK_PROBE_INTERVAL).await;
        match probe_disk(data_dir).await {
            Ok(()) => return,
            Err(error) => tracing::debug!(%error, "the disk is still not writable"),
        }
    }
}

pub(crate) async fn is_disk_full(data_dir: &Path) -> bool {
    probe_disk(data_dir)
        .await
        .is_err_and(|error| matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded))
}

async fn probe_disk(data_dir: &Path) -> io::Result<()> {
    let data_dir = data_dir.to_owned();
    tokio::task::spawn_blocking(move || write_disk_probe_file(&data_dir)).await?
}

fn write_disk_probe_file(data_dir: &Path) -> io::Result<()> {
    let path = data_dir.join("write-test");
    let written = File::create(&path).and_then(|mut file| {
        file.write_all(&vec![0; DISK_PROBE_FILE_BYTES])?;
        file.sync_all()
    });
    // Remove the file even if the write failed, so that a partial file does not occupy disk space.
    let removed = fs::remove_file(&path);
    written.and(removed)
}

/// Replaces this process with a new one that has the same arguments. Returns only if that fails.
#[cfg(unix)]
pub(crate) fn restart_process() -> io::Error {
    use std::os::unix::process::CommandExt;
    let mut arguments = std::env::args_os();
    // Keep the process name, because the `sojourn` binary runs as a node only under the name `sojournd`.
    let name = arguments.next().unwrap_or_default();
    match std::env::current_exe() {
        Ok(program) => std::process::Command::new(program).arg0(name).args(arguments).exec(),
        Err(error) => error,
    }
}

/// Returns an error, because this platform has no `exec`. The process supervisor must restart the node.
#[cfg(not(unix))]
pub(crate) fn restart_process() -> io::Error {
    io::Error::from(io::ErrorKind::Unsupported)
}
