//! Fetching the rest of records of which this node holds only a part.

use std::future::Future;

use sojourn_model::session::{Key, Partition, ReplicaId, VersionVector};

use super::Fetched;
use crate::replica::Replica;

/// Records that one request completes of those that are held in part.
pub const COMPLETED_KEYS_MAX: usize = 64;

/// Fetches full states of records: asks one replica after the other until none is
/// missing. One that was lost, and that nobody gives, is waited for no longer if a replica has had
/// and dropped it. Says which still are missing, and who has answered.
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
