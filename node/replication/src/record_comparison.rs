//! The final check before a node deletes partitions that have moved: another replica must have all data in
//! every local record.
//!
//! Version vectors only prove that all log entries have arrived. A record can contain more than that, because
//! a quorum read or a transfer copies states whose entries may have been lost with their writer. Each record
//! is therefore compared with the other replica's copy, in batches of limited size.

use std::future::Future;

use bytes::Bytes;
use sojourn_membership::MembershipWatch;
use sojourn_model::session::epoch::includes_all_writes;
use sojourn_model::session::{DecodeLimits, Key, Partition, ReplicaId, Session, VersionVector};

use super::core::RecordComparisonOutcome;
use super::fetch::{PeerRecord, replicas_nearest_first};
use super::replica::Replica;

/// Maximum number of records compared in one batch.
const RECORDS_PER_BATCH_MAX: usize = 64;

/// Checks, for each partition, whether the nearest other replica has all the data that this node (`me`) has.
/// `fetch_from` returns a replica's layout version and records, or `None` if the replica does not respond.
pub async fn compare_records_with_nearest_replica<
    FetchFuture: Future<Output = Option<(u64, Vec<PeerRecord>)>>,
>(
    replica: &dyn Replica,
    membership: &MembershipWatch,
    me: ReplicaId,
    partitions: Vec<Partition>,
    fetch_from: impl Fn(ReplicaId, Vec<Key>) -> FetchFuture,
) -> Vec<(Partition, RecordComparisonOutcome)> {
    let mut compared = Vec::with_capacity(partitions.len());
    for partition in partitions {
        let replicas = replicas_nearest_first(&membership.borrow(), me, partition);
        let comparison = match replicas.into_iter().find(|other| *other != me) {
            Some(other) => {
                compare_partition_records(replica, partition, |keys| fetch_from(other, keys), other).await
            }
            None => RecordComparisonOutcome::Unknown,
        };
        compared.push((partition, comparison));
    }
    compared
}

async fn compare_partition_records<FetchFuture: Future<Output = Option<(u64, Vec<PeerRecord>)>>>(
    replica: &dyn Replica,
    partition: Partition,
    fetch: impl Fn(Vec<Key>) -> FetchFuture,
    other: ReplicaId,
) -> RecordComparisonOutcome {
    let local_writes = replica.seen(partition);
    let mut after = None;
    loop {
        let Ok(page) = replica.scan(partition, after, RECORDS_PER_BATCH_MAX).await else {
            return RecordComparisonOutcome::Unknown;
        };
        let Some((last, _)) = page.last() else { return RecordComparisonOutcome::Whole };
        after = Some(*last);
        // A response omits the states that exceed its size limit, so a mismatch in a batch is not conclusive.
        // Split the mismatches in half and fetch them again. A mismatch counts only when its record was
        // fetched by itself.
        let mut pending_batches = vec![page];
        while let Some(records) = pending_batches.pop() {
            let keys = records.iter().map(|(key, _)| *key).collect();
            let Some((_, fetched)) = fetch(keys).await else { return RecordComparisonOutcome::Unknown };
            let mismatches = records.into_iter().zip(&fetched).filter(|((_, local), remote)| {
                !is_local_record_contained_in_remote(local, remote, &local_writes)
            });
            let mut mismatches: Vec<_> = mismatches.map(|(record, _)| record).collect();
            match mismatches.len() {
                0 => {}
                1 if fetched.len() == 1 => return RecordComparisonOutcome::Not(other),
                mismatch_count => {
                    let rest = mismatches.split_off(mismatch_count / 2);
                    pending_batches.extend([mismatches, rest].into_iter().filter(|half| !half.is_empty()));
                }
            }
        }
    }
}

/// Returns whether the `remote` record contains all data of the `local` record.
///
/// Also returns `true` if the remote replica has received all of `local_writes` but has no record. It must
/// then have deleted the record, which happens only after the session has ended.
fn is_local_record_contained_in_remote(
    local: &Bytes,
    remote: &PeerRecord,
    local_writes: &VersionVector,
) -> bool {
    let Some(state) = &remote.state else {
        return !remote.held_in_part && includes_all_writes(&remote.vector, local_writes);
    };
    if state == local {
        return true;
    }
    let limits = DecodeLimits::default();
    let (Ok(local), Ok(mut merged)) = (Session::decode(local, &limits), Session::decode(state, &limits))
    else {
        return false;
    };
    // The remote state contains the local one exactly if merging the local state changes nothing.
    merged.merge(local);
    merged.encode() == *state
}

#[cfg(test)]
mod tests {
    use sojourn_model::command::{Changes, Command, Create};
    use sojourn_model::session::SessionLimits;
    use sojourn_model::step::testing::{dot, run_step};

    use super::*;

    const NOW_MS: u64 = 1_800_000_000_000;

    fn new_session() -> Session {
        let create = Create {
            namespace: "web".into(),
            idle_timeout_ms: 1_800_000,
            absolute_timeout_ms: 3_600_000,
            changes: Changes::default(),
        };
        run_step(None, &Command::Create(create), dot(1, 1), NOW_MS, &SessionLimits::default()).state
    }

    fn peer_record(state: Option<Bytes>) -> PeerRecord {
        let vector = VersionVector::new();
        PeerRecord { replica: ReplicaId(2), state, vector: vector.clone(), seen: vector, held_in_part: false }
    }

    #[test]
    fn newer_record_contains_older_but_not_vice_versa() {
        let empty_vector = VersionVector::new();
        let older = new_session();
        let revoke = Command::Revoke { reason: "logout".into() };
        let newer =
            run_step(Some(older.clone()), &revoke, dot(1, 2), NOW_MS + 1, &SessionLimits::default()).state;
        let older = older.encode();
        let newer = newer.encode();
        assert!(is_local_record_contained_in_remote(
            &older,
            &peer_record(Some(newer.clone())),
            &empty_vector
        ));
        assert!(is_local_record_contained_in_remote(
            &older,
            &peer_record(Some(older.clone())),
            &empty_vector
        ));
        assert!(!is_local_record_contained_in_remote(&newer, &peer_record(Some(older)), &empty_vector));
    }

    #[test]
    fn missing_record_counts_as_deleted_only_if_peer_had_all_writes() {
        let state = new_session().encode();
        let local_writes = VersionVector::from(dot(1, 3));
        assert!(!is_local_record_contained_in_remote(&state, &peer_record(None), &local_writes));
        assert!(is_local_record_contained_in_remote(
            &state,
            &PeerRecord { vector: local_writes.clone(), ..peer_record(None) },
            &local_writes
        ));
        assert!(!is_local_record_contained_in_remote(
            &state,
            &PeerRecord { vector: local_writes.clone(), held_in_part: true, ..peer_record(None) },
            &local_writes
        ));
    }
}
