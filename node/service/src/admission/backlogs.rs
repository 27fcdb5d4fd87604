//! Decides when to reject pipelined commands that have no timeout. They wait in their connections, where the gate's
//! queues do not see them.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use std::collections::VecDeque;
use std::time::Duration;

/// With fewer, the backlog may be that of a bulk load, which wants backpressure instead of errors.
const LATE_CONNECTIONS_MIN: usize = 4;
/// During overload, a pipelined request is late after this fraction of the timeout. It may have spent as long in the socket.
pub const BACKLOG_TIMEOUT_DIVISOR: u32 = 4;

/// Distinguishes lasting overload from a single stall, such as a failover.
#[derive(Default)]
pub(super) struct LateConnections {
    /// The connections that were last late, and when, oldest first.
    late_connections: VecDeque<(i64, Duration)>,
    /// Since when enough connections have been late.
    congested_since: Option<Duration>,
    is_overloaded: bool,
}

impl LateConnections {
    /// Returns whether to reject the commands of a connection that have waited for at least the lowered timeout.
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
        detector: &mut LateConnections,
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
        assert_eq!(count_rejections(&mut LateConnections::default(), 3, 9_000, 0..20_000), 0);
        assert_eq!(count_rejections(&mut LateConnections::default(), 50, 1_900, 0..900), 0);
        assert_eq!(count_rejections(&mut LateConnections::default(), 50, 900, 0..20_000), 0);
    }

    #[test]
    fn lasting_overload_lowers_the_timeout_until_it_ends() {
        let mut detector = LateConnections::default();
        assert_eq!(count_rejections(&mut detector, 8, 1_000, 0..1_103), 100);
        assert_eq!(count_rejections(&mut detector, 8, 250, 2_000..9_000), 7_000);
        assert_eq!(count_rejections(&mut detector, 8, 900, 11_000..20_000), 0);
    }
}
