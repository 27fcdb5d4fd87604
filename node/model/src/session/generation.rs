//! Generations let one record serve a Redis key that is deleted and written again without limit.
//!
//! A higher generation wins whole, and equal generations merge field by field. A delete raises the epoch to its own
//! timestamp, so it beats every write that had not seen it, whatever that write's timestamp.

use super::hlc::from_wall_ms;
use super::limits::DAY_MS;
use super::retention::RETENTION_MS;

/// The horizon advances in steps of this length, so that regions that create the same key concurrently agree on it.
const HORIZON_STEP_MS: u64 = 30 * DAY_MS;
const HORIZON_STEP: u64 = HORIZON_STEP_MS << 16;

/// Orders the successive contents of a key.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Generation {
    /// The timestamp of the latest delete that the writer had seen, or the collection horizon.
    pub epoch: u64,
    /// How often the content started over within the epoch. The tombstone of the delete itself has 0.
    pub renewal: u32,
}

impl Generation {
    /// The generation of sessions created over gRPC, and of keys stored before format 6. Such a record is never reused.
    pub const NONE: Self = Self { epoch: 0, renewal: 0 };

    /// The generation of the tombstone that a delete with this timestamp leaves.
    #[must_use]
    pub fn deleted(self, hlc: u64) -> Self {
        let epoch = hlc.max(self.epoch.saturating_add(1));
        // A delete must not look like a horizon: `was_deleted_since` relies on the difference.
        Self { epoch: epoch + u64::from(epoch.is_multiple_of(HORIZON_STEP)), renewal: 0 }
    }

    /// The next generation without a delete. It still loses to a delete that it has not seen.
    #[must_use]
    pub fn renewed(self) -> Self {
        Self { renewal: self.renewal.saturating_add(1), ..self }
    }

    /// The generation of a key that is written while it is absent.
    ///
    /// Some replica may have collected this key's last record while another still stores it. The horizon is above the
    /// epoch of every record that can have been collected, and at least 60 days below any recent delete.
    #[must_use]
    pub fn recreated(self, now_ms: u64) -> Self {
        let horizon_ms = now_ms.saturating_sub(RETENTION_MS - HORIZON_STEP_MS);
        let epoch = from_wall_ms(horizon_ms - horizon_ms % HORIZON_STEP_MS);
        // The last renewal carries into the epoch, so that no key is ever used up.
        let next = if self.renewal == u32::MAX { self.deleted(0).renewed() } else { self.renewed() };
        next.max(Self { epoch, renewal: 1 })
    }

    /// Whether a delete lies between an earlier generation and this one.
    #[must_use]
    pub fn was_deleted_since(self, earlier: Self) -> bool {
        self.epoch > earlier.epoch && self.horizon_number().is_none()
    }

    /// The number of the horizon that the epoch is, for a compact encoding. `None` if a delete set the epoch.
    pub(super) fn horizon_number(self) -> Option<u64> {
        self.epoch.is_multiple_of(HORIZON_STEP).then_some(self.epoch / HORIZON_STEP)
    }

    pub(super) fn horizon_epoch(number: u64) -> Option<u64> {
        number.checked_mul(HORIZON_STEP)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const NOW_MS: u64 = 1_800_000_000_000;

    proptest! {
        #[test]
        fn a_new_key_beats_every_record_that_can_have_been_collected(
            ended_ms in NOW_MS..NOW_MS + 400 * DAY_MS, later_ms in 1..400 * DAY_MS, renewal: u32,
        ) {
            let collected = Generation { renewal, ..Generation::NONE.deleted(from_wall_ms(ended_ms)) };
            prop_assert!(Generation::NONE.recreated(ended_ms + RETENTION_MS + later_ms) > collected);
        }

        #[test]
        fn a_delete_beats_recreations_that_had_not_seen_it(
            deleted_ms in NOW_MS..NOW_MS + 400 * DAY_MS, later_ms in 0..60 * DAY_MS,
        ) {
            let first = Generation::NONE.recreated(deleted_ms);
            let tombstone = first.deleted(from_wall_ms(deleted_ms));
            let unseen = first.renewed().recreated(deleted_ms + later_ms);
            prop_assert!(tombstone > unseen);
            prop_assert!(tombstone.recreated(deleted_ms + later_ms).was_deleted_since(first));
            prop_assert!(!unseen.was_deleted_since(first));
        }
    }

    #[test]
    fn a_key_is_never_used_up() {
        let last = Generation { renewal: u32::MAX, ..Generation::NONE.recreated(NOW_MS) };
        assert!(last.recreated(NOW_MS) > last);
    }
}
