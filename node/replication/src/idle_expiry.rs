//! Expires idle sessions, after checking that all of their replicas agree that they are idle.

use std::future::Future;
use std::time::Duration;

use sojourn_membership::{Membership, MembershipWatch};
use sojourn_model::session::{Key, Partition, ReplicaId};

use super::Consistency;
use super::fetch::{
    KEYS_PER_FETCH_MAX, PeerRecord, group_keys_by_partition, has_former_replica, read_from_quorum,
};
use super::replica::Replica;

/// Returns whether this node (`me`) is responsible for expiring the idle sessions of `partition`. The replica
/// with the lowest ID is responsible, which avoids duplicate work. There is no failover, because expiry needs
/// a response from every replica anyway.
fn is_responsible_for_idle_expiry(membership: &Membership, me: ReplicaId, partition: Partition) -> bool {
    let replicas = membership.layout.replicas_for_writes(partition);
    replicas.and_then(|replicas| replicas.values().flatten().min()) == Some(&me)
}

/// Expires the sessions in `keys` that have exceeded their idle timeout on every replica. Returns the number
/// of sessions that it expired.
///
/// Only a partition's replica with the lowest ID does this, so keys in other partitions are skipped. A batch
/// of keys is also skipped if any replica does not respond within `timeout`, or if a former replica may still have a touch.
///
/// `fetch_heads` queries one replica. It returns the version of the newest partition assignment that the
/// replica knows, and the replica's metadata for each session.
pub async fn expire_idle_sessions<FetchFuture: Future<Output = Option<(u64, Vec<PeerRecord>)>>>(
    engine: &dyn Replica,
    membership: &MembershipWatch,
    me: ReplicaId,
    keys: Vec<Key>,
    timeout: Duration,
    fetch_heads: impl Fn(ReplicaId, Vec<Key>) -> FetchFuture,
) -> usize {
    let mut expired_count = 0;
    let by_partition = group_keys_by_partition(membership, keys);
    for (partition, keys) in &by_partition {
        if !is_responsible_for_idle_expiry(&membership.borrow(), me, *partition)
            || has_former_replica(membership, me, keys[0], &fetch_heads).await
        {
            continue;
        }
        for keys in keys.chunks(KEYS_PER_FETCH_MAX) {
            // Check before every batch, because the layout may change during the fetches.
            if !is_responsible_for_idle_expiry(&membership.borrow(), me, *partition) {
                break;
            }
            let fetch_heads = |replica| fetch_heads(replica, keys.to_vec());
            let heads = if sojourn_model::injected_bug!(IdleIsEndedUnasked) {
                Ok(Vec::new())
            } else {
                read_from_quorum(membership.clone(), me, *partition, Consistency::All, timeout, fetch_heads)
                    .await
            };
            match heads {
                Ok(heads) => {
                    expired_count += expire_if_idle_on_all_replicas(engine, *partition, keys, &heads).await
                }
                Err(shortfall) => {
                    sojourn_base::debug!(
                        partition = partition.0,
                        missing = ?shortfall.missing,
                        "postponed the cleanup of idle sessions because not all replicas responded"
                    );
                }
            }
        }
    }
    expired_count
}

/// Expires each session in `keys` that the other replicas also consider idle, and returns the number of
/// expired sessions.
///
/// The argument `heads` contains each session's metadata as reported by the other replicas. It is grouped by
/// replica, and each group is in the order of `keys`.
async fn expire_if_idle_on_all_replicas(
    engine: &dyn Replica,
    partition: Partition,
    keys: &[Key],
    heads: &[PeerRecord],
) -> usize {
    let mut expired_count = 0;
    for (index, key) in keys.iter().enumerate() {
        let key_heads = heads.iter().skip(index).step_by(keys.len()).filter_map(|head| head.state.clone());
        match engine.lapse(*key, key_heads.collect()).await {
            Ok(has_expired) => expired_count += usize::from(has_expired),
            Err(error) => {
                sojourn_base::debug!(partition = partition.0, %error, "cannot clean up an idle session")
            }
        }
    }
    expired_count
}
