//! Restarts the node when its disk recovers from a failed write.
//!
//! After a failed write, the database can no longer be trusted. The node stops writing, and continues to serve reads
//! from memory. When the disk works again, the node saves its log, restarts and replays it.

use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use sojourn_storage::engine::Engine;
use sojourn_storage::internal::{drop_cached_pages, is_device_error};
use tokio_util::sync::CancellationToken;

/// The size of the file that is written to test whether a failed disk has recovered, in bytes. A smaller file
/// could succeed on a nearly full disk, which would then fail again right after the node restarts.
const DISK_PROBE_FILE_BYTES: usize = 16 << 20;

/// How often to test whether a failed disk is writable again.
const DISK_PROBE_INTERVAL: Duration = Duration::from_secs(2);
const LOG_RETRY_INTERVAL: Duration = Duration::from_millis(200);

/// The node's storage engine. The cell is empty until the node has started.
pub(crate) type SharedEngine = Arc<OnceLock<Arc<Engine>>>;

/// Waits for `failed` to signal a disk failure, and then until a restart would lose nothing.
pub(crate) async fn wait_for_disk_recovery(
    failed: CancellationToken,
    engine: SharedEngine,
    data_dir: PathBuf,
) {
    failed.cancelled().await;
    tracing::error!("a disk write failed; the node will restart itself when the disk recovers");
    while let Some(engine) = engine.get()
        && let Err(error) = engine.maintenance().save_log().await
    {
        tracing::debug!(%error, "cannot save the latest writes yet");
        tokio::time::sleep(LOG_RETRY_INTERVAL).await;
    }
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

/// Describes the disk's fault, if it has one that may end.
pub(crate) async fn find_temporary_fault(data_dir: &Path) -> Option<&'static str> {
    let error = probe_disk(data_dir).await.err()?;
    match error.kind() {
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => {
            Some("the disk is full; add 256 MiB, and the node will start")
        }
        _ => is_device_error(&error).then_some("the disk has failed; the node will start when it recovers"),
    }
}

async fn probe_disk(data_dir: &Path) -> io::Result<()> {
    let data_dir = data_dir.to_owned();
    tokio::task::spawn_blocking(move || write_disk_probe_file(&data_dir)).await?
}

fn write_disk_probe_file(data_dir: &Path) -> io::Result<()> {
    let path = data_dir.join("write-test");
    let written = File::create(&path).and_then(|mut file| {
        file.write_all(&vec![0; DISK_PROBE_FILE_BYTES])?;
        file.sync_all()?;
        drop_cached_pages(&file)?;
        File::open(&path)?.read_exact(&mut [0])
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
    match crate::running_binary::running_binary_path() {
        Ok(program) => std::process::Command::new(program).arg0(name).args(arguments).exec(),
        Err(error) => error,
    }
}

/// Returns an error, because this platform has no `exec`. The process supervisor must restart the node.
#[cfg(not(unix))]
pub(crate) fn restart_process() -> io::Error {
    io::Error::from(io::ErrorKind::Unsupported)
}
