//! Hybrid logical clock timestamps (Kulkarni et al., "Logical Physical Clocks", 2014).

use super::Origin;

/// The timestamp of a write, which decides the winner among concurrent writes.
///
/// Timestamps are totally ordered. They are also unique, because a node never issues the same `hlc` twice
/// between restarts, unless its clock is rewound after running too far ahead.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Stamp {
    /// The hybrid logical clock value: 48 bits of milliseconds since the Unix epoch, and a 16-bit counter.
    pub hlc: u64,
    /// The node that accepted the write, which breaks ties between equal `hlc` values.
    pub origin: Origin,
}

impl Stamp {
    /// Returns the physical part of the timestamp, in milliseconds since the Unix epoch.
    #[must_use]
    pub fn wall_ms(self) -> u64 {
        self.hlc >> 16
    }
}
