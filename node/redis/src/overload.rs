//! Decides when commands have waited so long that rejecting them serves their clients better.
//!
//! Redis commands have no deadline, and a socket does not reveal their age. Only the time in the receive buffer is
//! known, so a connection with a backlog reads ever larger parts of it.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use std::collections::VecDeque;
use std::time::Duration;

/// With fewer, the backlog may be that of a bulk load, which wants backpressure instead of errors.
const LATE_CONNECTIONS_MIN: usize = 4;
/// During overload, a command is late after this fraction of the timeout. It may have spent as long in the socket.
const SHEDDING_TIMEOUT_DIVISOR: u32 = 4;
/// A read of this size may have emptied a full TCP window, behind which the sender has more.
const FULL_WINDOW_BYTES_MIN: usize = 32 << 10;
const READ_AHEAD_BYTES_MAX: usize = 2 << 20;

/// Tracks how long the commands in one connection's receive buffer have waited.
#[derive(Default)]
pub(super) struct Backlog {
    received_at: Duration,
    /// Since when every read has filled the buffer or emptied a full window.
    full_since: Option<Duration>,
    last_read_bytes: usize,
    shedding_since: Option<Duration>,
    last_shed_at: Option<Duration>,
}

impl Backlog {
    /// Returns how much the next read should take, if that is more than usual. All connections together then hold
    /// about twice what the node serves within `timeout`.
    pub(super) fn read_ahead_bytes(&self, now: Duration, timeout: Duration) -> usize {
        let is_lasting =
            self.full_since.is_some_and(|since| now >= since + timeout / SHEDDING_TIMEOUT_DIVISOR);
        if !is_lasting || timeout.is_zero() {
            return 0;
        }
        let may_grow = self.shedding_since.is_none() && now < self.received_at + timeout;
        (self.last_read_bytes << u8::from(may_grow)).min(READ_AHEAD_BYTES_MAX)
    }

    pub(super) fn on_read(&mut self, bytes: usize, is_buffer_full: bool, now: Duration, timeout: Duration) {
        // What the socket has behind late commands is late too.
        self.shedding_since =
            self.shedding_since.filter(|since| self.full_since.is_some() && now < *since + timeout);
        if self.shedding_since.is_none() {
            self.received_at = now;
        }
        let may_have_more = is_buffer_full || bytes >= FULL_WINDOW_BYTES_MIN;
        self.full_since = may_have_more.then(|| self.full_since.unwrap_or(now));
        self.last_read_bytes = bytes;
    }

    /// Returns the wait of the buffered commands, if it is long enough to matter.
    #[inline]
    pub(super) fn long_wait(&self, now: Duration, timeout: Duration) -> Option<Duration> {
        let wait = now.saturating_sub(self.received_at);
        (!timeout.is_zero() && wait >= timeout / SHEDDING_TIMEOUT_DIVISOR).then_some(wait)
    }

    pub(super) fn on_shed(&mut self, now: Duration) {
        self.shedding_since.get_or_insert(now);
        self.last_shed_at = Some(now);
    }

    pub(super) fn has_shed_recently(&self, now: Duration, timeout: Duration) -> bool {
        self.last_shed_at.is_some_and(|at| now < at + timeout * 2)
    }
}

/// Distinguishes lasting overload from a single stall, such as a failover.
#[derive(Default)]
pub(super) struct OverloadDetector {
    /// The connections that were last late, and when, oldest first.
    late_connections: VecDeque<(i64, Duration)>,
    /// Since when enough connections have been late.
    congested_since: Option<Duration>,
    is_overloaded: bool,
}

impl OverloadDetector {
    /// Returns whether to reject the commands of a connection that has a [`Backlog::long_wait`].
    pub(super) fn should_shed(
        &mut self,
        connection: i64,
        wait: Duration,
        now: Duration,
        timeout: Duration,
    ) -> bool {
        self.late_connections.retain(|(_, late_at)| now < *late_at + timeout * 2);
        if self.late_connections.len() < LATE_CONNECTIONS_MIN {
            self.congested_since = None;
            self.is_overloaded = false;
        }
        if !self.is_overloaded && wait < timeout {
            return false;
        }
        self.late_connections.retain(|(id, _)| *id != connection);
        self.late_connections.push_back((connection, now));
        if let Some(excess) = self.late_connections.len().checked_sub(LATE_CONNECTIONS_MIN) {
            self.late_connections.drain(..excess);
            self.is_overloaded = now >= *self.congested_since.get_or_insert(now) + timeout;
        }
        self.is_overloaded
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(1);

    fn count_rejections(
        detector: &mut OverloadDetector,
        connections: i64,
        wait_ms: u64,
        times_ms: std::ops::Range<u64>,
    ) -> usize {
        let ms = Duration::from_millis;
        times_ms
            .filter(|at| detector.should_shed(*at as i64 % connections, ms(wait_ms), ms(*at), TIMEOUT))
            .count()
    }

    #[test]
    fn bulk_loads_failovers_and_deep_pipelines_are_not_overload() {
        assert_eq!(count_rejections(&mut OverloadDetector::default(), 3, 9_000, 0..20_000), 0);
        assert_eq!(count_rejections(&mut OverloadDetector::default(), 50, 1_900, 0..900), 0);
        assert_eq!(count_rejections(&mut OverloadDetector::default(), 50, 900, 0..20_000), 0);
    }

    #[test]
    fn lasting_overload_lowers_the_timeout_until_it_ends() {
        let mut detector = OverloadDetector::default();
        assert_eq!(count_rejections(&mut detector, 8, 1_000, 0..1_103), 100);
        assert_eq!(count_rejections(&mut detector, 8, 250, 2_000..9_000), 7_000);
        assert_eq!(count_rejections(&mut detector, 8, 900, 11_000..20_000), 0);
    }

    #[test]
    fn shedding_continues_until_the_socket_is_empty() {
        let mut backlog = Backlog::default();
        backlog.on_read(100, true, Duration::ZERO, TIMEOUT);
        assert_eq!([10, 2, 1].map(|part| backlog.read_ahead_bytes(TIMEOUT / part, TIMEOUT)), [0, 200, 100]);
        backlog.on_shed(TIMEOUT);
        backlog.on_read(FULL_WINDOW_BYTES_MIN, false, TIMEOUT, TIMEOUT);
        for (is_full, wait) in [(true, Some(TIMEOUT)), (false, Some(TIMEOUT)), (true, None)] {
            backlog.on_read(100, is_full, TIMEOUT, TIMEOUT);
            assert_eq!(backlog.long_wait(TIMEOUT, TIMEOUT), wait);
        }
    }
}
