//! Sends a partition's records to a peer: either all records, or only those that differ from the peer's.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use sojourn_model::session::{Key, Partition, Retired, VersionVector};
use sojourn_proto::replication::v1 as pb;

use super::sketch::Sketch;
use super::{SKETCH_SCAN_ITEMS, TransferError};
use crate::replica::{Replica, ReplicaError};
use crate::vectors;

/// Number of records read from the engine per scan while sending a partition.
const SCAN_ITEMS: usize = 64;

/// Number of scans after which the sender emits an empty chunk while it builds the sketch. The chunk keeps
/// the receiver from timing out.
const SCANS_PER_CHUNK: usize = 64;

/// Each round requests this multiple of the symbols received so far. Saving round trips matters more than
/// sending a few extra symbols.
const SYMBOLS_GROWTH: usize = 3;

/// The sending side of a partition transfer. It produces the records in chunks of limited size.
pub struct TransferOut {
    replica: Arc<dyn Replica>,
    partition: Partition,
    chunk_bytes_max: usize,
    vector: VersionVector,
    retired: Retired,
    phase: Phase,
    /// Records that have been read from the engine but not yet sent.
    read: VecDeque<(Key, Bytes)>,
    /// The last key that the current phase has scanned.
    after: Option<Key>,
    /// The keys of records that were partial at some time during the transfer. `initial_vector` covers these
    /// records, but a scan may have skipped them.
    not_whole: BTreeSet<Key>,
}

enum Phase {
    /// The sender is scanning its records, and XORing them into the symbols from the receiver.
    Sketching {
        sketch: Sketch,
        received: usize,
    },
    AwaitingSymbols {
        sketch: Sketch,
        received: usize,
    },
    /// The sender is sending the records with these keys. All other records were equal when they were
    /// scanned, which was after `initial_vector` was read.
    Differences(BTreeSet<Key>),
    All,
    Done,
}

impl TransferOut {
    /// Starts a transfer of `partition`. It sends all records, unless the receiver provides a sketch.
    #[must_use]
    pub fn new(replica: Arc<dyn Replica>, partition: Partition, chunk_bytes_max: usize) -> Self {
        // Read the vector before the first record, so that the records contain every write that the vector
        // includes.
        let vector = replica.vector(partition);
        // Read the floors after the vector, so that an origin that is retired in between appears in both
        // rather than in neither.
        let retired = replica.retired(partition);
        let not_whole = replica.partials(partition, usize::MAX).into_iter().collect();
        let read = VecDeque::new();
        Self {
            replica,
            partition,
            chunk_bytes_max,
            vector,
            retired,
            phase: Phase::All,
            read,
            after: None,
            not_whole,
        }
    }

    /// Processes the sketch symbols in a request from the receiver. Pass the first request before producing
    /// any chunk, and later requests only when [`Self::awaits_symbols`] returns true.
    ///
    /// # Errors
    /// Fails if the symbols are malformed or were not requested.
    pub fn take(&mut self, request: &pb::ReconcileRequest) -> Result<(), TransferError> {
        let is_first = matches!(self.phase, Phase::All) && self.after.is_none();
        // If the receiver lacks more than half of the records, send them all. Finding the equal ones is not
        // worth a scan.
        if is_first && self.replica.records(self.partition) / 2 > request.records {
            return Ok(());
        }
        let (mut sketch, received) = match std::mem::replace(&mut self.phase, Phase::Done) {
            Phase::All if is_first => (Sketch::new(request.seed, request.records), 0),
            Phase::AwaitingSymbols { sketch, received } => (sketch, received),
            _ => return Err(TransferError::Symbols),
        };
        let received =
            received + sketch.subtract(received, &request.symbols).ok_or(TransferError::Symbols)?;
        // The first symbols cannot be decoded yet, because this replica's records must be scanned into the
        // sketch first.
        self.phase = if is_first { Phase::Sketching { sketch, received } } else { decoded(sketch, received) };
        Ok(())
    }

    /// Returns whether the sender needs more symbols to find the differing records. If so, pass the
    /// receiver's next request to [`Self::handle_request`] before producing another chunk.
    #[must_use]
    pub fn awaits_symbols(&self) -> bool {
        matches!(self.phase, Phase::AwaitingSymbols { .. })
    }

    /// Returns the next chunk, or `None` after the last one. A chunk can exceed `chunk_bytes_max` by one
    /// record, and the last chunk also by the keys of partial records.
    ///
    /// # Errors
    /// Fails if the engine cannot read its records.
    pub async fn next(&mut self) -> Result<Option<pb::TransferChunk>, ReplicaError> {
        self.continue_sketch().await?;
        Ok(match &self.phase {
            Phase::Sketching { .. } => Some(pb::TransferChunk::default()),
            Phase::AwaitingSymbols { received, .. } => {
                let symbols_wanted = u32::try_from(received * SYMBOLS_GROWTH).unwrap_or(u32::MAX);
                Some(pb::TransferChunk { symbols_wanted, ..pb::TransferChunk::default() })
            }
            Phase::Differences(_) | Phase::All => Some(self.records().await?),
            Phase::Done => None,
        })
    }

    async fn continue_sketch(&mut self) -> Result<(), ReplicaError> {
        for _ in 0..SCANS_PER_CHUNK {
            if !matches!(self.phase, Phase::Sketching { .. }) {
                break;
            }
            let page = self.scan(SKETCH_SCAN_ITEMS).await?;
            let Phase::Sketching { mut sketch, received } = std::mem::replace(&mut self.phase, Phase::Done)
            else {
                break;
            };
            page.iter().for_each(|(key, record)| sketch.add(*key, record));
            self.phase = if page.len() < SKETCH_SCAN_ITEMS {
                // The scan is complete. Reset the cursor, in case the transfer falls back to sending all
                // records.
                self.after = None;
                decoded(sketch, received)
            } else {
                Phase::Sketching { sketch, received }
            };
        }
        Ok(())
    }

    async fn records(&mut self) -> Result<pb::TransferChunk, ReplicaError> {
        let mut chunk = pb::TransferChunk::default();
        let mut bytes = 0;
        while bytes < self.chunk_bytes_max && !chunk.last {
            if self.read.is_empty() {
                self.read_on().await?;
            }
            match self.read.pop_front() {
                Some((key, state)) => {
                    bytes += key.0.len() + state.len();
                    chunk.keys_and_states.extend([Bytes::copy_from_slice(&key.0), state]);
                }
                None => chunk.last = true,
            }
        }
        let encode = |vector: &VersionVector| vectors::encode_one(self.partition, vector).into();
        // Read the upper bound after the records, because they may contain any write that had arrived by
        // then.
        chunk.seen = encode(&self.replica.seen_in_records(self.partition));
        if chunk.last {
            chunk.vector = encode(&self.vector);
            chunk.floors = encode(&self.retired.to_vector());
            // An empty state tells the receiver to fetch that record from another replica.
            for key in std::mem::take(&mut self.not_whole) {
                chunk.keys_and_states.extend([Bytes::copy_from_slice(&key.0), Bytes::new()]);
            }
            self.phase = Phase::Done;
        }
        Ok(chunk)
    }

    /// Reads at least one record into `buffered_records`, unless no record is left.
    async fn read_on(&mut self) -> Result<(), ReplicaError> {
        let Phase::Differences(keys) = &mut self.phase else {
            self.read = self.scan(SCAN_ITEMS).await?.into();
            return Ok(());
        };
        // Keep going until a record is found, because some keys belong to records that only the receiver has.
        while self.read.is_empty()
            && let Some(key) = keys.pop_first()
        {
            self.read.extend(self.replica.record(key).await?.map(|record| (key, record)));
        }
        self.not_whole.extend(self.replica.partials(self.partition, usize::MAX));
        Ok(())
    }

    async fn scan(&mut self, items_max: usize) -> Result<Vec<(Key, Bytes)>, ReplicaError> {
        let page = self.replica.scan(self.partition, self.after, items_max).await?;
        self.after = page.last().map(|(key, _)| *key).or(self.after);
        // A record can become partial at any time during the transfer, so collect the partial keys after
        // every page.
        self.not_whole.extend(self.replica.partials(self.partition, usize::MAX));
        Ok(page)
    }
}

/// Tries to decode the first `received` symbols, which must include the records of both replicas, and returns
/// the next phase. Falls back to sending all records if even the full sketch cannot be decoded.
fn decoded(sketch: Sketch, received: usize) -> Phase {
    match sketch.differences(received) {
        Some(keys) => Phase::Differences(keys),
        None if received < sketch.len() => Phase::AwaitingSymbols { sketch, received },
        None => Phase::All,
    }
}
