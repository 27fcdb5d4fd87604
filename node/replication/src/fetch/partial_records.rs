//! Fetches the full state of records that this node stores only partially.

use std::future::Future;

use sojourn_model::session::{Key, Partition, ReplicaId, VersionVector};

use super::PeerRecord;
use crate::replica::Replica;

/// The maximum number of records with missing writes whose full state is fetched in one request.
pub const RECORDS_REPAIRED_PER_FETCH_MAX: usize = 64;

/// Repairs the records in `missing`, which this node has lost or which lack some of their writes. Fetches
/// them from one replica after another and merges the copies, until all are repaired. Returns the keys that
/// still need repair, and the replicas that responded.
///
/// The repair of a lost record is abandoned if no replica returns the record and one of them has provably
/// deleted it.
pub async fn repair_lost_or_incomplete_records<
    FetchFuture: Future<Output = Option<(u64, Vec<PeerRecord>)>>,
>(
    engine: &dyn Replica,
    partition: Partition,
    mut missing: Vec<Key>,
    replicas: Vec<ReplicaId>,
    fetch_from: impl Fn(ReplicaId, Vec<Key>) -> FetchFuture,
) -> (Vec<Key>, Vec<ReplicaId>) {
    let mut responded = Vec::new();
    let mut absent_at_peer = Vec::new();
    for replica in replicas {
        let Some((_, fetched)) = fetch_from(replica, missing.clone()).await else { continue };
        responded.push(replica);
        let mut still_missing = Vec::new();
        for (key, fetched) in missing.into_iter().zip(fetched) {
            if fetched.state.is_none() {
                still_missing.push(key);
                absent_at_peer.extend((!fetched.held_in_part).then_some((key, fetched.vector)));
            } else if let Some((state, covered)) = fetched.into_record_and_included_writes()
                && let Err(error) = engine.merge_states(partition, vec![(key, state)], covered).await
            {
                sojourn_base::warn!(%error, partition = partition.0, "cannot merge a fetched record");
            }
        }
        missing = still_missing;
        if missing.is_empty() {
            break;
        }
    }
    // Abandon a repair only after all replicas have been tried, because a later replica may still have the
    // record.
    for (key, vector) in absent_at_peer {
        if missing.contains(&key) && cancel_record_repair_if_peer_deleted(engine, key, &vector).await {
            missing.retain(|still_missing| *still_missing != key);
        }
    }
    (missing, responded)
}

/// Gives up the lost records that no replica has although all have caught up, and removes them from `missing`. Their only
/// copy was destroyed, and waiting for them would block their keys and users permanently.
pub(crate) async fn discard_unrecoverable_records(
    engine: &dyn Replica,
    missing: &mut Vec<Key>,
    common_writes: &VersionVector,
) {
    for key in std::mem::take(missing) {
        if !cancel_record_repair_if_peer_deleted(engine, key, common_writes).await {
            missing.push(key);
        }
    }
}

async fn cancel_record_repair_if_peer_deleted(
    engine: &dyn Replica,
    key: Key,
    vector: &VersionVector,
) -> bool {
    let result = engine.forgo(key, vector).await;
    result
        .inspect_err(
            |error| sojourn_base::warn!(%error, "cannot check whether a lost record still needs repair"),
        )
        .unwrap_or(false)
}
