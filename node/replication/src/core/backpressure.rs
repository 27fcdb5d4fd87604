//! Throttles local writes while a neighbor has a large backlog, so that a burst of writes cannot leave the
//! region's replicas behind.
//!
//! Only a neighbor that is keeping up can throttle writers. A neighbor that is frozen, very slow or catching
//! up from the log is left behind, and stops serving on its own (`readiness`). Evicted nodes and peers in other
//! regions never throttle writers.

use std::time::Duration;

use super::link::Link;
use super::readiness::REPLICATION_LAG_WHILE_SERVING_MAX;
use super::{Effect, EventContext, LEASE_DURATION, ReplicationCore};

/// A neighbor is busy while it has more than this to apply, and some of it for longer than `BUSY_DELAY_MIN`.
const BUSY_BYTES_MIN: usize = 48 << 10;
const BUSY_DELAY_MIN: Duration = Duration::from_millis(5);

impl ReplicationCore {
    /// Returns whether more relayed entries would delay this region's writes, which queue behind them.
    pub(crate) fn has_busy_neighbor(&self, now: Duration) -> bool {
        self.throttling_links().any(|link| {
            link.in_flight_bytes > BUSY_BYTES_MIN
                && link
                    .in_flight_entries
                    .front()
                    .is_some_and(|oldest| now >= oldest.queued_at + BUSY_DELAY_MIN)
        })
    }

    fn throttling_links(&self) -> impl Iterator<Item = &Link> {
        let members = self.in_sync().neighbors().filter(|id| !self.in_sync().has_evicted(*id));
        members.filter_map(|id| self.peers.get(&id)?.link.as_ref())
    }

    pub(super) fn update_write_throttle(&mut self, context: &mut EventContext<'_>) {
        let links = self.throttling_links();
        let until =
            links.filter_map(|link| write_throttle_deadline(link, self.config.backlog_bytes_max)).max();
        let until = until.filter(|until| *until > context.now).unwrap_or_default();
        if std::mem::replace(&mut self.writes_throttled_until, until) != until {
            context.effects.push(Effect::ThrottleWrites { until });
        }
    }
}

/// Returns the monotonic time until which local writes are blocked because too much data on `link` is
/// unacknowledged. Returns `None` if at most `backlog_bytes_max` bytes are unacknowledged, or if the peer is
/// catching up from the log.
fn write_throttle_deadline(link: &Link, backlog_bytes_max: usize) -> Option<Duration> {
    if link.in_flight_bytes + link.send_queue.size_bytes() <= backlog_bytes_max
        || !link.catch_up_ranges.is_empty()
    {
        return None;
    }
    let oldest = link.in_flight_entries.front().or(link.send_queue.front())?.queued_at;
    // Each acknowledgment extends the throttling by one lease, so a frozen neighbor soon stops blocking
    // writers. The `REPLICATION_LAG_WHILE_SERVING_MAX` cap does the same for a neighbor that is very slow.
    Some((oldest.max(link.last_ack_at) + LEASE_DURATION).min(oldest + REPLICATION_LAG_WHILE_SERVING_MAX))
}
