//! Measures how long pipelined commands have waited.
//!
//! Redis commands have no deadline, and a socket does not reveal their age. Only the time in the receive buffer is
//! known, so a connection with a backlog reads ever larger parts of it.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use std::time::Duration;

use sojourn_service::internal::admission::BACKLOG_TIMEOUT_DIVISOR;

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
    last_read_at: Option<Duration>,
    shedding_since: Option<Duration>,
    last_shed_at: Option<Duration>,
}

impl Backlog {
    pub(super) fn may_have_more(&self) -> bool {
        self.full_since.is_some()
    }

    /// Returns how much the next read should take, if that is more than usual. All connections together then hold
    /// about twice what the node serves within `timeout`.
    pub(super) fn read_ahead_bytes(&self, now: Duration, timeout: Duration) -> usize {
        let is_lasting =
            self.full_since.is_some_and(|since| now >= since + timeout / BACKLOG_TIMEOUT_DIVISOR);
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
        self.last_read_at = Some(now);
    }

    /// Returns the time of a read once, which spares its first commands a look at the clock.
    pub(super) fn take_read_time(&mut self) -> Option<Duration> {
        self.last_read_at.take()
    }

    /// Returns the wait of the buffered commands, if it is long enough to matter.
    #[inline]
    pub(super) fn long_wait(&self, now: Duration, timeout: Duration) -> Option<Duration> {
        let wait = now.saturating_sub(self.received_at);
        (!timeout.is_zero() && wait >= timeout / BACKLOG_TIMEOUT_DIVISOR).then_some(wait)
    }

    pub(super) fn on_shed(&mut self, now: Duration) {
        self.shedding_since.get_or_insert(now);
        self.last_shed_at = Some(now);
    }

    pub(super) fn has_shed_recently(&self, now: Duration, timeout: Duration) -> bool {
        self.last_shed_at.is_some_and(|at| now < at + timeout * 2)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(1);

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
