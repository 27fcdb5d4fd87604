//! A timer without the 1 ms granularity of tokio's, which would otherwise be part of every measured latency.
//! It is precise only on Linux.

use sojourn_toolkit::error::CliError;
use tokio::time::Instant;

/// A timer for one waiting task.
pub(crate) struct PreciseTimer {
    /// A pipe receiver is tokio's only safe way to wait for an arbitrary descriptor.
    #[cfg(target_os = "linux")]
    timerfd: tokio::net::unix::pipe::Receiver,
}

#[cfg(target_os = "linux")]
impl PreciseTimer {
    /// Creates a timer on the current runtime.
    pub(crate) fn new() -> Result<Self, CliError> {
        use rustix::time::{TimerfdClockId, TimerfdFlags, timerfd_create};
        let flags = TimerfdFlags::NONBLOCK | TimerfdFlags::CLOEXEC;
        let timerfd = timerfd_create(TimerfdClockId::Monotonic, flags).map_err(timer_error)?;
        let timerfd =
            tokio::net::unix::pipe::Receiver::from_owned_fd_unchecked(timerfd).map_err(timer_error)?;
        Ok(Self { timerfd })
    }

    /// Waits until `deadline`.
    pub(crate) async fn sleep_until(&mut self, deadline: Instant) -> Result<(), CliError> {
        use rustix::time::{Itimerspec, TimerfdTimerFlags, Timespec, timerfd_settime};
        use tokio::io::AsyncReadExt;
        // A time of zero would disarm the timer.
        let remaining = deadline.saturating_duration_since(sojourn_toolkit::host::now());
        if remaining.is_zero() {
            return Ok(());
        }
        let it_value = Timespec::try_from(remaining).map_err(std::io::Error::other).map_err(timer_error)?;
        let once = Itimerspec { it_interval: Timespec::default(), it_value };
        timerfd_settime(&self.timerfd, TimerfdTimerFlags::empty(), &once).map_err(timer_error)?;
        self.timerfd.read_u64().await.map(drop).map_err(timer_error)
    }
}

#[cfg(target_os = "linux")]
fn timer_error(error: impl Into<std::io::Error>) -> CliError {
    CliError::from_io_error("cannot use a timer", error.into())
}

#[cfg(not(target_os = "linux"))]
impl PreciseTimer {
    /// Creates a timer on the current runtime.
    pub(crate) fn new() -> Result<Self, CliError> {
        Ok(Self {})
    }

    /// Waits until `deadline`.
    pub(crate) async fn sleep_until(&mut self, deadline: Instant) -> Result<(), CliError> {
        tokio::time::sleep_until(deadline).await;
        Ok(())
    }
}
