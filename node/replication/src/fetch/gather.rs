//! Reads at a level: other replicas are asked until enough have answered.

use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::time::Duration;

use futures::stream::{FuturesUnordered, StreamExt};
use sojourn_membership::MembershipWatch;
use sojourn_model::session::{Partition, ReplicaId};

use super::Fetched;
use crate::Consistency;
use crate::quorum::{Quorums, Tally};

/// Too few replicas have answered a read in time.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("too few replicas responded in time; missing by region: {missing:?}, reached: {reached:?}")]
pub struct ReadShortfall {
    /// How many answered, this node included, by region.
    pub reached: BTreeMap<String, usize>,
    /// How many more would have been needed, by region; only regions that lack some.
    pub missing: BTreeMap<String, usize>,
}

/// Asks the other replicas that a level wants to hear of until enough have
/// answered; `me` counts as one. `fetch_from` gives what a replica holds and the
/// newest layout that it knows, or none if it does not answer.
///
/// # Errors
/// Too few answered within `timeout`.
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
            let current = membership.borrow_and_update().clone();
            let Some(quorums) = Quorums::new(level, me, &current, partition) else { return };
            let known = |replica| layouts.get(&replica).copied().unwrap_or_default();
            last = quorums.tally(|replica| layouts.contains_key(&replica), known);
            if last.missing.is_empty() {
                return;
            }
            answers.extend(quorums.candidates().filter(|replica| asked.insert(*replica)).map(ask));
            let is_behind = layouts.values().any(|known| *known > current.layout.newest_version());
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
