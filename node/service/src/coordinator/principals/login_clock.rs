//! Orders the logins that a principal makes at this node within one millisecond. Their entries are usually in
//! different shards, so the list itself cannot.

use parking_lot::Mutex;
use sojourn_model::session::Key;

/// Principals share these, which at worst moves a login's time slightly ahead.
const SLOT_COUNT: usize = 1_024;
/// A burst of logins runs ahead of the clock by at most this much.
const LEAD_MS_MAX: u64 = 50;

pub(in crate::coordinator) struct LoginClock(Mutex<Vec<u64>>);

impl Default for LoginClock {
    fn default() -> Self {
        Self(Mutex::new(vec![0; SLOT_COUNT]))
    }
}

impl LoginClock {
    /// Returns the time for a new entry in the list that has the global record `list_key`.
    pub(super) fn next_ms(&self, list_key: Key, now_ms: u64) -> u64 {
        let last_ms = &mut self.0.lock()[u128::from_be_bytes(list_key.0) as usize % SLOT_COUNT];
        *last_ms = (*last_ms + 1).clamp(now_ms, now_ms + LEAD_MS_MAX);
        *last_ms
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn orders_a_burst_without_running_away() {
        let clock = LoginClock::default();
        let times: Vec<_> = (0..99).map(|_| clock.next_ms(Key([1; 16]), 1_000)).collect();
        assert_eq!((&times[..3], times[98]), (&[1_000, 1_001, 1_002][..], 1_050));
        assert_eq!(clock.next_ms(Key([2; 16]), 1_000), 1_000);
        assert_eq!(clock.next_ms(Key([1; 16]), 5_000), 5_000);
    }
}
