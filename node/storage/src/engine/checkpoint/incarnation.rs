//! Persists the incarnation and the wall clock time of each startup.

use sojourn_base::env::{Rng, SharedRng};
use sojourn_model::internal::is_older_than_retention;

use crate::engine::error::EngineError;
use crate::store::keys::{Incarnation, LatestStartupTime, StoreMetadataValue};
use crate::store::{Batch, Store, StoreError};

/// The maximum step by which a node's incarnation number increases at each startup. The step is random, so
/// that a node restored from an old disk snapshot is unlikely to reuse a number.
const INCARNATION_INCREASE_PER_START_MAX: u32 = 1 << 14;

/// Saves the time of this startup, unless a later startup time is already stored. Returns the later of the
/// stored time and `logged_ms`, in milliseconds since the Unix epoch, or 0 if there was none.
///
/// Does not sync to disk, because `advance_incarnation` runs next and syncs.
pub(super) fn record_startup_time(store: &dyn Store, now_ms: u64, logged_ms: u64) -> Result<u64, StoreError> {
    let started_ms = LatestStartupTime::get(store)?.map_or(0, |latest| latest.0);
    let latest_ms = started_ms.max(logged_ms);
    // A restart must not make outdated data look recent.
    if !is_older_than_retention(latest_ms, now_ms) {
        let mut batch = Batch::default();
        LatestStartupTime(now_ms.max(started_ms)).put(&mut batch);
        store.apply(batch)?;
    }
    Ok(latest_ms)
}

/// Increases the incarnation (the node's restart counter), syncs it to disk and returns it.
///
/// The incarnation is part of every write's ID, so it must never repeat. It therefore grows by a random step.
/// With a fixed step, a node restored from an old disk snapshot would reuse an incarnation that it had used
/// after the snapshot was taken.
pub(super) fn advance_incarnation(store: &dyn Store, rng: &SharedRng) -> Result<u32, EngineError> {
    let last = Incarnation::get(store)?.map_or(0, |last| last.0);
    if sojourn_model::injected_bug!(IncarnationStays) && last > 0 {
        return Ok(last);
    }
    let step = rng.with(|rng| rng.random_range(1..=INCARNATION_INCREASE_PER_START_MAX));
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
