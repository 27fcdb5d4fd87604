//! The hybrid logical clock (HLC) that timestamps writes (Kulkarni et al., "Logical Physical Clocks", 2014).

#[doc(hidden)]
pub use crate::compat::session_hlc::*;

/// The error for a remote timestamp that is too far ahead of the local wall clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("timestamp is {ahead_ms} ms ahead of the local clock, but the limit is {offset_max_ms} ms")]
pub struct TimestampTooFarAhead {
    /// How far the timestamp is ahead of the wall clock, in milliseconds.
    pub ahead_ms: u64,
    /// How far a timestamp may be ahead of the local clock, in milliseconds.
    pub offset_max_ms: u64,
}

/// A hybrid logical clock. Its timestamps have 48 bits of milliseconds since the Unix epoch, and a 16-bit
/// counter.
///
/// It never reads the system clock: the caller passes in the wall time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Hlc {
    last_timestamp: u64,
}

impl Hlc {
    /// Creates a clock whose timestamps are all greater than `last_timestamp`, such as a high-water mark saved before a
    /// restart.
    #[must_use]
    pub fn starting_after(last_timestamp: u64) -> Self {
        Self { last_timestamp }
    }

    /// Returns the highest timestamp that the clock has issued or observed.
    #[must_use]
    pub fn last_timestamp(&self) -> u64 {
        self.last_timestamp
    }

    /// Returns a new timestamp that is greater than the last one. If the counter overflows, it carries into
    /// the milliseconds.
    pub fn tick(&mut self, wall_ms: u64) -> u64 {
        self.last_timestamp = timestamp_from_wall_ms(wall_ms).max(self.last_timestamp.saturating_add(1));
        self.last_timestamp
    }

    /// Advances the clock to a remote timestamp, so that later local timestamps are greater.
    ///
    /// # Errors
    /// Returns [`TimestampTooFarAhead`] and leaves the clock unchanged if the timestamp is more than `offset_max_ms`
    /// ahead of `wall_ms`. This keeps one faulty clock from advancing all others.
    pub fn observe_remote_timestamp(
        &mut self,
        remote: u64,
        wall_ms: u64,
        offset_max_ms: u64,
    ) -> Result<(), TimestampTooFarAhead> {
        let ahead_ms = (remote >> 16).saturating_sub(wall_ms);
        if ahead_ms > offset_max_ms && !crate::injected_bug!(FutureStampMovesClock) {
            return Err(TimestampTooFarAhead { ahead_ms, offset_max_ms });
        }
        self.last_timestamp = self.last_timestamp.max(remote);
        Ok(())
    }

    /// Resets this hybrid logical clock to `wall_ms` if it is more than `offset_max_ms` ahead, as happens
    /// after a fast wall clock is corrected. Without the reset, peers would delay this node's writes for
    /// being too far in the future.
    ///
    /// The caller must first verify `wall_ms` against the peers' clocks.
    ///
    /// Sequential writes keep their order, because timestamps only resolve conflicts between concurrent
    /// writes. The exception is a future-dated write that this node loses in a crash but a peer keeps. It can
    /// win over this node's later writes.
    pub fn rewind_if_ahead(&mut self, wall_ms: u64, offset_max_ms: u64) {
        if (self.last_timestamp >> 16).saturating_sub(wall_ms) > offset_max_ms {
            self.last_timestamp = timestamp_from_wall_ms(wall_ms);
        }
    }
}

/// Returns the lowest HLC timestamp in the millisecond `wall_ms`. Times that exceed 48 bits are clamped.
#[must_use]
pub fn timestamp_from_wall_ms(wall_ms: u64) -> u64 {
    wall_ms.min((1 << 48) - 1) << 16
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timestamps_increase_when_the_wall_clock_stalls_or_goes_backward() {
        let mut clock = Hlc::default();
        let first = clock.tick(1_000);
        let second = clock.tick(1_000);
        let third = clock.tick(10);
        assert!(first < second && second < third);
        assert_eq!(third >> 16, 1_000);
        assert_eq!(clock.tick(2_000), 2_000 << 16);
    }

    #[test]
    fn ticks_exceed_an_observed_timestamp() {
        let mut clock = Hlc::default();
        let remote = (1_400 << 16) + 7;
        assert_eq!(clock.observe_remote_timestamp(remote, 1_000, 500), Ok(()));
        assert!(clock.tick(1_000) > remote);
    }

    #[test]
    fn rejects_a_future_timestamp_without_advancing() {
        let mut clock = Hlc::starting_after(5);
        let rejected = clock.observe_remote_timestamp(1_501 << 16, 1_000, 500);
        assert_eq!(rejected, Err(TimestampTooFarAhead { ahead_ms: 501, offset_max_ms: 500 }));
        assert_eq!(clock.last_timestamp(), 5);
    }

    #[test]
    fn rewinds_only_when_ahead_by_more_than_the_maximum_offset() {
        let mut clock = Hlc::starting_after(2_000 << 16);
        clock.rewind_if_ahead(1_500, 500);
        assert_eq!(
            clock.last_timestamp(),
            2_000 << 16,
            "a clock within the maximum offset must not be rewound"
        );
        clock.rewind_if_ahead(1_499, 500);
        assert_eq!(clock.tick(1_499), (1_499 << 16) + 1);
    }

    #[test]
    fn counter_overflow_carries_into_milliseconds() {
        let mut clock = Hlc::starting_after((1_000 << 16) + 0xffff);
        assert_eq!(clock.tick(1_000), 1_001 << 16);
    }
}
