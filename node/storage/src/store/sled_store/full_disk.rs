//! Makes writes wait while another program has filled the disk.
//!
//! A failed write would take the node out of service until it restarts. A waiting one is only a stall, during which a
//! region still serves reads and logouts from memory.

use std::sync::atomic::Ordering;
use std::time::Duration;

use super::SledStore;

/// The free space below which the database waits. sled writes several megabytes in the background.
pub(super) const DATABASE_FREE_BYTES_MIN: u64 = 8 << 20;
/// The free space below which the log waits too.
pub const LOG_FREE_BYTES_MIN: u64 = 2 << 20;
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

impl SledStore {
    /// Blocks the thread. A store that was opened on a full disk does not wait, so that startup can report the error.
    pub(super) fn wait_for_free_space(&self, bytes_min: u64) {
        let mut has_logged = false;
        while let Ok(free_bytes) = self.directory.free_bytes() {
            let is_ample = free_bytes >= 2 * DATABASE_FREE_BYTES_MIN;
            if !self.has_had_free_space.fetch_or(is_ample, Ordering::Relaxed) || free_bytes >= bytes_min {
                return;
            }
            if !std::mem::replace(&mut has_logged, true) {
                sojourn_base::error!("the disk is full; add 256 MiB, and do not restart the node");
            }
            std::thread::sleep(CHECK_INTERVAL);
        }
    }
}
