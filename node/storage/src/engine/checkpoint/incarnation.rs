//! What each start notes on the disk about itself: its incarnation and its wall clock.

use sojourn_base::env::{Rng, SharedRng};

use crate::engine::error::EngineError;
use crate::store::keys::{Incarnation, LatestStart, MetaValue};
use crate::store::{Batch, Store, StoreError};

/// The largest step from one incarnation to the next.
const INCARNATION_STEP_MAX: u32 = 1 << 14;

/// Notes the wall clock of this start, and returns the latest one of all earlier starts, in
/// milliseconds. The note is synced together with the incarnation.
pub(super) fn latest_start(store: &dyn Store, now_ms: u64) -> Result<u64, StoreError> {
    let latest_ms = LatestStart::get(store)?.map_or(0, |latest| latest.0);
    let mut batch = Batch::default();
    LatestStart(now_ms.max(latest_ms)).put(&mut batch);
    store.apply(batch)?;
    Ok(latest_ms)
}

/// Gives this start an incarnation of its own. It grows by a random step, so that a start from an
/// old copy of the disk does not get the incarnation of a start that came after the copy: the two
/// would give the same dots to different writes.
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
    // Without this sync, a start after a crash could get the same incarnation, and so give the same
    // dots again.
    store.sync()?;
    Ok(next)
}
