//! Receives a partition's records from a peer.

use std::collections::BTreeSet;

use bytes::Bytes;
use sojourn_model::session::{Dot, Key, Partition, RetiredOrigins, VersionVector};
use sojourn_proto::replication::v1 as pb;
use sojourn_storage::engine::WritesInPeerRecords;

use super::RECORDS_PER_RECONCILIATION_PAGE;
use super::sketch::{ENCODED_SKETCH_SYMBOL_BYTES, SYMBOLS_PER_SKETCH_MIN, SetReconciliationSketch};
use crate::fetch::FetchError;
use crate::replica::Replica;
use crate::vectors;

/// After receiving a copy of a partition, a node confirms the copied writes to the nodes that made them. This
/// is the maximum number of confirmations per writer. Only the newest writes are confirmed, because clients
/// are unlikely to be waiting for older ones.
const WRITES_TO_CONFIRM_PER_ORIGIN_MAX: u64 = 1_024;

/// The receiving side of a partition transfer.
pub struct IncomingTransfer<'a> {
    local_replica: &'a dyn Replica,
    partition: Partition,
    local_version_vector_at_start: VersionVector,
    /// The compact summary (sketch) of this replica's records, and how many of its cells (symbols) have been
    /// sent to the peer. `None` if no summary was built.
    sketch_and_sent_symbol_count: Option<(SetReconciliationSketch, usize)>,
}

impl<'a> IncomingTransfer<'a> {
    /// Starts receiving `partition` into `local_replica`.
    #[must_use]
    pub fn new(local_replica: &'a dyn Replica, partition: Partition) -> Self {
        Self {
            local_replica,
            partition,
            local_version_vector_at_start: local_replica.vector(partition),
            sketch_and_sent_symbol_count: None,
        }
    }

    /// Builds a compact summary (sketch) of this replica's records, so that the sender can omit identical
    /// records. Returns the first request to send, or `None` if this replica has no records.
    ///
    /// # Errors
    /// Fails if the engine cannot read its records.
    pub async fn build_sketch(&mut self, seed: u64) -> Result<Option<pb::ReconcileRequest>, FetchError> {
        let records = self.local_replica.record_count(self.partition);
        if records == 0 {
            return Ok(None);
        }
        // Leave incomplete records out of the sketch, so that the peer sends them. A record that was lost on
        // disk counts as restored only once a peer has sent it, even if the bytes are equal.
        let partials: BTreeSet<Key> =
            self.local_replica.partials(self.partition, usize::MAX).into_iter().collect();
        let mut sketch = SetReconciliationSketch::new(seed, records);
        let mut after = None;
        loop {
            let page =
                self.local_replica.scan(self.partition, after, RECORDS_PER_RECONCILIATION_PAGE).await?;
            page.iter()
                .filter(|(key, _)| !partials.contains(key))
                .for_each(|(key, record)| sketch.add_record(*key, record));
            after =
                page.last().filter(|_| page.len() == RECORDS_PER_RECONCILIATION_PAGE).map(|(key, _)| *key);
            if after.is_none() {
                break;
            }
        }
        self.sketch_and_sent_symbol_count = Some((sketch, 0));
        let partition = self.partition.0.into();
        Ok(self.build_next_sketch_symbols(SYMBOLS_PER_SKETCH_MIN).map(|request| pb::ReconcileRequest {
            partition,
            seed,
            records,
            ..request
        }))
    }

    /// Builds a request with more of this replica's set reconciliation sketch, which the sender uses to find
    /// the records that differ. Returns `None` if `chunk` does not ask for more.
    pub fn build_requested_sketch_symbols(
        &mut self,
        chunk: &pb::TransferChunk,
    ) -> Option<pb::ReconcileRequest> {
        self.build_next_sketch_symbols(
            usize::try_from(chunk.symbols_wanted).ok().filter(|wanted| *wanted > 0)?,
        )
    }

    fn build_next_sketch_symbols(&mut self, count: usize) -> Option<pb::ReconcileRequest> {
        let (sketch, sent_count) = self.sketch_and_sent_symbol_count.as_mut()?;
        let symbols = sketch.encode_symbols(*sent_count, count);
        *sent_count += symbols.len() / ENCODED_SKETCH_SYMBOL_BYTES;
        Some(pb::ReconcileRequest { symbols, ..pb::ReconcileRequest::default() })
    }

    /// Merges one chunk of a peer's records into the local partition.
    ///
    /// After the last chunk, persists the partition and returns the IDs of the newest writes received. The
    /// caller must acknowledge those writes to the nodes that made them, which may be waiting. No log entry
    /// will arrive to trigger that acknowledgment.
    ///
    /// # Errors
    /// Fails if the chunk is malformed, or if the engine cannot merge or persist it.
    pub async fn merge_chunk(
        &self,
        chunk: pb::TransferChunk,
    ) -> Result<Option<Vec<(Partition, Dot)>>, FetchError> {
        let states = decode_key_state_pairs(chunk.keys_and_states)?;
        let decode = |vector| {
            vectors::decode_single_partition(vector, self.partition).map_err(|_| FetchError::Malformed)
        };
        let seen = decode(chunk.seen)?;
        // Only the last chunk advances the version vector, because the sender's vector describes the transfer
        // as a whole.
        let covered = match chunk.last {
            true => WritesInPeerRecords::Partition { whole: decode(chunk.vector)?, seen },
            false => WritesInPeerRecords::Unknown { seen },
        };
        self.local_replica.merge_states(self.partition, states, covered).await?;
        if !chunk.last {
            return Ok(None);
        }
        self.local_replica
            .retire_origins(self.partition, RetiredOrigins::from_version_vector(&decode(chunk.floors)?));
        // Persist before confirming. Transferred records are not in the log, so a log sync does not make them
        // durable.
        self.local_replica.persist().await?;
        Ok(Some(self.transferred_writes_to_acknowledge()))
    }

    fn transferred_writes_to_acknowledge(&self) -> Vec<(Partition, Dot)> {
        let current_vector = self.local_replica.vector(self.partition);
        let newest = current_vector.dots.into_iter().flat_map(|(origin, last)| {
            let first = self
                .local_version_vector_at_start
                .get(&origin)
                .max(last.saturating_sub(WRITES_TO_CONFIRM_PER_ORIGIN_MAX))
                + 1;
            (first..=last).map(move |seq| (self.partition, Dot { origin, seq }))
        });
        newest.collect()
    }
}

fn decode_key_state_pairs(keys_and_states: Vec<Bytes>) -> Result<Vec<(Key, Bytes)>, FetchError> {
    let mut pairs = Vec::with_capacity(keys_and_states.len() / 2);
    let mut items = keys_and_states.into_iter();
    while let Some(key) = items.next() {
        let key = <[u8; 16]>::try_from(&key[..]).map_err(|_| FetchError::Malformed)?;
        pairs.push((Key(key), items.next().ok_or(FetchError::Malformed)?));
    }
    Ok(pairs)
}
