//! The traffic of the overload benchmark, independent of the protocol.

use std::ops::Range;
use std::time::Duration;

use sojourn_toolkit::error::CliError;

use crate::tally::Tally;

/// The size of a session's content.
pub(super) const SESSION_BYTES: u32 = 2_048;
pub(super) const READ_PERCENT: u64 = 60;
pub(super) const UPDATE_PERCENT: u64 = 20;
pub(super) const CREATE_PERCENT: u64 = 100 - READ_PERCENT - UPDATE_PERCENT;
pub(super) const LOGOUTS_PER_S: u32 = 20;
/// The number of sessions that are read and updated. It is fixed, so that the share of cache misses does not
/// grow between the measurement of the peak and the overload.
pub(super) const ACTIVE_SESSION_COUNT: u64 = 10_000;

/// What one request does.
#[derive(Clone, Copy, Debug)]
pub(super) enum Operation {
    Read,
    Update,
    Create,
}

impl Operation {
    /// Maps a uniformly random number below 100 to an operation.
    pub(super) fn from_draw(draw: u64) -> Self {
        match draw {
            ..READ_PERCENT => Self::Read,
            _ if draw < READ_PERCENT + UPDATE_PERCENT => Self::Update,
            _ => Self::Create,
        }
    }
}

/// The sessions that exist before the measurements, numbered in order of creation.
#[derive(Clone, Debug)]
pub(super) struct InitialSessions {
    /// The oldest sessions, which are logged out during the overload.
    pub(super) logged_out: Range<u64>,
    /// The newest sessions, which are read and updated.
    pub(super) active: Range<u64>,
}

impl InitialSessions {
    /// Plans enough sessions for their content to fill `bytes`.
    pub(super) fn filling(bytes: u64, overload_duration: Duration) -> Self {
        let logout_count = u64::from(LOGOUTS_PER_S) * overload_duration.as_secs();
        let count = (bytes / u64::from(SESSION_BYTES)).max(logout_count + ACTIVE_SESSION_COUNT);
        Self { logged_out: 0..logout_count, active: count - ACTIVE_SESSION_COUNT..count }
    }
}

/// The clients of one protocol, for nodes that store the initial sessions.
pub(super) trait Traffic {
    /// Sends the request mix in a closed loop, with `depth` requests in flight per connection. Returns the
    /// successful requests per second.
    async fn measure_goodput_per_s(&self, depth: usize, duration: Duration) -> Result<f64, CliError>;

    /// Sends the request mix in an open loop. Only responses within `duration` count, and latency counts from
    /// the time at which the client got the request.
    async fn offer(&self, requests_per_s: f64, duration: Duration) -> Result<Tally, CliError>;

    /// Logs sessions out at [`LOGOUTS_PER_S`], from a separate client.
    async fn log_out(&self, duration: Duration) -> Result<Tally, CliError>;

    /// Returns how many of the sessions to log out are reported as ended.
    async fn count_ended_sessions(&self) -> Result<u64, CliError>;
}
