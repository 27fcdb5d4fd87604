//! Computes when data that enters an emulated link arrives. This module is pure: the caller supplies the time
//! and the random jitter.

use std::time::Duration;

use tokio::time::Instant;

/// The latency, jitter and bandwidth limit of one direction of a link.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(crate) struct LinkConditions {
    /// How long data takes to cross the emulated WAN link in one direction, before jitter is added.
    pub(crate) one_way_latency: Duration,
    /// The maximum random deviation above or below `one_way_latency`.
    pub(crate) jitter: Duration,
    /// The bandwidth limit in bytes per second, or `None` if unlimited.
    pub(crate) bandwidth_bytes_per_s: Option<u64>,
}

/// Enforces a link's bandwidth limit across all its connections by transmitting one chunk at a time.
#[derive(Debug, Default)]
pub(crate) struct BandwidthLimiter {
    busy_until: Option<Instant>,
}

impl BandwidthLimiter {
    /// Queues `bytes` behind earlier chunks, and returns the time at which their transmission ends.
    pub(crate) fn schedule_transmission(
        &mut self,
        now: Instant,
        bytes: usize,
        conditions: &LinkConditions,
    ) -> Instant {
        let Some(rate) = conditions.bandwidth_bytes_per_s else { return now };
        let start = self.busy_until.map_or(now, |free_at| free_at.max(now));
        let end = start + Duration::from_secs_f64(bytes as f64 / rate.max(1) as f64);
        self.busy_until = Some(end);
        end
    }
}

/// Computes arrival times for one direction of one connection, so that jitter never reorders its chunks.
#[derive(Debug, Default)]
pub(crate) struct InOrderArrivalScheduler {
    last_arrival: Option<Instant>,
}

impl InOrderArrivalScheduler {
    /// Returns the arrival time of a chunk transmitted at `sent_at`. The result is never earlier than the
    /// previous chunk's arrival. `jitter_factor` scales the link's jitter, and ranges from -1 to 1.
    pub(crate) fn schedule_next_arrival(
        &mut self,
        sent_at: Instant,
        conditions: &LinkConditions,
        jitter_factor: f64,
    ) -> Instant {
        let deviation = conditions.jitter.as_secs_f64() * jitter_factor.clamp(-1.0, 1.0);
        let delay = (conditions.one_way_latency.as_secs_f64() + deviation).max(0.0);
        let arrival = sent_at + Duration::from_secs_f64(delay);
        let arrival = self.last_arrival.map_or(arrival, |last| arrival.max(last));
        self.last_arrival = Some(arrival);
        arrival
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::host;

    fn link_shape(delay_ms: u64, jitter_ms: u64) -> LinkConditions {
        LinkConditions {
            one_way_latency: Duration::from_millis(delay_ms),
            jitter: Duration::from_millis(jitter_ms),
            bandwidth_bytes_per_s: None,
        }
    }

    #[test]
    fn jitter_never_reorders_chunks() {
        let start = host::now();
        let mut lane = InOrderArrivalScheduler::default();
        let late = lane.schedule_next_arrival(start, &link_shape(40, 10), 1.0);
        let early = lane.schedule_next_arrival(start + Duration::from_millis(1), &link_shape(40, 10), -1.0);
        assert_eq!(late, start + Duration::from_millis(50));
        assert_eq!(early, late);
    }

    #[test]
    fn jitter_never_makes_the_delay_negative() {
        let start = host::now();
        assert_eq!(
            InOrderArrivalScheduler::default().schedule_next_arrival(start, &link_shape(1, 10), -1.0),
            start
        );
    }

    #[test]
    fn bandwidth_limit_delays_the_next_chunk() {
        let start = host::now();
        let narrow = LinkConditions { bandwidth_bytes_per_s: Some(1000), ..LinkConditions::default() };
        let mut wire = BandwidthLimiter::default();
        assert_eq!(wire.schedule_transmission(start, 500, &narrow), start + Duration::from_millis(500));
        assert_eq!(wire.schedule_transmission(start, 500, &narrow), start + Duration::from_secs(1));
        let later = start + Duration::from_secs(5);
        assert_eq!(wire.schedule_transmission(later, 100, &narrow), later + Duration::from_millis(100));
    }

    #[test]
    fn unlimited_bandwidth_adds_no_delay() {
        let start = host::now();
        assert_eq!(
            BandwidthLimiter::default().schedule_transmission(start, 1 << 30, &link_shape(40, 0)),
            start
        );
    }
}
