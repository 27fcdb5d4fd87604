//! Persists the incarnation and the wall clock time of each startup.

use sojourn_base::env::{Rng, SharedRng};

use crate::engine::error::EngineError;
use crate::store::keys::{Incarnation, LatestStart, MetaValue};
use crate::store::{Batch, Store, StoreError};

/// The maximum increase from one incarnation to the next.
const INCARNATION_STEP_MAX: u32 = 1 << 14;

/// Stores the wall clock time of this startup, and returns the latest time of any earlier startup, in
/// milliseconds. The write is synced later, together with the incarnation.
pub(super) fn record_startup_time(store: &dyn Store, now_ms: u64) -> Result<u64, StoreError> {
    let latest_ms = LatestStart::get(store)?.map_or(0, |latest| latest.0);
    let mut batch = Batch::default();
    LatestStart(now_ms.max(latest_ms)).put(&mut batch);
    store.apply(batch)?;
    Ok(latest_ms)
}

/// Assigns a new incarnation to this run, and syncs it to disk.
///
/// The incarnation grows by a random step. With a fixed step, a node restored from an old disk snapshot would
/// reuse the incarnation of a run that followed the snapshot. The two runs would then assign the same dots to
/// different writes.
pub(super) fn advance_incarnation(store: &dyn Store, rng: &SharedRng) -> Result<u32, EngineError> {
    let last = Incarnation::get(store)?.map_or(0, |last| last.0);
    if sojourn_model::injected_bug!(IncarnationStays) && last > 0 {
        return Ok(last);
    }
    let step = rng.with(|rng| rng.random_range(1..=INCARNATION_STEP_MAX));
    let next = last.checked_add(step).ok_or_else(|| StoreError::Unusable {
        detail: "its restart counter (incarnation number) is exhausted".into(),
    })?;
    let mut batch = Batch::default();
    Incarnation(next).put(&mut batch);
    store.apply(batch)?;
    // Without this sync, a restart after a crash could get the same incarnation, and would then reuse dots.
    store.sync()?;
    Ok(next)
}
