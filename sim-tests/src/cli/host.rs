//! The real clock and CPU count of the machine that runs the simulator.

use std::time::Instant;

/// Returns the current time on the real clock, not the simulated one.
#[allow(clippy::disallowed_methods, reason = "how long the simulator itself takes")]
pub(crate) fn real_now() -> Instant {
    Instant::now()
}

/// Returns the number of threads that this machine can run in parallel.
pub(crate) fn cpu_core_count() -> usize {
    std::thread::available_parallelism().map_or(1, std::num::NonZero::get)
}
