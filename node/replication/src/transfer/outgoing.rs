//! Sends a partition's records to a peer: either all records, or only those that differ from the peer's.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use sojourn_model::session::{Key, Partition, RetiredOrigins, VersionVector};
use sojourn_proto::replication::v1 as pb;

use super::sketch::SetReconciliationSketch;
use super::{RECORDS_PER_RECONCILIATION_PAGE, TransferError};
use crate::replica::{Replica, ReplicaError};
use crate::vectors;

/// Number of records read from the engine per scan while sending a partition.
const RECORDS_PER_SCAN: usize = 64;

/// How many pages of records the sender scans between keepalives, while it works out which records the
/// receiver needs. A keepalive is an empty chunk that keeps the receiver from timing out.
const RECORD_SCANS_BETWEEN_KEEPALIVES: usize = 64;

/// How fast the sender's requests for reconciliation data grow during a transfer.
///
/// The sender uses a compact summary (sketch) of the receiver's records to find the records that differ. If
/// it has too little of the sketch, it asks for this multiple of what it has so far. Saving round trips
/// matters more than saving a few bytes.
const SKETCH_REQUEST_GROWTH_FACTOR: usize = 3;

/// The sending side of a partition transfer. It produces the records in chunks of limited size.
pub struct OutgoingTransfer {
    local_replica: Arc<dyn Replica>,
    partition: Partition,
    chunk_bytes_max: usize,
    local_version_vector_at_start: VersionVector,
    retired_origins: RetiredOrigins,
    phase: TransferPhase,
    /// Records that have been read from the engine but not yet sent.
    buffered_records: VecDeque<(Key, Bytes)>,
    /// The last key that the current scan of the partition has read, or `None` before its first page.
    scan_cursor: Option<Key>,
    /// The keys of the records for which this node was missing some writes during the transfer. The transfer
    /// may have skipped these records, so its last chunk lists their keys. The receiver then fetches them
    /// from another replica.
    incomplete_record_keys: BTreeSet<Key>,
}

enum TransferPhase {
    /// The sender is finding out which records differ from the receiver's. It subtracts its own records from
    /// the receiver's invertible Bloom lookup table, so that only the differences remain.
    BuildingSketch {
        sketch: SetReconciliationSketch,
        received_symbol_count: usize,
    },
    AwaitingSketchSymbols {
        sketch: SetReconciliationSketch,
        received_symbol_count: usize,
    },
    /// The sender is sending only the records with these keys. The receiver needs no others, because they
    /// were equal on both replicas when they were scanned.
    SendingDifferingRecords(BTreeSet<Key>),
    SendingAllRecords,
    Done,
}

impl OutgoingTransfer {
    /// Starts sending `partition`. The transfer includes all records, unless the receiver provides a summary
    /// of the records that it already has.
    #[must_use]
    pub fn new(local_replica: Arc<dyn Replica>, partition: Partition, chunk_bytes_max: usize) -> Self {
        // Read the vector before the first record, so that the records contain every write that the vector
        // includes.
        let local_version_vector_at_start = local_replica.vector(partition);
        // Read the retired origins after the vector, so that an origin that is retired in between appears in
        // both rather than in neither.
        let retired_origins = local_replica.retired_origins(partition);
        let incomplete_record_keys = local_replica.partials(partition, usize::MAX).into_iter().collect();
        let buffered_records = VecDeque::new();
        Self {
            local_replica,
            partition,
            chunk_bytes_max,
            local_version_vector_at_start,
            retired_origins,
            phase: TransferPhase::SendingAllRecords,
            buffered_records,
            scan_cursor: None,
            incomplete_record_keys,
        }
    }

    /// Processes part of the receiver's summary of the records that it already has. This node uses the
    /// summary to send only the records that differ.
    ///
    /// Pass the first request before producing any chunk. Pass later requests only when
    /// [`Self::is_awaiting_sketch_symbols`] returns `true`.
    ///
    /// # Errors
    /// Fails if the summary data is malformed or was not requested.
    pub fn handle_reconcile_request(&mut self, request: &pb::ReconcileRequest) -> Result<(), TransferError> {
        let is_first = matches!(self.phase, TransferPhase::SendingAllRecords) && self.scan_cursor.is_none();
        // If the receiver lacks more than half of the records, send them all. Finding the equal ones is not
        // worth a scan.
        if is_first && self.local_replica.record_count(self.partition) / 2 > request.records {
            return Ok(());
        }
        let (mut sketch, received_symbol_count) =
            match std::mem::replace(&mut self.phase, TransferPhase::Done) {
                TransferPhase::SendingAllRecords if is_first => {
                    (SetReconciliationSketch::new(request.seed, request.records), 0)
                }
                TransferPhase::AwaitingSketchSymbols { sketch, received_symbol_count } => {
                    (sketch, received_symbol_count)
                }
                _ => return Err(TransferError::InvalidSketchSymbols),
            };
        let received_symbol_count = received_symbol_count
            + sketch
                .subtract_encoded_symbols(received_symbol_count, &request.symbols)
                .ok_or(TransferError::InvalidSketchSymbols)?;
        // The first symbols cannot be decoded yet, because this replica's records must be scanned into the
        // sketch first.
        self.phase = if is_first {
            TransferPhase::BuildingSketch { sketch, received_symbol_count }
        } else {
            diff_records_and_pick_next_phase(sketch, received_symbol_count)
        };
        Ok(())
    }

    /// Returns whether the sender needs more of the receiver's record summary to find the differing records.
    /// If so, pass the receiver's next request to [`Self::handle_reconcile_request`] before producing another
    /// chunk.
    #[must_use]
    pub fn is_awaiting_sketch_symbols(&self) -> bool {
        matches!(self.phase, TransferPhase::AwaitingSketchSymbols { .. })
    }

    /// Returns the next chunk, or `None` after the last one. A chunk can exceed `chunk_bytes_max` by one
    /// record. The last chunk can exceed it further, because it also lists the keys of the records that are
    /// incomplete on this node.
    ///
    /// # Errors
    /// Fails if the engine cannot read its records.
    pub async fn next_chunk(&mut self) -> Result<Option<pb::TransferChunk>, ReplicaError> {
        self.continue_building_sketch().await?;
        Ok(match &self.phase {
            TransferPhase::BuildingSketch { .. } => Some(pb::TransferChunk::default()),
            TransferPhase::AwaitingSketchSymbols { received_symbol_count, .. } => {
                let symbols_wanted =
                    u32::try_from(received_symbol_count * SKETCH_REQUEST_GROWTH_FACTOR).unwrap_or(u32::MAX);
                Some(pb::TransferChunk { symbols_wanted, ..pb::TransferChunk::default() })
            }
            TransferPhase::SendingDifferingRecords(_) | TransferPhase::SendingAllRecords => {
                Some(self.build_records_chunk().await?)
            }
            TransferPhase::Done => None,
        })
    }

    async fn continue_building_sketch(&mut self) -> Result<(), ReplicaError> {
        for _ in 0..RECORD_SCANS_BETWEEN_KEEPALIVES {
            if !matches!(self.phase, TransferPhase::BuildingSketch { .. }) {
                break;
            }
            let page = self.scan_next_page(RECORDS_PER_RECONCILIATION_PAGE).await?;
            let TransferPhase::BuildingSketch { mut sketch, received_symbol_count } =
                std::mem::replace(&mut self.phase, TransferPhase::Done)
            else {
                break;
            };
            page.iter().for_each(|(key, record)| sketch.add_record(*key, record));
            self.phase = if page.len() < RECORDS_PER_RECONCILIATION_PAGE {
                // The scan is complete. Reset the cursor, in case the transfer falls back to sending all
                // records.
                self.scan_cursor = None;
                diff_records_and_pick_next_phase(sketch, received_symbol_count)
            } else {
                TransferPhase::BuildingSketch { sketch, received_symbol_count }
            };
        }
        Ok(())
    }

    async fn build_records_chunk(&mut self) -> Result<pb::TransferChunk, ReplicaError> {
        let mut chunk = pb::TransferChunk::default();
        let mut bytes = 0;
        while bytes < self.chunk_bytes_max && !chunk.last {
            if self.buffered_records.is_empty() {
                self.refill_buffered_records().await?;
            }
            match self.buffered_records.pop_front() {
                Some((key, state)) => {
                    bytes += key.0.len() + state.len();
                    chunk.keys_and_states.extend([Bytes::copy_from_slice(&key.0), state]);
                }
                None => chunk.last = true,
            }
        }
        let encode = |vector: &VersionVector| vectors::encode_single_partition(self.partition, vector).into();
        // Read the upper bound after the records, because they may contain any write that had arrived by
        // then.
        chunk.seen = encode(&self.local_replica.seen_in_records(self.partition));
        if chunk.last {
            chunk.vector = encode(&self.local_version_vector_at_start);
            chunk.floors = encode(&self.retired_origins.to_version_vector());
            // An empty state tells the receiver to fetch that record from another replica.
            for key in std::mem::take(&mut self.incomplete_record_keys) {
                chunk.keys_and_states.extend([Bytes::copy_from_slice(&key.0), Bytes::new()]);
            }
            self.phase = TransferPhase::Done;
        }
        Ok(chunk)
    }

    /// Reads at least one record into `buffered_records`, unless no record is left.
    async fn refill_buffered_records(&mut self) -> Result<(), ReplicaError> {
        let TransferPhase::SendingDifferingRecords(keys) = &mut self.phase else {
            self.buffered_records = self.scan_next_page(RECORDS_PER_SCAN).await?.into();
            return Ok(());
        };
        // Keep going until a record is found, because some keys belong to records that only the receiver has.
        while self.buffered_records.is_empty()
            && let Some(key) = keys.pop_first()
        {
            self.buffered_records
                .extend(self.local_replica.encoded_record(key).await?.map(|record| (key, record)));
        }
        self.incomplete_record_keys.extend(self.local_replica.partials(self.partition, usize::MAX));
        Ok(())
    }

    async fn scan_next_page(&mut self, items_max: usize) -> Result<Vec<(Key, Bytes)>, ReplicaError> {
        let page = self.local_replica.scan(self.partition, self.scan_cursor, items_max).await?;
        self.scan_cursor = page.last().map(|(key, _)| *key).or(self.scan_cursor);
        // A record can become partial at any time during the transfer, so collect the partial keys after
        // every page.
        self.incomplete_record_keys.extend(self.local_replica.partials(self.partition, usize::MAX));
        Ok(page)
    }
}

/// Decodes `sketch` to find the records that differ between two replicas, and returns the transfer's next
/// phase. If decoding fails, the transfer waits for more sketch symbols, or sends all records if there are no
/// more.
///
/// Only the first `received_symbol_count` symbols are used. The peer's symbols must already be combined into
/// them.
fn diff_records_and_pick_next_phase(
    sketch: SetReconciliationSketch,
    received_symbol_count: usize,
) -> TransferPhase {
    match sketch.differing_keys(received_symbol_count) {
        Some(keys) => TransferPhase::SendingDifferingRecords(keys),
        None if received_symbol_count < sketch.cell_count() => {
            TransferPhase::AwaitingSketchSymbols { sketch, received_symbol_count }
        }
        None => TransferPhase::SendingAllRecords,
    }
}
