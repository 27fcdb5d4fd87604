//! Computes when data that enters an emulated link arrives. This module is pure: the caller supplies the time
//! and the random jitter.

use std::time::Duration;

use tokio::time::Instant;

/// The latency, jitter and bandwidth limit of one direction of a link.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(crate) struct Shape {
    /// The one-way latency.
    pub(crate) delay: Duration,
    /// The maximum random deviation from `delay`, in either direction.
    pub(crate) jitter: Duration,
    /// The bandwidth limit in bytes per second, or `None` if unlimited.
    pub(crate) bandwidth_bytes: Option<u64>,
}

/// Enforces a link's bandwidth limit across all its connections by transmitting one chunk at a time.
#[derive(Debug, Default)]
pub(crate) struct Wire {
    free_at: Option<Instant>,
}

impl Wire {
    /// Queues `bytes` behind earlier chunks, and returns the time at which their transmission ends.
    pub(crate) fn sent_at(&mut self, now: Instant, bytes: usize, shape: &Shape) -> Instant {
        let Some(rate) = shape.bandwidth_bytes else { return now };
        let start = self.free_at.map_or(now, |free_at| free_at.max(now));
        let end = start + Duration::from_secs_f64(bytes as f64 / rate.max(1) as f64);
        self.free_at = Some(end);
        end
    }
}

/// Computes arrival times for one direction of one connection, so that jitter never reorders its chunks.
#[derive(Debug, Default)]
pub(crate) struct Lane {
    last: Option<Instant>,
}

impl Lane {
    /// Returns the arrival time of a chunk transmitted at `sent_at`, which is never before the previous
    /// chunk's. `jitter_factor` scales the jitter and ranges from -1 to 1.
    pub(crate) fn arrives_at(&mut self, sent_at: Instant, shape: &Shape, draw: f64) -> Instant {
        let deviation = shape.jitter.as_secs_f64() * draw.clamp(-1.0, 1.0);
        let delay = (shape.delay.as_secs_f64() + deviation).max(0.0);
        let due = sent_at + Duration::from_secs_f64(delay);
        let due = self.last.map_or(due, |last| due.max(last));
        self.last = Some(due);
        due
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::host;

    fn shape(delay_ms: u64, jitter_ms: u64) -> Shape {
        Shape {
            delay: Duration::from_millis(delay_ms),
            jitter: Duration::from_millis(jitter_ms),
            bandwidth_bytes: None,
        }
    }

    #[test]
    fn jitter_never_swaps_two_chunks() {
        let start = host::now();
        let mut lane = Lane::default();
        let late = lane.arrives_at(start, &shape(40, 10), 1.0);
        let early = lane.arrives_at(start + Duration::from_millis(1), &shape(40, 10), -1.0);
        assert_eq!(late, start + Duration::from_millis(50));
        assert_eq!(early, late);
    }

    #[test]
    fn jitter_above_the_delay_does_not_go_back_in_time() {
        let start = host::now();
        assert_eq!(Lane::default().arrives_at(start, &shape(1, 10), -1.0), start);
    }

    #[test]
    fn a_full_wire_makes_the_next_chunk_wait() {
        let start = host::now();
        let narrow = Shape { bandwidth_bytes: Some(1000), ..Shape::default() };
        let mut wire = Wire::default();
        assert_eq!(wire.sent_at(start, 500, &narrow), start + Duration::from_millis(500));
        assert_eq!(wire.sent_at(start, 500, &narrow), start + Duration::from_secs(1));
        let later = start + Duration::from_secs(5);
        assert_eq!(wire.sent_at(later, 100, &narrow), later + Duration::from_millis(100));
    }

    #[test]
    fn without_a_limit_nothing_waits() {
        let start = host::now();
        assert_eq!(Wire::default().sent_at(start, 1 << 30, &shape(40, 0)), start);
    }
}
