//! Generations, which let one record store a Redis key that is deleted and recreated any number of times.
//!
//! A higher generation replaces a lower one completely, and equal generations merge field by field. A delete
//! raises the epoch to its own timestamp, so it wins over every write that had not seen it, regardless of
//! that write's timestamp.
//!
//! A recreated key gets an epoch no lower than the *horizon*, a time 60 to 90 days in the past. It therefore
//! wins over old records that some replicas have already garbage-collected.

use super::durations::{DAY_MS, RETENTION_AFTER_LAST_USE_MS};
use super::hlc::timestamp_from_wall_ms;

/// The garbage collection horizon, a time 60 to 90 days ago, is rounded down to a multiple of this many
/// milliseconds.
///
/// A new Redis key's version (`major_version_hlc`) starts no lower than the horizon, so that the key wins over
/// records that were garbage-collected. The coarse rounding means that regions that create the same key
/// concurrently almost always compute the same horizon.
const GC_HORIZON_GRANULARITY_MS: u64 = 30 * DAY_MS;
const GC_HORIZON_GRANULARITY_HLC: u64 = GC_HORIZON_GRANULARITY_MS << 16;

/// A *dated* generation's renewal count is at least the number of the day within its horizon, shifted by this many bits.
const RENEWALS_PER_DAY_BITS: u32 = 14;
/// How far the horizon is in the past, before it is rounded down.
const GC_HORIZON_AGE_MS: u64 = RETENTION_AFTER_LAST_USE_MS - GC_HORIZON_GRANULARITY_MS;

/// Distinguishes successive uses of the same Redis key name. It increases when the key is deleted or
/// recreated, so that old content cannot merge into the new key.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RedisKeyGeneration {
    /// When the Redis key was last deleted, as a hybrid logical clock timestamp. This is the most significant
    /// part of the key's version.
    ///
    /// If no recent delete is known, it is a time 60 to 90 days before the key was created (the garbage
    /// collection horizon).
    pub major_version_hlc: u64,
    /// How many times the Redis key was created or rewritten since its last delete, whose time is
    /// `major_version_hlc`. Without a recent delete, it counts from when `major_version_hlc` was set. It is 0 for a deleted
    /// key.
    pub minor_version: u32,
}

impl RedisKeyGeneration {
    /// The value for records that have no version number: sessions created over gRPC, and Redis keys stored
    /// before on-disk format 6. Such a record cannot be recreated after a delete.
    pub const NONE: Self = Self { major_version_hlc: 0, minor_version: 0 };

    /// Returns the generation (version number) that a Redis key has after a delete. `hlc` is the delete's
    /// hybrid logical clock timestamp.
    #[must_use]
    pub fn next_after_key_delete(self, hlc: u64) -> Self {
        // The epoch must increase even if this node's clock is behind the previous delete's timestamp.
        let epoch = hlc.max(self.major_version_hlc.saturating_add(1));
        // Only horizons may be multiples of `GC_HORIZON_GRANULARITY_HLC`, because `was_deleted_since` uses that
        // to tell them from deletes.
        Self {
            major_version_hlc: epoch + u64::from(epoch.is_multiple_of(GC_HORIZON_GRANULARITY_HLC)),
            minor_version: 0,
        }
    }

    /// Returns the version that a Redis key gets when it is overwritten without being deleted first. It is
    /// lower than the version that a delete would assign, so a concurrent delete still wins.
    #[must_use]
    pub fn next_after_key_overwrite(self) -> Self {
        Self { minor_version: self.minor_version.saturating_add(1), ..self }
    }

    /// Returns the generation (version) for a write that creates a Redis key that does not currently exist.
    ///
    /// Another replica may still store an old record of the key that this replica has garbage-collected. The
    /// new key must win over that record, but lose to a recent delete. The result's `major_version_hlc` therefore has
    /// a lower bound, which lies 60 to 90 days in the past. Every garbage-collected record is older than that
    /// bound.
    #[must_use]
    pub fn next_for_key_creation(self, now_ms: u64) -> Self {
        let horizon_ms = now_ms.saturating_sub(GC_HORIZON_AGE_MS);
        let major_version_hlc = timestamp_from_wall_ms(horizon_ms - horizon_ms % GC_HORIZON_GRANULARITY_MS);
        // On overflow, the renewal count carries into the epoch, so a key never runs out of generations.
        let next = if self.minor_version == u32::MAX {
            self.next_after_key_delete(0).next_after_key_overwrite()
        } else {
            self.next_after_key_overwrite()
        };
        next.max(Self { major_version_hlc, minor_version: 1 })
    }

    /// Returns the lowest dated generation of a key that is created at `now_ms`. It rises every day.
    pub(crate) fn lowest_dated(now_ms: u64) -> Self {
        let day = now_ms.saturating_sub(GC_HORIZON_AGE_MS) % GC_HORIZON_GRANULARITY_MS / DAY_MS;
        let minor_version = (day as u32 + 1) << RENEWALS_PER_DAY_BITS;
        Self { minor_version, ..Self::NONE.next_for_key_creation(now_ms) }
    }

    /// Returns whether this generation is at least [`Self::lowest_dated`] of its day, and follows no delete.
    pub(crate) fn is_dated(self) -> bool {
        self.minor_version >> RENEWALS_PER_DAY_BITS > 0 && self.major_version_in_compact_form().is_some()
    }

    /// Returns from when [`Self::lowest_dated`] exceeds this generation, if it is dated.
    pub(super) fn superseded_at_ms(self) -> Option<u64> {
        let days_ms = u64::from(self.minor_version >> RENEWALS_PER_DAY_BITS) * DAY_MS;
        let horizon_ms = (self.major_version_hlc >> 16) + days_ms.min(GC_HORIZON_GRANULARITY_MS);
        self.is_dated().then_some(horizon_ms + GC_HORIZON_AGE_MS)
    }

    /// Returns whether the Redis key was deleted at some point between its `earlier` version and this
    /// version.
    #[must_use]
    pub fn was_deleted_since(self, earlier: Self) -> bool {
        self.major_version_hlc > earlier.major_version_hlc && self.major_version_in_compact_form().is_none()
    }

    /// Lowers an epoch that a fast clock has produced. The result is still higher than the epoch of any delete, or
    /// any horizon, respectively, from a clock up to `limit_ms`.
    pub(super) fn not_after(self, limit_ms: u64) -> Self {
        let highest = if self.was_deleted_since(Self::NONE) {
            Self::NONE.next_after_key_delete(timestamp_from_wall_ms(limit_ms + 1))
        } else {
            Self::NONE.next_for_key_creation(limit_ms + GC_HORIZON_GRANULARITY_MS)
        };
        Self { major_version_hlc: self.major_version_hlc.min(highest.major_version_hlc), ..self }
    }

    /// Returns a shorter encoding of `major_version_hlc`: its value divided by `GC_HORIZON_GRANULARITY_HLC` (30 days).
    /// Returns `None` if `major_version_hlc` is the time of a delete, which is never an exact multiple.
    pub(super) fn major_version_in_compact_form(self) -> Option<u64> {
        self.major_version_hlc
            .is_multiple_of(GC_HORIZON_GRANULARITY_HLC)
            .then_some(self.major_version_hlc / GC_HORIZON_GRANULARITY_HLC)
    }

    /// Converts a number of `GC_HORIZON_GRANULARITY_HLC` steps to a hybrid logical clock timestamp, or returns
    /// `None` on overflow. A Redis key's version stores its timestamp as such a number where possible, to
    /// save space.
    pub(super) fn gc_interval_count_to_hlc(number: u64) -> Option<u64> {
        number.checked_mul(GC_HORIZON_GRANULARITY_HLC)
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
            let collected = RedisKeyGeneration { minor_version: renewal, ..RedisKeyGeneration::NONE.next_after_key_delete(timestamp_from_wall_ms(ended_ms)) };
            prop_assert!(RedisKeyGeneration::NONE.next_for_key_creation(ended_ms + RETENTION_AFTER_LAST_USE_MS + later_ms) > collected);
        }

        #[test]
        fn dated_generation_is_superseded_exactly_when_it_says(
            created_ms in NOW_MS..NOW_MS + 400 * DAY_MS, renewals in prop_oneof![0..3_u32, 0..1_u32 << 24], later_ms in 0..99 * DAY_MS,
        ) {
            let mut generation = RedisKeyGeneration::lowest_dated(created_ms);
            generation.minor_version += renewals;
            let at_ms = generation.superseded_at_ms().unwrap();
            prop_assert!(RedisKeyGeneration::lowest_dated(at_ms + later_ms) > generation);
            prop_assert!(RedisKeyGeneration::lowest_dated(at_ms - 1) <= generation);
            prop_assert!(renewals > 3 || at_ms <= created_ms + DAY_MS);
            prop_assert_eq!(generation.next_after_key_delete(0).next_for_key_creation(created_ms).superseded_at_ms(), None);
        }

        #[test]
        fn delete_wins_over_concurrent_recreation(
            deleted_ms in NOW_MS..NOW_MS + 400 * DAY_MS, later_ms in 0..60 * DAY_MS,
        ) {
            let first = RedisKeyGeneration::NONE.next_for_key_creation(deleted_ms);
            let tombstone = first.next_after_key_delete(timestamp_from_wall_ms(deleted_ms));
            let unseen = first.next_after_key_overwrite().next_for_key_creation(deleted_ms + later_ms);
            prop_assert!(tombstone > unseen);
            prop_assert!(tombstone.next_for_key_creation(deleted_ms + later_ms).was_deleted_since(first));
            prop_assert!(!unseen.was_deleted_since(first));
        }
    }

    #[test]
    fn generation_still_increases_when_renewal_overflows() {
        let last = RedisKeyGeneration {
            minor_version: u32::MAX,
            ..RedisKeyGeneration::NONE.next_for_key_creation(NOW_MS)
        };
        assert!(last.next_for_key_creation(NOW_MS) > last);
    }
}
