//! The final check before a node deletes partitions that have moved: another replica must have all data in
//! every local record.
//!
//! Version vectors only prove that all log entries have arrived. A record can contain more than that, because
//! a quorum read or a transfer copies states whose entries may have been lost with their writer. Each record
//! is therefore compared with the other replica's copy, in batches of limited size.

use std::future::Future;

use bytes::Bytes;
use sojourn_membership::MembershipWatch;
use sojourn_model::session::epoch::covers;
use sojourn_model::session::{DecodeLimits, Key, Partition, ReplicaId, Session, VersionVector};

use super::core::Contained;
use super::fetch::{Fetched, nearest_first};
use super::replica::Replica;

/// Maximum number of records compared in one batch.
const RECORDS_MAX: usize = 64;

/// Checks, for each partition, whether the nearest other replica has all data that `me` has. `fetch_from`
/// returns a replica's layout version and records, or `None` if the replica does not respond.
pub async fn compare_records<Answer: Future<Output = Option<(u64, Vec<Fetched>)>>>(
    replica: &dyn Replica,
    membership: &MembershipWatch,
    me: ReplicaId,
    partitions: Vec<Partition>,
    fetch_from: impl Fn(ReplicaId, Vec<Key>) -> Answer,
) -> Vec<(Partition, Contained)> {
    let mut compared = Vec::with_capacity(partitions.len());
    for partition in partitions {
        let replicas = nearest_first(&membership.borrow(), me, partition);
        let contained = match replicas.into_iter().find(|other| *other != me) {
            Some(other) => compare(replica, partition, |keys| fetch_from(other, keys), other).await,
            None => Contained::Unknown,
        };
        compared.push((partition, contained));
    }
    compared
}

async fn compare<Answer: Future<Output = Option<(u64, Vec<Fetched>)>>>(
    replica: &dyn Replica,
    partition: Partition,
    fetch: impl Fn(Vec<Key>) -> Answer,
    other: ReplicaId,
) -> Contained {
    let held = replica.seen(partition);
    let mut after = None;
    loop {
        let Ok(page) = replica.scan(partition, after, RECORDS_MAX).await else { return Contained::Unknown };
        let Some((last, _)) = page.last() else { return Contained::Whole };
        after = Some(*last);
        // A response omits the states that exceed its size limit, so a mismatch in a batch is not conclusive.
        // Split the mismatches in half and fetch them again. A mismatch counts only when its record was
        // fetched by itself.
        let mut asked = vec![page];
        while let Some(records) = asked.pop() {
            let keys = records.iter().map(|(key, _)| *key).collect();
            let Some((_, fetched)) = fetch(keys).await else { return Contained::Unknown };
            let differ =
                records.into_iter().zip(&fetched).filter(|((_, mine), theirs)| !is_in(mine, theirs, &held));
            let mut differ: Vec<_> = differ.map(|(record, _)| record).collect();
            match differ.len() {
                0 => {}
                1 if fetched.len() == 1 => return Contained::Not(other),
                more => {
                    let rest = differ.split_off(more / 2);
                    asked.extend([differ, rest].into_iter().filter(|half| !half.is_empty()));
                }
            }
        }
    }
}

/// Returns whether the `remote` record contains all data of the `local` record.
///
/// A missing remote record also counts if the replica has received all of `local_writes`. In that case the
/// replica has deleted the record, and replicas delete only records that have ended.
fn is_in(mine: &Bytes, theirs: &Fetched, held: &VersionVector) -> bool {
    let Some(state) = &theirs.state else {
        return !theirs.held_in_part && covers(&theirs.vector, held);
    };
    if state == mine {
        return true;
    }
    let limits = DecodeLimits::default();
    let (Ok(mine), Ok(mut merged)) = (Session::decode(mine, &limits), Session::decode(state, &limits)) else {
        return false;
    };
    // The remote state contains the local one exactly if merging the local state changes nothing.
    merged.merge(mine);
    merged.encode() == *state
}

#[cfg(test)]
mod tests {
    use sojourn_model::command::{Changes, Command, Create};
    use sojourn_model::session::SessionLimits;
    use sojourn_model::step::testing::{dot, take};

    use super::*;

    const NOW_MS: u64 = 1_800_000_000_000;

    fn created() -> Session {
        let create = Create {
            namespace: "web".into(),
            idle_timeout_ms: 1_800_000,
            absolute_timeout_ms: 3_600_000,
            changes: Changes::default(),
        };
        take(None, &Command::Create(create), dot(1, 1), NOW_MS, &SessionLimits::default()).state
    }

    fn fetched(state: Option<Bytes>) -> Fetched {
        let vector = VersionVector::new();
        Fetched { replica: ReplicaId(2), state, vector: vector.clone(), seen: vector, held_in_part: false }
    }

    #[test]
    fn an_older_record_is_in_a_newer_one_and_not_the_other_way_round() {
        let nothing = VersionVector::new();
        let older = created();
        let revoke = Command::Revoke { reason: "logout".into() };
        let newer =
            take(Some(older.clone()), &revoke, dot(1, 2), NOW_MS + 1, &SessionLimits::default()).state;
        let (older, newer) = (older.encode(), newer.encode());
        assert!(is_in(&older, &fetched(Some(newer.clone())), &nothing));
        assert!(is_in(&older, &fetched(Some(older.clone())), &nothing));
        assert!(!is_in(&newer, &fetched(Some(older)), &nothing));
    }

    #[test]
    fn a_record_that_is_not_there_was_dropped_only_by_who_had_all_of_it() {
        let state = created().encode();
        let held = VersionVector::from(dot(1, 3));
        assert!(!is_in(&state, &fetched(None), &held));
        assert!(is_in(&state, &Fetched { vector: held.clone(), ..fetched(None) }, &held));
        assert!(!is_in(
            &state,
            &Fetched { vector: held.clone(), held_in_part: true, ..fetched(None) },
            &held
        ));
    }
}
