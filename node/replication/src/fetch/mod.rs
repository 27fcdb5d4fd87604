//! Fetches individual records from other replicas, and serves such requests from peers.

mod former_replicas;
mod nearest;
mod order;
mod partial_records;
mod quorum_read;

use bytes::Bytes;
use sojourn_membership::MembershipWatch;
use sojourn_model::session::{Key, Partition, ReplicaId, VersionVector};
use sojourn_proto::replication::v1 as pb;
use sojourn_storage::engine::WritesInPeerRecords;
use tonic::Status;

pub(crate) use former_replicas::has_former_replica;
pub use nearest::NearestRecords;
pub(crate) use nearest::{Source, read_from_nearest};
pub use order::{group_keys_by_partition, replicas_nearest_first};
pub(crate) use partial_records::discard_unrecoverable_records;
pub use partial_records::{RECORDS_REPAIRED_PER_FETCH_MAX, repair_lost_or_incomplete_records};
pub use quorum_read::{ReadQuorumNotReached, read_from_quorum};

use super::replica::{RecordWithVersionVectors, Replica, ReplicaError};
use super::vectors;

/// The maximum number of keys in one fetch request.
pub(super) const KEYS_PER_FETCH_MAX: usize = 256;

/// Whether a fetch from another replica requests whole records or only their metadata.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FetchScope {
    /// The record's full state, including its content.
    State,
    /// Only the record's metadata, without its content. A replica can return this even if it has only some of
    /// the record's writes.
    Head,
}

/// One replica's response for one requested record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerRecord {
    /// The replica that responded.
    pub replica: ReplicaId,
    /// The encoded record, or only its metadata if that was requested. `None` if the replica did not return
    /// the record.
    pub state: Option<Bytes>,
    /// The replica's version vector of the partition, taken before the read. `state` includes every write to
    /// the record that this vector covers.
    pub vector: VersionVector,
    /// The highest sequence number that the replica has seen from each writing node. `state` contains no
    /// writes beyond this version vector.
    pub seen: VersionVector,
    /// Whether the record may exist even though the replica did not return it. This happens if the replica
    /// has only some of its writes, may have missed it, or left it out to limit the response size. In a response to a
    /// request for metadata, it shows that the node has no data of the partition.
    pub held_in_part: bool,
}

impl PeerRecord {
    /// Returns the encoded record and a description of the writes that it contains, ready for merging.
    /// Returns `None` if the replica did not return the record.
    #[must_use]
    pub fn into_record_and_included_writes(self) -> Option<(Bytes, WritesInPeerRecords)> {
        Some((self.state?, WritesInPeerRecords::EachRecord { whole: self.vector, seen: self.seen }))
    }
}

/// An error while fetching or transferring records from another replica.
#[derive(Debug, thiserror::Error)]
pub enum FetchError {
    /// The replica is not a member of the cluster, or has been removed.
    #[error("replica {0} is not a member")]
    Unknown(ReplicaId),
    /// The replica rejected the request, or could not be reached.
    #[error("{0}")]
    Refused(#[from] Box<Status>),
    /// The replica did not respond within the timeout, which is given in milliseconds.
    #[error("no response within {0} ms")]
    Slow(u64),
    /// The replica's response is invalid.
    #[error("the response is malformed")]
    Malformed,
    /// The transfer ended before its last chunk.
    #[error("the transfer ended early")]
    Incomplete,
    /// This node could not store the records that it received.
    #[error("{0}")]
    Merge(#[from] ReplicaError),
}

impl From<Status> for FetchError {
    fn from(status: Status) -> Self {
        Self::Refused(Box::new(status))
    }
}

/// Decodes a replica's response to a fetch request. Returns the version of the newest layout (assignment of
/// partitions to nodes) that the replica knows, and one result per key.
///
/// # Errors
/// The response is malformed.
pub fn decode_fetch_response(
    from: ReplicaId,
    keys: &[Key],
    response: pb::FetchResponse,
    partition_of: impl Fn(Key) -> Partition,
) -> Result<(u64, Vec<PeerRecord>), FetchError> {
    let pb::FetchResponse { records, layout_version, .. } = response;
    if records.len() != keys.len() {
        return Err(FetchError::Malformed);
    }
    let fetched = |(key, record): (&Key, pb::FetchedRecord)| {
        let decode = |vector| {
            vectors::decode_single_partition(vector, partition_of(*key)).map_err(|_| FetchError::Malformed)
        };
        let vector = decode(record.vector)?;
        // The sender omits `seen` when it equals `vector`.
        let seen = if record.seen.is_empty() { vector.clone() } else { decode(record.seen)? };
        let state = (!record.state.is_empty()).then_some(record.state);
        Ok(PeerRecord { replica: from, state, vector, seen, held_in_part: record.held_in_part })
    };
    let fetched: Vec<PeerRecord> =
        keys.iter().zip(records).map(fetched).collect::<Result<_, FetchError>>()?;
    Ok((layout_version, fetched))
}

/// Serves a peer's fetch request from the local replica. Records that do not fit into `bytes_max` are
/// omitted, and flagged so that the peer does not mistake them for nonexistent records.
///
/// # Errors
/// The engine cannot read a record, or a request for metadata only would exceed `bytes_max`.
pub async fn serve_fetch_request(
    replica: &dyn Replica,
    membership: &MembershipWatch,
    keys: Vec<Key>,
    scope: FetchScope,
    bytes_max: usize,
) -> Result<pb::FetchResponse, ReplicaError> {
    let partition_count = membership.borrow().layout.partition_count;
    let mut records = Vec::with_capacity(keys.len());
    let mut bytes_left = bytes_max;
    for key in keys {
        let RecordWithVersionVectors { state, vector, seen, mut held_in_part } = match scope {
            FetchScope::State => replica.read(key).await?,
            FetchScope::Head => RecordWithVersionVectors {
                state: replica.head(key).await?,
                held_in_part: !replica.is_kept(key.partition(partition_count)),
                ..RecordWithVersionVectors::default()
            },
        };
        let state = match state {
            Some(state) if state.len() <= bytes_left => state,
            // Fail instead of omitting a header, because the requester would conclude that the record does
            // not exist.
            Some(_) if scope == FetchScope::Head => {
                return Err(ReplicaError(
                    "the requested record headers exceed the response size limit".into(),
                ));
            }
            omitted => {
                held_in_part |= omitted.is_some();
                Bytes::new()
            }
        };
        bytes_left -= state.len();
        let encode = |vector| vectors::encode_single_partition(key.partition(partition_count), vector).into();
        let seen = if seen == vector { Bytes::new() } else { encode(&seen) };
        records.push(pb::FetchedRecord { state, vector: encode(&vector), seen, held_in_part });
    }
    let layout_version = membership.borrow().layout.newest_version();
    Ok(pb::FetchResponse { records, layout_version, caller_is_excluded: false })
}
