//! Generations, which let one record store a Redis key that is deleted and recreated any number of times.
//!
//! A higher generation replaces a lower one completely, and equal generations merge field by field. A delete
//! raises the epoch to its own timestamp, so it wins over every write that had not seen it, regardless of
//! that write's timestamp.
//!
//! A recreated key gets an epoch no lower than the *horizon*, a time 60 to 90 days in the past. It therefore
//! wins over old records that some replicas have already garbage-collected.

use super::hlc::from_wall_ms;
use super::limits::DAY_MS;
use super::retention::RETENTION_MS;

/// The interval at which the garbage collection horizon advances, in milliseconds. It is long so that regions
/// that create the same key concurrently almost always use the same horizon.
const HORIZON_STEP_MS: u64 = 30 * DAY_MS;
const HORIZON_STEP_HLC: u64 = HORIZON_STEP_MS << 16;

/// The version of a Redis key, which increases when the key is deleted or recreated.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Generation {
    /// The HLC timestamp of the latest delete that the writer had seen, or of the garbage collection horizon.
    pub epoch: u64,
    /// The number of times that the key's content was started afresh within the epoch. It is 0 for the
    /// tombstone of a delete.
    pub renewal: u32,
}

impl Generation {
    /// The generation of sessions created over gRPC, and of keys stored before data format 6. Such a record
    /// is never reused.
    pub const NONE: Self = Self { epoch: 0, renewal: 0 };

    /// Returns the generation of the tombstone for a delete with the timestamp `hlc`.
    #[must_use]
    pub fn after_delete(self, hlc: u64) -> Self {
        // The epoch must increase even if this node's clock is behind the previous delete's timestamp.
        let epoch = hlc.max(self.epoch.saturating_add(1));
        // Only horizons may be multiples of the step, because `was_deleted_since` uses that to tell them from
        // deletes.
        Self { epoch: epoch + u64::from(epoch.is_multiple_of(HORIZON_STEP_HLC)), renewal: 0 }
    }

    /// Returns the next generation within the same epoch. It still loses to a concurrent delete.
    #[must_use]
    pub fn renewed(self) -> Self {
        Self { renewal: self.renewal.saturating_add(1), ..self }
    }

    /// Returns the generation for a write to a key that does not currently exist.
    ///
    /// One replica may have garbage-collected the key's last record while another still stores it. The new
    /// epoch is therefore at least the horizon, which is above the epoch of every collected record, and at
    /// least 60 days below any recent delete.
    #[must_use]
    pub fn recreated(self, now_ms: u64) -> Self {
        let horizon_ms = now_ms.saturating_sub(RETENTION_MS - HORIZON_STEP_MS);
        let epoch = from_wall_ms(horizon_ms - horizon_ms % HORIZON_STEP_MS);
        // On overflow, the renewal count carries into the epoch, so a key never runs out of generations.
        let next = if self.renewal == u32::MAX { self.after_delete(0).renewed() } else { self.renewed() };
        next.max(Self { epoch, renewal: 1 })
    }

    /// Returns whether the key was deleted between the `earlier` generation and this one.
    #[must_use]
    pub fn was_deleted_since(self, earlier: Self) -> bool {
        self.epoch > earlier.epoch && self.horizon_number().is_none()
    }

    /// Returns the epoch as a number of horizon steps, for compact encoding. Returns `None` if a delete set
    /// the epoch.
    pub(super) fn horizon_number(self) -> Option<u64> {
        self.epoch.is_multiple_of(HORIZON_STEP_HLC).then_some(self.epoch / HORIZON_STEP_HLC)
    }

    /// Converts a number of horizon steps to an epoch. Returns `None` on overflow.
    pub(super) fn epoch_from_horizon_number(number: u64) -> Option<u64> {
        number.checked_mul(HORIZON_STEP_HLC)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const NOW_MS: u64 = 1_800_000_000_000;

    proptest! {
        #[test]
        fn recreated_key_wins_over_any_garbage_collected_record(
            ended_ms in NOW_MS..NOW_MS + 400 * DAY_MS, later_ms in 1..400 * DAY_MS, renewal: u32,
        ) {
            let collected = Generation { renewal, ..Generation::NONE.after_delete(from_wall_ms(ended_ms)) };
            prop_assert!(Generation::NONE.recreated(ended_ms + RETENTION_MS + later_ms) > collected);
        }

        #[test]
        fn delete_wins_over_concurrent_recreation(
            deleted_ms in NOW_MS..NOW_MS + 400 * DAY_MS, later_ms in 0..60 * DAY_MS,
        ) {
            let first = Generation::NONE.recreated(deleted_ms);
            let tombstone = first.after_delete(from_wall_ms(deleted_ms));
            let unseen = first.renewed().recreated(deleted_ms + later_ms);
            prop_assert!(tombstone > unseen);
            prop_assert!(tombstone.recreated(deleted_ms + later_ms).was_deleted_since(first));
            prop_assert!(!unseen.was_deleted_since(first));
        }
    }

    #[test]
    fn generation_still_increases_when_renewal_overflows() {
        let last = Generation { renewal: u32::MAX, ..Generation::NONE.recreated(NOW_MS) };
        assert!(last.recreated(NOW_MS) > last);
    }
}
