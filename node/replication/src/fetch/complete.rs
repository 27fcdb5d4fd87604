//! Fetches the full state of records that this node stores only partially.

use std::future::Future;

use sojourn_model::session::{Key, Partition, ReplicaId, VersionVector};

use super::Fetched;
use crate::replica::Replica;

/// The maximum number of partial records whose full state is fetched in one request.
pub const COMPLETED_KEYS_MAX: usize = 64;

/// Fetches and merges the full states of the `missing` records, trying each replica in turn until none is
/// missing. Returns the keys that are still missing, and the replicas that responded.
///
/// If no replica returns a record that this node has lost, the repair is abandoned, provided that some
/// replica once had the record and has since deleted it.
pub async fn complete<Answer: Future<Output = Option<(u64, Vec<Fetched>)>>>(
    engine: &dyn Replica,
    partition: Partition,
    mut missing: Vec<Key>,
    replicas: Vec<ReplicaId>,
    fetch_from: impl Fn(ReplicaId, Vec<Key>) -> Answer,
) -> (Vec<Key>, Vec<ReplicaId>) {
    let (mut answered, mut without) = (Vec::new(), Vec::new());
    for replica in replicas {
        let Some((_, fetched)) = fetch_from(replica, missing.clone()).await else { continue };
        answered.push(replica);
        let mut still = Vec::new();
        for (key, fetched) in missing.into_iter().zip(fetched) {
            if fetched.state.is_none() {
                still.push(key);
                without.extend((!fetched.held_in_part).then_some((key, fetched.vector)));
            } else if let Some((state, covered)) = fetched.into_state()
                && let Err(error) = engine.merge_states(partition, vec![(key, state)], covered).await
            {
                sojourn_base::warn!(%error, partition = partition.0, "cannot merge a fetched record");
            }
        }
        missing = still;
        if missing.is_empty() {
            break;
        }
    }
    // Abandon a repair only after all replicas have been tried, because a later replica may still have the
    // record.
    for (key, vector) in without {
        if missing.contains(&key) && is_forgone(engine, key, &vector).await {
            missing.retain(|still| *still != key);
        }
    }
    (missing, answered)
}

async fn is_forgone(engine: &dyn Replica, key: Key, vector: &VersionVector) -> bool {
    let forgone = engine.forgo(key, vector).await;
    forgone
        .inspect_err(
            |error| sojourn_base::warn!(%error, "cannot check whether a lost record still needs repair"),
        )
        .unwrap_or(false)
}
