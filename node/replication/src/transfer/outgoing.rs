//! Sends a peer the records of a partition: all of them, or those in which it differs.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use sojourn_model::session::{Key, Partition, Retired, VersionVector};
use sojourn_proto::replication::v1 as pb;

use super::sketch::Sketch;
use super::{SKETCH_SCAN_ITEMS, TransferError};
use crate::replica::{Replica, ReplicaError};
use crate::vectors;

/// Records read from the engine at once while a partition is transferred.
const SCAN_ITEMS: usize = 64;

/// While the sketch is built, an empty chunk follows so many scans, so that the receiver sees progress.
const SCANS_PER_CHUNK: usize = 64;

/// Each round asks for this multiple of the symbols so far. Fewer round trips matter more than a few spare symbols.
const SYMBOLS_GROWTH: usize = 3;

/// The records of a partition on their way to a peer, in chunks of bounded size.
pub struct TransferOut {
    replica: Arc<dyn Replica>,
    partition: Partition,
    chunk_bytes_max: usize,
    vector: VersionVector,
    retired: Retired,
    phase: Phase,
    /// Read, and not yet sent.
    read: VecDeque<(Key, Bytes)>,
    /// The last key that the current phase has scanned.
    after: Option<Key>,
    /// Records that the vector names, too, but that a scan may have passed over: they were partial meanwhile.
    not_whole: BTreeSet<Key>,
}

enum Phase {
    /// Adds this replica's records to the symbols that the receiver has sent.
    Sketching {
        sketch: Sketch,
        received: usize,
    },
    AwaitingSymbols {
        sketch: Sketch,
        received: usize,
    },
    /// Sends these records. Every other one was equal when it was scanned, which was after the vector was taken.
    Differences(BTreeSet<Key>),
    All,
    Done,
}

impl TransferOut {
    /// Begins a transfer of all records.
    #[must_use]
    pub fn new(replica: Arc<dyn Replica>, partition: Partition, chunk_bytes_max: usize) -> Self {
        // Taken before the first record is read: everything it covers is in what follows.
        let vector = replica.vector(partition);
        // After the vector, so that an origin that is retired in between is in both rather than in neither.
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

    /// Takes a message of the receiver: the first one before any chunk, later ones after [`Self::awaits_symbols`].
    ///
    /// # Errors
    /// The symbols are malformed or were not requested.
    pub fn take(&mut self, request: &pb::ReconcileRequest) -> Result<(), TransferError> {
        let is_first = matches!(self.phase, Phase::All) && self.after.is_none();
        // More than half of the records are missing there, so finding the others is not worth a scan.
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
        self.phase = if is_first { Phase::Sketching { sketch, received } } else { decoded(sketch, received) };
        Ok(())
    }

    /// Whether the difference cannot be found without more symbols. After a chunk, [`Self::take`] must bring them.
    #[must_use]
    pub fn awaits_symbols(&self) -> bool {
        matches!(self.phase, Phase::AwaitingSymbols { .. })
    }

    /// The next chunk: larger than `chunk_bytes_max` by one record at most, and by the
    /// names of records that are not whole here. None after the last one.
    ///
    /// # Errors
    /// The engine cannot read its records.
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
        // After the last record was read: what had come by then may be in it.
        chunk.seen = encode(&self.replica.seen_in_records(self.partition));
        if chunk.last {
            chunk.vector = encode(&self.vector);
            chunk.floors = encode(&self.retired.to_vector());
            for key in std::mem::take(&mut self.not_whole) {
                chunk.keys_and_states.extend([Bytes::copy_from_slice(&key.0), Bytes::new()]);
            }
            self.phase = Phase::Done;
        }
        Ok(chunk)
    }

    /// Reads at least one record, unless none is left.
    async fn read_on(&mut self) -> Result<(), ReplicaError> {
        let Phase::Differences(keys) = &mut self.phase else {
            self.read = self.scan(SCAN_ITEMS).await?.into();
            return Ok(());
        };
        // Some of the keys are of records that only the receiver has.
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
        self.not_whole.extend(self.replica.partials(self.partition, usize::MAX));
        Ok(page)
    }
}

/// What follows once both replicas' first `received` symbols are in the sketch.
fn decoded(sketch: Sketch, received: usize) -> Phase {
    match sketch.differences(received) {
        Some(keys) => Phase::Differences(keys),
        None if received < sketch.len() => Phase::AwaitingSymbols { sketch, received },
        None => Phase::All,
    }
}
