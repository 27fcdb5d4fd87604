//! Fetches individual records from other replicas, and serves such requests from peers.

mod complete;
mod gather;
mod order;

use std::time::Duration;

use bytes::Bytes;
use futures::stream::{FuturesUnordered, StreamExt};
use sojourn_membership::MembershipWatch;
use sojourn_model::session::{Key, Partition, ReplicaId, VersionVector};
use sojourn_proto::replication::v1 as pb;
use sojourn_storage::engine::Covered;
use tonic::Status;

pub use complete::{COMPLETED_KEYS_MAX, complete};
pub use gather::{ReadShortfall, gather};
pub use order::{by_partition, nearest_first};

use super::Consistency;
use super::driver::{Replication, Shared};
use super::replica::{FullState, Replica, ReplicaError};
use super::vectors;

/// The maximum number of keys in one fetch request.
pub(super) const KEYS_MAX: usize = 256;

/// The part of each record that a fetch requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Wanted {
    /// The record's full state, including its content.
    State,
    /// The record's header: everything except its content. A partial record can also supply this.
    Head,
}

/// One replica's response for one requested record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fetched {
    /// The replica that responded.
    pub replica: ReplicaId,
    /// The encoded full state or header, or `None` if the replica did not return the record.
    pub state: Option<Bytes>,
    /// The replica's version vector of the partition, taken before the read. `state` includes all of the
    /// record's writes that this vector covers.
    pub vector: VersionVector,
    /// An upper bound on the writes that `state` may include, as the highest sequence number per origin.
    pub seen: VersionVector,
    /// Whether the record may exist although `state` is `None`: the replica has only part of it, may have
    /// missed it, or omitted it to limit the response size.
    pub held_in_part: bool,
}

impl Fetched {
    /// Returns the record's state and the writes that it covers, ready for merging. Returns `None` if the
    /// replica did not return the record.
    #[must_use]
    pub fn into_state(self) -> Option<(Bytes, Covered)> {
        Some((self.state?, Covered::EachRecord { whole: self.vector, seen: self.seen }))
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

impl Replication {
    /// Fetches a record from enough replicas to satisfy the consistency `level`, counting this node as one of
    /// them.
    ///
    /// During a layout change, a quorum needs a majority of both the old and the new replicas. Another node
    /// may already know that the change is complete, and acknowledge writes with the new replicas only.
    ///
    /// The caller merges the responses with its local state, and passes the result to the engine if they
    /// differ (read repair).
    ///
    /// # Errors
    /// Too few replicas responded within `timeout`.
    pub async fn fetch(
        &self,
        key: Key,
        level: Consistency,
        timeout: Duration,
    ) -> Result<Vec<Fetched>, ReadShortfall> {
        let (shared, me) = (&self.shared, self.shared.me.replica);
        let partition = shared.partition(key);
        let fetch_from = |replica| shared.fetch_state(replica, key);
        gather(shared.membership.clone(), me, partition, level, timeout, fetch_from).await
    }

    /// Fetches a record from every other replica of its partition, in all regions. The result is `None` for
    /// each replica that fails or does not respond in time.
    pub async fn fetch_each(&self, key: Key) -> Vec<(ReplicaId, Option<Fetched>)> {
        let (shared, me) = (&self.shared, self.shared.me.replica);
        let replicas = nearest_first(&shared.membership.borrow(), me, shared.partition(key));
        let ask = |replica| async move {
            let answer = shared.fetch_from(replica, &[key], Wanted::State).await.ok();
            (replica, answer.and_then(|(_, mut fetched)| fetched.pop()))
        };
        let asked = replicas.into_iter().filter(|replica| *replica != me).map(ask);
        asked.collect::<FuturesUnordered<_>>().collect().await
    }
}

impl Shared {
    /// Fetches records from one replica. Returns the newest layout version that the replica knows, and one
    /// result per key, in order.
    pub(super) async fn fetch_from(
        &self,
        from: ReplicaId,
        keys: &[Key],
        wanted: Wanted,
    ) -> Result<(u64, Vec<Fetched>), FetchError> {
        let node = self.member(from).ok_or(FetchError::Unknown(from))?;
        let request = pb::FetchRequest {
            caller: Some(self.caller()),
            keys: keys.iter().map(|key| Bytes::copy_from_slice(&key.0)).collect(),
            heads: wanted == Wanted::Head,
        };
        let timeout_ms = self.config.fetch_timeout_ms;
        let mut client = self.client(&node);
        let answer = tokio::time::timeout(Duration::from_millis(timeout_ms), client.fetch(request));
        let answer = answer.await.map_err(|_| FetchError::Slow(timeout_ms))??.into_inner();
        read_answer(from, keys, answer, |key| self.partition(key))
    }
}

/// Decodes a replica's response to a fetch request. Returns the newest layout version that the replica knows,
/// and one result per key.
///
/// # Errors
/// The response is malformed.
pub fn read_answer(
    from: ReplicaId,
    keys: &[Key],
    answer: pb::FetchResponse,
    partition_of: impl Fn(Key) -> Partition,
) -> Result<(u64, Vec<Fetched>), FetchError> {
    let pb::FetchResponse { records, layout_version } = answer;
    if records.len() != keys.len() {
        return Err(FetchError::Malformed);
    }
    let fetched = |(key, record): (&Key, pb::FetchedRecord)| {
        let decode =
            |vector| vectors::decode_one(vector, partition_of(*key)).map_err(|_| FetchError::Malformed);
        let vector = decode(record.vector)?;
        // The sender omits `seen` when it equals `vector`.
        let seen = if record.seen.is_empty() { vector.clone() } else { decode(record.seen)? };
        let state = (!record.state.is_empty()).then_some(record.state);
        Ok(Fetched { replica: from, state, vector, seen, held_in_part: record.held_in_part })
    };
    let fetched: Vec<Fetched> = keys.iter().zip(records).map(fetched).collect::<Result<_, FetchError>>()?;
    Ok((layout_version, fetched))
}

/// Serves a fetch request from the local replica. States that do not fit into `bytes_max` are omitted and
/// flagged as `held_in_part`.
///
/// # Errors
/// The engine cannot read a record, or the requested headers exceed `bytes_max`.
pub async fn answer(
    replica: &dyn Replica,
    membership: &MembershipWatch,
    keys: Vec<Key>,
    wanted: Wanted,
    bytes_max: usize,
) -> Result<pb::FetchResponse, ReplicaError> {
    let partition_count = membership.borrow().layout.partition_count;
    let mut records = Vec::with_capacity(keys.len());
    let mut left = bytes_max;
    for key in keys {
        let FullState { state, vector, seen, mut held_in_part } = match wanted {
            Wanted::State => replica.read(key).await?,
            Wanted::Head => FullState { state: replica.head(key).await?, ..FullState::default() },
        };
        let state = match state {
            Some(state) if state.len() <= left => state,
            // Fail instead of omitting a header, because the requester would conclude that the record does
            // not exist.
            Some(_) if wanted == Wanted::Head => {
                return Err(ReplicaError(
                    "the requested record headers exceed the response size limit".into(),
                ));
            }
            left_out => {
                held_in_part |= left_out.is_some();
                Bytes::new()
            }
        };
        left -= state.len();
        let encode = |vector| vectors::encode_one(key.partition(partition_count), vector).into();
        let seen = if seen == vector { Bytes::new() } else { encode(&seen) };
        records.push(pb::FetchedRecord { state, vector: encode(&vector), seen, held_in_part });
    }
    let layout_version = membership.borrow().layout.newest_version();
    Ok(pb::FetchResponse { records, layout_version })
}
