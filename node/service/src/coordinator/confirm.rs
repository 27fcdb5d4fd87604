//! Waits for other replicas to confirm a write.

use std::collections::BTreeMap;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use sojourn_base::status::{Failure, Reason};
use sojourn_model::session::Key;
use sojourn_model::session::epoch::includes_all_writes;
use sojourn_replication::{AckShortfall, Consistency, PeerRecord};
use sojourn_storage::engine::{CommittedWrite, Record};

use super::{CausalToken, Deadline, RequestCoordinator, RequestedSession};

/// The number of replicas in each region.
type ReplicaCountsByRegion = BTreeMap<String, usize>;

/// The interval between polls that check whether other replicas have received a write.
const REPLICA_POLL_INTERVAL: Duration = Duration::from_millis(20);

impl RequestCoordinator {
    /// Waits until as many replicas have confirmed a write as its consistency level requires.
    pub(super) async fn wait_for_confirmations(
        &self,
        target: RequestedSession,
        committed: &CommittedWrite,
        level: Consistency,
        deadline: Deadline,
    ) -> Result<(), Failure> {
        let wait = deadline.remaining_wait_time(&*self.env.clock);
        let report = |shortfall: AckShortfall| {
            self.partial_success_error(target, committed, level, &shortfall.reached, &shortfall.missing)
        };
        // Without a dot, this request wrote nothing, so there are no acknowledgments to wait for.
        let Some(dot) = committed.dot else {
            let record = Record { state: committed.state.clone(), vector: committed.vector.clone() };
            return self.poll_until_replicated(target.key, &record, level, wait).await.map_err(report);
        };
        let acks = |wait| self.replica_client.wait_acks(target.partition, dot, level, wait);
        // On shutdown, stop waiting and report the confirmations that have arrived so far.
        let outcome = match self.shutdown_token.run_until_cancelled(acks(wait)).await {
            Some(outcome) => outcome,
            None => acks(Duration::ZERO).await,
        };
        outcome.map_err(report)
    }

    /// Returns whether enough replicas have this node's record of `key`, or receive it within `wait`.
    pub(crate) async fn is_record_replicated(
        &self,
        key: Key,
        level: Consistency,
        wait: Duration,
    ) -> Result<bool, Failure> {
        let Some(record) = self.engine.read(key).await? else { return Ok(true) };
        Ok(self.poll_until_replicated(key, &record, level, wait).await.is_ok())
    }

    /// Polls other replicas until enough of them have the session state in `committed`. Used when a request
    /// wrote nothing because an earlier request had made the same change, so there is no write for replicas
    /// to confirm.
    pub(super) async fn poll_until_replicated(
        &self,
        key: Key,
        committed: &Record,
        level: Consistency,
        wait: Duration,
    ) -> Result<(), AckShortfall> {
        let all_replicated = |fetched: &[PeerRecord]| {
            fetched.iter().all(|fetched| peer_record_includes_commit(fetched, committed))
        };
        let mut reached = BTreeMap::new();
        let mut missing = BTreeMap::new();
        let poll = async {
            loop {
                match self.replica_client.fetch(key, level, wait).await {
                    Ok(fetched) if all_replicated(&fetched) => return true,
                    Ok(fetched) => (reached, missing) = self.count_up_to_date_replicas(&fetched, committed),
                    Err(shortfall) => {
                        (reached, missing) = (shortfall.reached, shortfall.missing);
                        return false;
                    }
                }
                tokio::time::sleep(REPLICA_POLL_INTERVAL).await;
            }
        };
        let is_confirmed = tokio::time::timeout(wait, poll).await.unwrap_or(false);
        is_confirmed.then_some(()).ok_or(AckShortfall { reached, missing })
    }

    /// Counts the replicas in each region that have the `committed` session state, and those that lack it.
    /// Returns `(up_to_date, behind)`.
    ///
    /// `fetched` contains the peers' copies of the session. This node always counts as up to date.
    fn count_up_to_date_replicas(
        &self,
        fetched: &[PeerRecord],
        committed: &Record,
    ) -> (ReplicaCountsByRegion, ReplicaCountsByRegion) {
        let membership = self.router.membership();
        let mut up_to_date = ReplicaCountsByRegion::new();
        let mut behind = ReplicaCountsByRegion::new();
        up_to_date.insert(self.router.local_region().to_owned(), 1);
        for fetched in fetched {
            let Some(node) = membership.nodes.get(&fetched.replica) else { continue };
            let counts =
                if peer_record_includes_commit(fetched, committed) { &mut up_to_date } else { &mut behind };
            *counts.entry(node.region.clone()).or_default() += 1;
        }
        (up_to_date, behind)
    }

    /// Builds the error for a write that was applied, but confirmed by fewer replicas than its consistency
    /// level requires.
    fn partial_success_error(
        &self,
        target: RequestedSession,
        committed: &CommittedWrite,
        level: Consistency,
        reached: &ReplicaCountsByRegion,
        missing: &ReplicaCountsByRegion,
    ) -> Failure {
        let token = CausalToken::encode(target.partition, &committed.vector);
        let only_region = (level == Consistency::LocalQuorum).then(|| self.router.local_region());
        consistency_not_reached_error(reached, missing, only_region)
            .with_metadata("replica_id", self.router.local_replica().0)
            .with_metadata("causal_token", URL_SAFE_NO_PAD.encode(token))
    }
}

/// Returns whether the record fetched from another replica includes all the writes in `committed`. The record
/// may also include newer writes, because the two states might never be equal while clients keep writing.
fn peer_record_includes_commit(fetched: &PeerRecord, committed: &Record) -> bool {
    let covers_writes = || !fetched.held_in_part && includes_all_writes(&fetched.vector, &committed.vector);
    fetched.state.as_ref() == Some(&committed.state) || covers_writes()
}

/// Builds the error that lists which regions have enough confirmations and which are still pending.
/// `only_region` is set if the consistency level involves only one region.
pub(super) fn consistency_not_reached_error(
    reached: &ReplicaCountsByRegion,
    missing: &ReplicaCountsByRegion,
    only_region: Option<&str>,
) -> Failure {
    let is_required = |region: &&String| only_region.is_none_or(|only_region| only_region == region.as_str());
    let has_enough = |region: &&String| !missing.contains_key(*region) && reached[*region] > 0;
    let applied: Vec<&str> =
        reached.keys().filter(is_required).filter(has_enough).map(String::as_str).collect();
    let pending: Vec<&str> = missing.keys().map(String::as_str).collect();
    let applied_in =
        if applied.is_empty() { "at this replica".into() } else { format!("in {}", applied.join(", ")) };
    let message = format!(
        "applied {applied_in}; pending in {}: too few replicas acknowledged the write in time, but it is not \
         rolled back and continues to replicate",
        pending.join(", ")
    );
    Failure::new(Reason::ConsistencyNotReached, message)
        .with_metadata("applied", true)
        .with_metadata("applied_regions", applied.join(","))
        .with_metadata("pending_regions", pending.join(","))
        .with_metadata("reached", format_region_counts(reached))
        .with_metadata("missing", format_region_counts(missing))
}

/// Formats per-region counts, for example as `eu=2,us=0`.
pub(super) fn format_region_counts(counts: &BTreeMap<String, usize>) -> String {
    let pairs: Vec<String> = counts.iter().map(|(region, count)| format!("{region}={count}")).collect();
    pairs.join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partial_success_error_lists_applied_and_pending_regions() {
        let counts = |counts: &[(&str, usize)]| counts.iter().map(|(name, n)| ((*name).into(), *n)).collect();
        let reached = counts(&[("eu", 2), ("us", 0)]);
        let missing = counts(&[("us", 2)]);
        let error = consistency_not_reached_error(&reached, &missing, None).into_error();
        assert_eq!(error.reason, "CONSISTENCY_NOT_REACHED");
        let facts = ["applied", "reached", "missing"].map(|fact| error.metadata[fact].as_str());
        assert_eq!(facts, ["true", "eu=2,us=0", "us=2"]);
        let regions = ["applied_regions", "pending_regions"].map(|fact| error.metadata[fact].as_str());
        assert_eq!(regions, ["eu", "us"]);
        assert!(error.message.starts_with("applied in eu; pending in us"), "{}", error.message);
        let local_quorum = consistency_not_reached_error(
            &counts(&[("eu", 1), ("us", 3)]),
            &counts(&[("eu", 1)]),
            Some("eu"),
        )
        .into_error();
        assert!(
            local_quorum.message.starts_with("applied at this replica; pending in eu"),
            "{}",
            local_quorum.message
        );
        assert_eq!(local_quorum.metadata["applied_regions"], "");
    }
}
