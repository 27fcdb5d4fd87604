//! Receives a partition's records from a peer.

use std::collections::BTreeSet;

use bytes::Bytes;
use sojourn_model::session::{Dot, Key, Partition, Retired, VersionVector};
use sojourn_proto::replication::v1 as pb;
use sojourn_storage::engine::Covered;

use super::SKETCH_SCAN_ITEMS;
use super::sketch::{SYMBOL_BYTES, SYMBOLS_MIN, Sketch};
use crate::fetch::FetchError;
use crate::replica::Replica;
use crate::vectors;

/// Maximum number of entries per origin that are confirmed after a transfer. Only the newest entries are
/// likely to have a request waiting for them.
const CONFIRMED_MAX: u64 = 1_024;

/// The receiving side of a partition transfer.
pub struct TransferIn<'a> {
    replica: &'a dyn Replica,
    partition: Partition,
    before: VersionVector,
    /// The sketch of this replica's records, and the number of its symbols that have been sent.
    sketch: Option<(Sketch, usize)>,
}

impl<'a> TransferIn<'a> {
    /// Starts receiving `partition` into `replica`.
    #[must_use]
    pub fn new(replica: &'a dyn Replica, partition: Partition) -> Self {
        Self { replica, partition, before: replica.vector(partition), sketch: None }
    }

    /// Builds a sketch of this replica's records, so that the sender can omit identical records. Returns the
    /// first request, or `None` if this replica has no records.
    ///
    /// # Errors
    /// Fails if the engine cannot read its records.
    pub async fn sketch(&mut self, seed: u64) -> Result<Option<pb::ReconcileRequest>, FetchError> {
        let records = self.replica.records(self.partition);
        if records == 0 {
            return Ok(None);
        }
        // Leave partial records out of the sketch, so that the peer sends them. A record that was lost on
        // disk counts as restored only once a peer has sent it, even if the bytes are equal.
        let partials: BTreeSet<Key> = self.replica.partials(self.partition, usize::MAX).into_iter().collect();
        let mut sketch = Sketch::new(seed, records);
        let mut after = None;
        loop {
            let page = self.replica.scan(self.partition, after, SKETCH_SCAN_ITEMS).await?;
            page.iter()
                .filter(|(key, _)| !partials.contains(key))
                .for_each(|(key, record)| sketch.add(*key, record));
            after = page.last().filter(|_| page.len() == SKETCH_SCAN_ITEMS).map(|(key, _)| *key);
            if after.is_none() {
                break;
            }
        }
        self.sketch = Some((sketch, 0));
        let partition = self.partition.0.into();
        Ok(self.symbols(SYMBOLS_MIN).map(|request| pb::ReconcileRequest {
            partition,
            seed,
            records,
            ..request
        }))
    }

    /// Returns a request with more symbols, if `chunk` asks for them.
    pub fn respond_to(&mut self, chunk: &pb::TransferChunk) -> Option<pb::ReconcileRequest> {
        self.symbols(usize::try_from(chunk.symbols_wanted).ok().filter(|wanted| *wanted > 0)?)
    }

    fn symbols(&mut self, count: usize) -> Option<pb::ReconcileRequest> {
        let (sketch, sent) = self.sketch.as_mut()?;
        let symbols = sketch.encode(*sent, count);
        *sent += symbols.len() / SYMBOL_BYTES;
        Some(pb::ReconcileRequest { symbols, ..pb::ReconcileRequest::default() })
    }

    /// Merges one chunk. After the last chunk, persists the partition and returns the dots of the newest
    /// writes that the transfer added. Those writes will not arrive as log entries, and their origins may be
    /// waiting for a confirmation.
    ///
    /// # Errors
    /// Fails if the chunk is malformed, or if the engine cannot merge or persist it.
    pub async fn take(&self, chunk: pb::TransferChunk) -> Result<Option<Vec<(Partition, Dot)>>, FetchError> {
        let states = pairs(chunk.keys_and_states)?;
        let decode = |vector| vectors::decode_one(vector, self.partition).map_err(|_| FetchError::Malformed);
        let seen = decode(chunk.seen)?;
        // Only the last chunk advances the version vector, because the sender's vector describes the transfer
        // as a whole.
        let covered = match chunk.last {
            true => Covered::Partition { whole: decode(chunk.vector)?, seen },
            false => Covered::Unknown { seen },
        };
        self.replica.merge_states(self.partition, states, covered).await?;
        if !chunk.last {
            return Ok(None);
        }
        self.replica.retire(self.partition, Retired::from_vector(&decode(chunk.floors)?));
        // Persist before confirming. Transferred records are not in the log, so a log sync does not make them
        // durable.
        self.replica.persist().await?;
        Ok(Some(self.brought()))
    }

    fn brought(&self) -> Vec<(Partition, Dot)> {
        let held = self.replica.vector(self.partition);
        let newest = held.dots.into_iter().flat_map(|(origin, last)| {
            let first = self.before.get(&origin).max(last.saturating_sub(CONFIRMED_MAX)) + 1;
            (first..=last).map(move |seq| (self.partition, Dot { origin, seq }))
        });
        newest.collect()
    }
}

fn pairs(keys_and_states: Vec<Bytes>) -> Result<Vec<(Key, Bytes)>, FetchError> {
    let mut pairs = Vec::with_capacity(keys_and_states.len() / 2);
    let mut items = keys_and_states.into_iter();
    while let Some(key) = items.next() {
        let key = <[u8; 16]>::try_from(&key[..]).map_err(|_| FetchError::Malformed)?;
        pairs.push((Key(key), items.next().ok_or(FetchError::Malformed)?));
    }
    Ok(pairs)
}
