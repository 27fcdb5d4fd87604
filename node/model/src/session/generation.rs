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
use super::retention::RECORD_RETENTION_MS;

/// The step by which the garbage collection horizon advances, in milliseconds.
///
/// The horizon is a time 60 to 90 days ago. A newly created Redis key gets at least this time as its
/// `epoch_hlc`, so that it wins over garbage-collected records. The step is long, so that regions that create
/// the same key concurrently almost always compute the same horizon.
const GC_HORIZON_INTERVAL_MS: u64 = 30 * DAY_MS;
const GC_HORIZON_INTERVAL_HLC: u64 = GC_HORIZON_INTERVAL_MS << 16;

/// The version of a Redis key, which increases when the key is deleted or recreated.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Generation {
    /// The major part of a Redis key's version, as a hybrid logical clock timestamp. It is the time of the
    /// key's latest known delete. If there was no recent delete, it is the garbage collection horizon, a time
    /// 60 to 90 days before the key was created.
    pub epoch_hlc: u64,
    /// The minor part of a Redis key's version: how many times the key was created or rewritten since
    /// `epoch_hlc` last changed. It is 0 for the tombstone of a delete.
    pub rewrites_in_epoch: u32,
}

impl Generation {
    /// The placeholder for records that have no generation: sessions created over gRPC, and Redis keys stored
    /// before data format 6. Such a record cannot be recreated after a delete.
    pub const NONE: Self = Self { epoch_hlc: 0, rewrites_in_epoch: 0 };

    /// Returns the next generation (version) of a Redis key when the key is deleted at the timestamp `hlc`.
    #[must_use]
    pub fn next_after_delete(self, hlc: u64) -> Self {
        // The epoch must increase even if this node's clock is behind the previous delete's timestamp.
        let epoch = hlc.max(self.epoch_hlc.saturating_add(1));
        // Only horizons may be multiples of `GC_HORIZON_INTERVAL_HLC`, because `was_deleted_since` uses that
        // to tell them from deletes.
        Self {
            epoch_hlc: epoch + u64::from(epoch.is_multiple_of(GC_HORIZON_INTERVAL_HLC)),
            rewrites_in_epoch: 0,
        }
    }

    /// Returns the next generation (version) of a Redis key when the key is rewritten without a delete. Only
    /// the minor part, `rewrites_in_epoch`, increases, so a concurrent delete still wins.
    #[must_use]
    pub fn next_after_rewrite(self) -> Self {
        Self { rewrites_in_epoch: self.rewrites_in_epoch.saturating_add(1), ..self }
    }

    /// Returns the generation (version) for a write that creates a Redis key that does not currently exist.
    ///
    /// This replica may have garbage-collected an old record of the key that another replica still stores.
    /// The new key must win over that record, but still lose to a recent delete. The result's `epoch_hlc` is
    /// therefore at least a time 60 to 90 days ago, which is later than that of every collected record.
    #[must_use]
    pub fn next_for_absent_key(self, now_ms: u64) -> Self {
        let horizon_ms = now_ms.saturating_sub(RECORD_RETENTION_MS - GC_HORIZON_INTERVAL_MS);
        let epoch_hlc = from_wall_ms(horizon_ms - horizon_ms % GC_HORIZON_INTERVAL_MS);
        // On overflow, the renewal count carries into the epoch, so a key never runs out of generations.
        let next = if self.rewrites_in_epoch == u32::MAX {
            self.next_after_delete(0).next_after_rewrite()
        } else {
            self.next_after_rewrite()
        };
        next.max(Self { epoch_hlc, rewrites_in_epoch: 1 })
    }

    /// Returns whether the key was deleted between the `earlier` generation and this one.
    #[must_use]
    pub fn was_deleted_since(self, earlier: Self) -> bool {
        self.epoch_hlc > earlier.epoch_hlc && self.epoch_as_gc_interval_count().is_none()
    }

    /// Returns `epoch_hlc` divided by `GC_HORIZON_INTERVAL_HLC`, which is shorter to encode. Returns `None`
    /// if the division has a remainder, which means that `epoch_hlc` is the timestamp of a delete.
    pub(super) fn epoch_as_gc_interval_count(self) -> Option<u64> {
        self.epoch_hlc
            .is_multiple_of(GC_HORIZON_INTERVAL_HLC)
            .then_some(self.epoch_hlc / GC_HORIZON_INTERVAL_HLC)
    }

    /// Returns the `epoch_hlc` that is `number` times `GC_HORIZON_INTERVAL_HLC`, or `None` on overflow. This
    /// reverses `epoch_as_gc_interval_count`.
    pub(super) fn epoch_from_gc_interval_count(number: u64) -> Option<u64> {
        number.checked_mul(GC_HORIZON_INTERVAL_HLC)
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
            let collected = Generation { rewrites_in_epoch: renewal, ..Generation::NONE.next_after_delete(from_wall_ms(ended_ms)) };
            prop_assert!(Generation::NONE.next_for_absent_key(ended_ms + RECORD_RETENTION_MS + later_ms) > collected);
        }

        #[test]
        fn delete_wins_over_concurrent_recreation(
            deleted_ms in NOW_MS..NOW_MS + 400 * DAY_MS, later_ms in 0..60 * DAY_MS,
        ) {
            let first = Generation::NONE.next_for_absent_key(deleted_ms);
            let tombstone = first.next_after_delete(from_wall_ms(deleted_ms));
            let unseen = first.next_after_rewrite().next_for_absent_key(deleted_ms + later_ms);
            prop_assert!(tombstone > unseen);
            prop_assert!(tombstone.next_for_absent_key(deleted_ms + later_ms).was_deleted_since(first));
            prop_assert!(!unseen.was_deleted_since(first));
        }
    }

    #[test]
    fn generation_still_increases_when_renewal_overflows() {
        let last = Generation { rewrites_in_epoch: u32::MAX, ..Generation::NONE.next_for_absent_key(NOW_MS) };
        assert!(last.next_for_absent_key(NOW_MS) > last);
    }
}
