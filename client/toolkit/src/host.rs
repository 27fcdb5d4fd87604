//! The CLI's access to the real clock, task spawning and randomness.

use std::future::Future;
use std::time::{SystemTime, UNIX_EPOCH};

use tokio::task::JoinHandle;
use tokio::time::Instant;

/// Returns the current monotonic time. Tests can pause this clock.
#[allow(clippy::disallowed_methods, reason = "the command line is outside the simulation")]
pub fn now() -> Instant {
    Instant::now()
}

/// Returns the current time in milliseconds since the Unix epoch.
#[allow(clippy::disallowed_methods, reason = "the command line is outside the simulation")]
pub fn now_unix_ms() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
}

/// Spawns a background task on the tokio runtime.
#[allow(clippy::disallowed_methods, reason = "the command line is outside the simulation")]
pub fn spawn<T: Send + 'static>(task: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
    tokio::spawn(task)
}

/// Returns a new random number generator, seeded by the operating system.
pub fn new_rng() -> rand::rngs::StdRng {
    use rand::SeedableRng;
    rand::rngs::StdRng::from_os_rng()
}
