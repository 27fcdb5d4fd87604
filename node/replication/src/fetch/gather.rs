//! Quorum reads: queries other replicas until enough have responded for the consistency level.

use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::time::Duration;

use futures::stream::{FuturesUnordered, StreamExt};
use sojourn_membership::MembershipWatch;
use sojourn_model::session::{Partition, ReplicaId};

use super::Fetched;
use crate::Consistency;
use crate::quorum::{Quorums, Tally};

/// The error for a read to which too few replicas responded in time.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("too few replicas responded in time; missing by region: {missing:?}, reached: {reached:?}")]
pub struct ReadShortfall {
    /// The number of replicas that responded in each region, including this node.
    pub reached: BTreeMap<String, usize>,
    /// The number of further responses that each region needed. Regions with enough responses are omitted.
    pub missing: BTreeMap<String, usize>,
}

/// Queries other replicas until enough have responded for the consistency `level`, counting `me` as one of
/// them.
///
/// `fetch_from` returns a replica's newest known layout version and its records, or `None` if the replica
/// does not respond.
///
/// # Errors
/// Too few replicas responded within `timeout`.
pub async fn gather<Answer: Future<Output = Option<(u64, Vec<Fetched>)>>>(
    mut membership: MembershipWatch,
    me: ReplicaId,
    partition: Partition,
    level: Consistency,
    timeout: Duration,
    fetch_from: impl Fn(ReplicaId) -> Answer,
) -> Result<Vec<Fetched>, ReadShortfall> {
    let ask = |replica| {
        let answer = fetch_from(replica);
        async move { (replica, answer.await) }
    };
    let mut answers = FuturesUnordered::new();
    let mut asked = BTreeSet::from([me]);
    let mut layouts: BTreeMap<ReplicaId, u64> = BTreeMap::from([(me, 0)]);
    let mut states = Vec::new();
    let mut last = Tally::default();
    let enough = async {
        loop {
            // Recompute the quorums on every iteration, because the layout may change during the read.
            let current = membership.borrow_and_update().clone();
            let Some(quorums) = Quorums::new(level, me, &current, partition) else { return };
            let known = |replica| layouts.get(&replica).copied().unwrap_or_default();
            last = quorums.tally(|replica| layouts.contains_key(&replica), known);
            if last.missing.is_empty() {
                return;
            }
            answers.extend(quorums.candidates().filter(|replica| asked.insert(*replica)).map(ask));
            let is_behind = layouts.values().any(|known| *known > current.layout.newest_version());
            // If a responder knows a newer layout, keep waiting even with no request in flight: that layout
            // may add replicas to query.
            if answers.is_empty() && !is_behind {
                return;
            }
            tokio::select! {
                Some((replica, answer)) = answers.next() => {
                    if let Some((layout_version, mut fetched)) = answer {
                        states.append(&mut fetched);
                        layouts.insert(replica, layout_version);
                    }
                }
                Ok(()) = membership.changed() => {}
                else => return,
            }
        }
    };
    let in_time = tokio::time::timeout(timeout, enough).await;
    if last.missing.is_empty() && in_time.is_ok() {
        Ok(states)
    } else {
        Err(ReadShortfall { reached: last.reached, missing: last.missing })
    }
}
