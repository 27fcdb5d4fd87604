//! Giving a peer all records of a partition.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use futures::stream::Stream;
use sojourn_proto::replication::v1 as pb;
use tonic::Status;

use crate::replication::replica::{Replica, ReplicaError};
use crate::replication::vectors;
use crate::session::{Key, Partition, Retired, VersionVector};

/// Records read from the engine at once while a partition is transferred.
const SCAN_ITEMS: usize = 64;

/// All records of a partition on their way to a peer, in chunks of bounded size.
pub struct TransferOut {
    replica: Arc<dyn Replica>,
    partition: Partition,
    chunk_bytes_max: usize,
    vector: VersionVector,
    retired: Retired,
    /// Read, and not yet on their way.
    read: VecDeque<(Key, Bytes)>,
    after: Option<Key>,
    /// Records that the vector names, too, but that a scan may have passed over: they were partial meanwhile.
    not_whole: BTreeSet<Key>,
    done: bool,
}

impl TransferOut {
    /// Begins a transfer.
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
            read,
            after: None,
            not_whole,
            done: false,
        }
    }

    /// The next chunk: larger than `chunk_bytes_max` by one record at most, and by the
    /// names of records that are not whole here. None after the last one.
    ///
    /// # Errors
    /// The engine cannot read its records.
    pub async fn next(&mut self) -> Result<Option<pb::TransferChunk>, ReplicaError> {
        if self.done {
            return Ok(None);
        }
        let mut keys_and_states = Vec::new();
        let mut bytes = 0;
        while bytes < self.chunk_bytes_max {
            if self.read.is_empty() {
                self.read_on().await?;
            }
            let Some((key, state)) = self.read.pop_front() else {
                self.done = true;
                for key in std::mem::take(&mut self.not_whole) {
                    keys_and_states.extend([Bytes::copy_from_slice(&key.0), Bytes::new()]);
                }
                break;
            };
            bytes += key.0.len() + state.len();
            keys_and_states.extend([Bytes::copy_from_slice(&key.0), state]);
        }
        let encode = |vector: &VersionVector| vectors::encode_one(self.partition, vector).into();
        let vector = if self.done { encode(&self.vector) } else { Bytes::new() };
        // After the last record was read: what had come by then may be in it.
        let seen = encode(&self.replica.seen_in_records(self.partition));
        let floors = if self.done { encode(&self.retired.to_vector()) } else { Bytes::new() };
        Ok(Some(pb::TransferChunk { keys_and_states, vector, last: self.done, seen, floors }))
    }

    async fn read_on(&mut self) -> Result<(), ReplicaError> {
        self.read = self.replica.scan(self.partition, self.after, SCAN_ITEMS).await?.into();
        self.after = self.read.back().map(|(key, _)| *key).or(self.after);
        self.not_whole.extend(self.replica.partials(self.partition, usize::MAX));
        Ok(())
    }
}

/// A transfer as a stream of gRPC messages; the caller's pace is the stream's.
pub(in crate::replication) fn transfer_out(
    outgoing: TransferOut,
) -> impl Stream<Item = Result<pb::TransferChunk, Status>> + Send + 'static {
    futures::stream::try_unfold(outgoing, |mut outgoing| async move {
        let chunk = outgoing.next().await.map_err(|error| Status::unavailable(error.to_string()))?;
        Ok(chunk.map(|chunk| (chunk, outgoing)))
    })
}
