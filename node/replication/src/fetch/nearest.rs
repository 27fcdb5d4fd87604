//! Reads records of many partitions, each from one replica, with as few requests as possible.

use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::time::Duration;

use bytes::Bytes;
use futures::stream::{FuturesUnordered, StreamExt};
use sojourn_model::session::{Key, ReplicaId};

use super::{KEYS_PER_FETCH_MAX, PeerRecord};

/// Unstable. The result of reading records from their nearest replicas.
#[doc(hidden)]
#[derive(Debug, Default, PartialEq, Eq)]
pub struct NearestRecords {
    /// The records that exist.
    pub records: Vec<(Key, Bytes)>,
    /// Whether a replica has responded for every key.
    pub is_complete: bool,
}

/// A replica that may be asked for a key. Lower ranks are asked first.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Source {
    pub(crate) rank: u8,
    pub(crate) replica: ReplicaId,
}

struct PendingKey {
    unasked: Vec<Source>,
    /// Whether a replica has no complete copy, and may have missed some writes.
    has_uncertain_response: bool,
}

/// Reads each key from one of its `sources`, and also asks the next one if `hedge_delay` passes without a response.
pub(crate) async fn read_from_nearest<Response: Future<Output = Option<Vec<PeerRecord>>>>(
    sources: BTreeMap<Key, Vec<Source>>,
    timeout: Duration,
    hedge_delay: impl Fn(ReplicaId) -> Duration,
    fetch: impl Fn(ReplicaId, Vec<Key>) -> Response,
) -> NearestRecords {
    let pending_key = |(key, unasked)| (key, PendingKey { unasked, has_uncertain_response: false });
    let mut pending: BTreeMap<Key, PendingKey> = sources.into_iter().map(pending_key).collect();
    let mut records = Vec::new();
    let mut in_flight = FuturesUnordered::new();
    let read = async {
        while !pending.is_empty() {
            let requests = plan_requests(&mut pending);
            // Without other replicas to ask, only the timeout limits the wait.
            let delay = requests.keys().map(|source| hedge_delay(source.1)).max().unwrap_or(timeout);
            if requests.is_empty() && in_flight.is_empty() {
                return;
            }
            for ((rank, replica), keys) in requests {
                for keys in keys.chunks(KEYS_PER_FETCH_MAX).map(<[Key]>::to_vec) {
                    let response = fetch(replica, keys.clone());
                    in_flight.push(async move { (Source { rank, replica }, keys, response.await) });
                }
            }
            let receive = async {
                while !pending.is_empty()
                    && let Some((source, keys, response)) = in_flight.next().await
                {
                    apply_response(&mut pending, &mut records, source, &keys, response.unwrap_or_default());
                }
            };
            // Either way, the next round asks for what is still missing.
            let _ = tokio::time::timeout(delay, receive).await;
        }
    };
    // A timeout leaves keys pending.
    let _ = tokio::time::timeout(timeout, read).await;
    NearestRecords { records, is_complete: pending.values().all(|it| it.has_uncertain_response) }
}

/// Assigns each pending key to one of its best remaining sources, preferring those that already have a request.
fn plan_requests(pending: &mut BTreeMap<Key, PendingKey>) -> BTreeMap<(u8, ReplicaId), Vec<Key>> {
    let mut requests: BTreeMap<_, Vec<Key>> = BTreeMap::new();
    let mut chosen = BTreeSet::new();
    for (key, PendingKey { unasked, .. }) in pending {
        let preference = |index: &usize| (unasked[*index].rank, !chosen.contains(&unasked[*index].replica));
        let Some(index) = (0..unasked.len()).min_by_key(preference) else { continue };
        let Source { rank, replica } = unasked.remove(index);
        chosen.insert(replica);
        requests.entry((rank, replica)).or_default().push(*key);
    }
    requests
}

fn apply_response(
    pending: &mut BTreeMap<Key, PendingKey>,
    records: &mut Vec<(Key, Bytes)>,
    source: Source,
    keys: &[Key],
    response: Vec<PeerRecord>,
) {
    // A response omits the records that do not fit. The next one has room for at least one more.
    let may_be_full = response.iter().any(|it| it.state.is_some());
    for (key, PeerRecord { state, held_in_part, .. }) in keys.iter().zip(response) {
        match pending.get_mut(key) {
            None => {}
            Some(pending_key) if held_in_part && may_be_full => pending_key.unasked.insert(0, source),
            Some(pending_key) if held_in_part => pending_key.has_uncertain_response = true,
            Some(_) => {
                pending.remove(key);
                records.extend(state.map(|state| (*key, state)));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use parking_lot::Mutex;
    use sojourn_model::session::VersionVector;

    use super::*;

    const HEDGE_DELAY: Duration = Duration::from_millis(50);
    const TIMEOUT: Duration = Duration::from_secs(2);

    /// Reads the keys 0 to 5, of which the even ones exist. Replicas 1 to 3 have two thirds each, and 4 has all but is
    /// remote. Returns the result, the replicas that were asked, and the time taken.
    #[allow(clippy::disallowed_methods, reason = "the runtime's clock is paused")]
    async fn read(silent: &[u16], records_per_response_max: usize) -> (NearestRecords, Vec<u16>, Duration) {
        let sources = (0..6).map(|number| {
            let local =
                [number % 3, (number + 1) % 3].map(|it| Source { rank: 0, replica: ReplicaId(it + 1) });
            (Key([number as u8; 16]), [&local[..], &[Source { rank: 1, replica: ReplicaId(4) }]].concat())
        });
        let asked = Mutex::new(Vec::new());
        let fetch = |replica: ReplicaId, keys: Vec<Key>| {
            asked.lock().push(replica.0);
            let mut room = records_per_response_max;
            let respond = move |key: Key| {
                let exists = key.0[0].is_multiple_of(2);
                let state = (exists && room > 0).then(|| Bytes::from(vec![key.0[0]]));
                room -= usize::from(state.is_some());
                let held_in_part = exists && state.is_none();
                PeerRecord {
                    replica,
                    state,
                    vector: VersionVector::new(),
                    seen: VersionVector::new(),
                    held_in_part,
                }
            };
            async move {
                if silent.contains(&replica.0) {
                    std::future::pending::<()>().await;
                }
                Some(keys.into_iter().map(respond).collect())
            }
        };
        let started_at = tokio::time::Instant::now();
        let mut result = read_from_nearest(sources.collect(), TIMEOUT, |_| HEDGE_DELAY, fetch).await;
        result.records.sort();
        (result, asked.into_inner(), started_at.elapsed())
    }

    fn all_records() -> NearestRecords {
        let records = [0, 2, 4].map(|number| (Key([number; 16]), Bytes::from(vec![number])));
        NearestRecords { records: records.into(), is_complete: true }
    }

    #[tokio::test(start_paused = true)]
    async fn asks_as_few_local_replicas_as_possible() {
        assert_eq!(read(&[], 9).await, (all_records(), vec![1, 2], Duration::ZERO));
    }

    #[tokio::test(start_paused = true)]
    async fn silent_replicas_cost_one_hedge_delay_each() {
        let (records, asked, elapsed) = read(&[1], 9).await;
        assert_eq!((records, asked.contains(&4), elapsed), (all_records(), false, HEDGE_DELAY));
        let (records, _, elapsed) = read(&[1, 2], 9).await;
        assert_eq!((records, elapsed), (all_records(), 2 * HEDGE_DELAY));
    }

    #[tokio::test(start_paused = true)]
    async fn unreachable_partition_makes_the_result_incomplete() {
        let (result, _, elapsed) = read(&[1, 2, 4], 9).await;
        assert_eq!((result.records.len(), result.is_complete, elapsed), (2, false, TIMEOUT));
    }

    #[tokio::test(start_paused = true)]
    async fn full_response_is_continued() {
        assert_eq!(read(&[3, 4], 1).await.0, all_records());
    }
}
