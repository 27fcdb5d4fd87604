//! The types of the store's operations that run in steps.

use super::{Batch, StoreError};

/// The consecutive parts of one batch, which must not change the replication log.
pub type BatchParts<'a> = &'a mut dyn Iterator<Item = Result<Batch, StoreError>>;

/// The result of one step of `Store::purge_before`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PurgeProgress {
    /// More steps remain.
    Working,
    /// The purge cannot continue until the disk has this many free bytes.
    NeedsSpace(u64),
    /// The outdated values are gone.
    Finished,
}
