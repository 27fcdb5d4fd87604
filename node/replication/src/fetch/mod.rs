//! Single records of other replicas: asking for them, and answering.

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

/// Keys in one request.
pub(super) const KEYS_MAX: usize = 256;

/// What is asked for of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Wanted {
    /// The full state.
    State,
    /// All but the content, also of a partial record.
    Head,
}

/// One record as another replica holds it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fetched {
    /// Who answered.
    pub replica: ReplicaId,
    /// The encoded full state or head; none if it is not held there.
    pub state: Option<Bytes>,
    /// The partition's version vector there, from before the read: the state has all that it names.
    pub vector: VersionVector,
    /// The highest writes that may be in the state.
    pub seen: VersionVector,
    /// There is no state, but the replica holds something of the record, or may have missed it.
    pub held_in_part: bool,
}

impl Fetched {
    /// The state with what is in it, to be merged; none if it is not held there.
    #[must_use]
    pub fn into_state(self) -> Option<(Bytes, Covered)> {
        Some((self.state?, Covered::EachRecord { whole: self.vector, seen: self.seen }))
    }
}

/// Full states could not be fetched.
#[derive(Debug, thiserror::Error)]
pub enum FetchError {
    /// Not a member, or removed.
    #[error("replica {0} is not a member")]
    Unknown(ReplicaId),
    /// It refused or could not be reached.
    #[error("{0}")]
    Refused(#[from] Box<Status>),
    /// It did not answer in time.
    #[error("no response within {0} ms")]
    Slow(u64),
    /// Its answer makes no sense.
    #[error("the response is malformed")]
    Malformed,
    /// The transfer ended before its last chunk.
    #[error("the transfer ended early")]
    Incomplete,
    /// This node could not keep what it received.
    #[error("{0}")]
    Merge(#[from] ReplicaError),
}

impl From<Status> for FetchError {
    fn from(status: Status) -> Self {
        Self::Refused(Box::new(status))
    }
}

impl Replication {
    /// Asks other replicas for a record until as many as the level wants have
    /// answered, this node counted as one. During a change of the layout a
    /// majority means one of the old replicas and one of the new: another node may
    /// know already that the change is over, and acknowledge by the new ones alone. The caller merges the answers with
    /// its own state and, if they differ, gives the result to the engine (read
    /// repair).
    ///
    /// # Errors
    /// Too few answered within `timeout`.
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

    /// Asks every other replica of a record's partition for it, in all regions; none
    /// from those that do not answer in time.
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
    /// Asks one replica for records; one answer a key, in order.
    /// With them comes the newest layout that it knows.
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

/// Reads what another replica answered to a request for single records: the newest
/// layout that it knows, and one answer a key.
///
/// # Errors
/// The answer makes no sense.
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
        let seen = if record.seen.is_empty() { vector.clone() } else { decode(record.seen)? };
        let state = (!record.state.is_empty()).then_some(record.state);
        Ok(Fetched { replica: from, state, vector, seen, held_in_part: record.held_in_part })
    };
    let fetched: Vec<Fetched> = keys.iter().zip(records).map(fetched).collect::<Result<_, FetchError>>()?;
    Ok((layout_version, fetched))
}

/// Answers a request for single records; states beyond `bytes_max` are left out as not held.
///
/// # Errors
/// The engine cannot read them, or their heads exceed `bytes_max`.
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
            // Who asks for heads must not take a record that is held for one that is not.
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
