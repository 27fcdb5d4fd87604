//! Reads one record.

use bytes::Bytes;
use sojourn_model::session::{Key, VersionVector};
use sojourn_model::step::StepError;

use crate::engine::Engine;
use crate::engine::error::EngineError;
use crate::engine::partition::{Loaded, Lookup, PartitionState};
use crate::engine::shared::Shared;

/// A record as it is held.
#[derive(Debug, Clone)]
pub struct Record {
    /// Its encoded state. The session may have expired or ended: judge that with a `SessionView`.
    pub state: Bytes,
    /// The highest writes that a reader of this record may have seen: those of its partition, and
    /// those that the record holds ahead of it. The source of a causal token.
    pub vector: VersionVector,
}

impl Engine {
    /// Reads one record: a lock and a reference if it is in memory, the store otherwise.
    ///
    /// # Errors
    /// [`StepError::Partial`] if the record was lost by this node's disk and must be fetched,
    /// [`EngineError::Store`] if the record is cold and the disk fails.
    pub async fn read(&self, key: Key) -> Result<Option<Record>, EngineError> {
        let shared = &self.shared;
        let (_, cell) = shared.cell_of(&key)?;
        let mut loaded: Option<Loaded> = None;
        loop {
            let (found, vector) = shared.with(cell, |state| {
                (state.look_up(&key, loaded.as_ref()), shared.seen_by_reader(state, &key))
            });
            match found {
                Lookup::Held(state) => {
                    if loaded.is_some() {
                        shared.evict_from(cell);
                    }
                    return Ok(Some(Record { state, vector }));
                }
                Lookup::Absent => return Ok(None),
                Lookup::Quarantined => return Err(EngineError::Refused(StepError::Partial)),
                Lookup::Cold { evictions } => loaded = Some(shared.load(key, evictions).await?),
            }
        }
    }

    /// As [`Self::try_read`], the encoded state alone.
    pub fn try_state(&self, key: Key) -> Option<Option<Bytes>> {
        let (_, cell) = self.shared.cell_of(&key).ok()?;
        match self.shared.with(cell, |state| state.look_up(&key, None)) {
            Lookup::Held(state) => Some(Some(state)),
            Lookup::Absent => Some(None),
            Lookup::Cold { .. } | Lookup::Quarantined => None,
        }
    }

    /// Calls `inspect` with a record, or with `None` if the key has none, without taking a reference to it. Returns `None`
    /// if the store must be read first. `inspect` runs under the partition's lock and may read the global partition:
    /// nobody waits for another partition while holding the lock of that one.
    pub fn try_inspect<T>(&self, key: Key, inspect: impl FnOnce(Option<&Bytes>) -> T) -> Option<T> {
        let (_, cell) = self.shared.cell_of(&key).ok()?;
        let mut state = cell.state.lock();
        if let Some(record) = state.cached(&key) {
            return Some(inspect(Some(record)));
        }
        matches!(state.look_up(&key, None), Lookup::Absent).then(|| inspect(None))
    }

    /// Reads one record if memory can answer. `None`: call [`Self::read`] instead.
    #[must_use]
    pub fn try_read(&self, key: Key) -> Option<Option<Record>> {
        let shared = &self.shared;
        let (_, cell) = shared.cell_of(&key).ok()?;
        let look =
            |state: &mut PartitionState| (state.look_up(&key, None), shared.seen_by_reader(state, &key));
        match shared.with(cell, look) {
            (Lookup::Held(state), vector) => Some(Some(Record { state, vector })),
            (Lookup::Absent, _) => Some(None),
            (Lookup::Cold { .. } | Lookup::Quarantined, _) => None,
        }
    }
}

impl Shared {
    /// The highest writes that a reader of a record may have seen.
    pub(in crate::engine) fn seen_by_reader(
        &self,
        partition: &mut PartitionState,
        key: &Key,
    ) -> VersionVector {
        partition.seen_by_reader(key, || self.env.clock.monotonic())
    }
}
