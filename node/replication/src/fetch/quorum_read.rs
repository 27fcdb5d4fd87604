//! Quorum reads: queries other replicas until enough have responded for the consistency level.

use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::time::Duration;

use futures::stream::{FuturesUnordered, StreamExt};
use sojourn_membership::MembershipWatch;
use sojourn_model::session::{Partition, ReplicaId};

use super::PeerRecord;
use crate::Consistency;
use crate::quorum::{QuorumRequirements, QuorumTally};

/// The error for a read to which too few replicas responded in time.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("too few replicas responded in time; missing by region: {missing:?}, reached: {reached:?}")]
pub struct ReadQuorumNotReached {
    /// The number of replicas that responded in each region, including this node.
    pub reached: BTreeMap<String, usize>,
    /// How many more replica responses each region needed to reach its quorum. Regions that reached it are
    /// omitted.
    pub missing: BTreeMap<String, usize>,
}

/// Reads records from other replicas until enough have responded for the consistency `level`. This node
/// (`me`) counts as one response.
///
/// `fetch_from` queries one replica, and returns `None` if it does not respond. A response contains the
/// version of the newest partition assignment that the replica knows, and the replica's records.
///
/// # Errors
/// Too few replicas responded within `timeout`.
pub async fn read_from_quorum<FetchFuture: Future<Output = Option<(u64, Vec<PeerRecord>)>>>(
    mut membership: MembershipWatch,
    me: ReplicaId,
    partition: Partition,
    level: Consistency,
    timeout: Duration,
    fetch_from: impl Fn(ReplicaId) -> FetchFuture,
) -> Result<Vec<PeerRecord>, ReadQuorumNotReached> {
    let query = |replica| {
        let response = fetch_from(replica);
        async move { (replica, response.await) }
    };
    let mut in_flight = FuturesUnordered::new();
    let mut queried = BTreeSet::from([me]);
    let mut responder_layouts: BTreeMap<ReplicaId, u64> = BTreeMap::from([(me, 0)]);
    let mut states = Vec::new();
    let mut last_tally = QuorumTally::default();
    let wait_for_quorum = async {
        loop {
            // Recompute the quorums on every iteration, because the layout may change during the read.
            let current = membership.borrow_and_update().clone();
            let Some(quorums) = QuorumRequirements::new(level, me, &current, partition) else { return };
            let known = |replica| responder_layouts.get(&replica).copied().unwrap_or_default();
            last_tally = quorums.count_responses(|replica| responder_layouts.contains_key(&replica), known);
            if last_tally.replicas_still_needed_by_region.is_empty() {
                return;
            }
            in_flight
                .extend(quorums.replicas_to_query().filter(|replica| queried.insert(*replica)).map(query));
            let is_behind = responder_layouts.values().any(|known| *known > current.layout.newest_version());
            // If a responder knows a newer layout, keep waiting even with no request in flight: that layout
            // may add replicas to query.
            if in_flight.is_empty() && !is_behind {
                return;
            }
            tokio::select! {
                Some((replica, response)) = in_flight.next() => {
                    if let Some((layout_version, mut fetched)) = response {
                        states.append(&mut fetched);
                        responder_layouts.insert(replica, layout_version);
                    }
                }
                Ok(()) = membership.changed() => {}
                else => return,
            }
        }
    };
    let in_time = tokio::time::timeout(timeout, wait_for_quorum).await;
    if last_tally.replicas_still_needed_by_region.is_empty() && in_time.is_ok() {
        Ok(states)
    } else {
        Err(ReadQuorumNotReached {
            reached: last_tally.responded_count_by_region,
            missing: last_tally.replicas_still_needed_by_region,
        })
    }
}
