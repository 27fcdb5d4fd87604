//! Reports to the membership module that this node has synced its partitions for the next layout.

use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use sojourn_membership::Membership;
use sojourn_model::placement::majority;
use sojourn_model::session::{Key, Partition, ReplicaId};

use super::Shared;
use crate::fetch::COMPLETED_KEYS_MAX;
use crate::replica::Replica;

/// Maximum number of partial records per partition that one report attempt repairs. The rest wait for the
/// next attempt.
const PARTIALS_MAX: usize = 1_024;

impl Shared {
    /// Completes the partial records in `partitions`, makes all data durable, and reports the layout as
    /// synced. After a failure, the core requests another attempt later.
    pub(super) async fn report_synced(self: Arc<Self>, layout_version: u64, partitions: Vec<Partition>) {
        // Only one attempt runs at a time. Skipping is safe, because the core repeats its request.
        if self.reporting.swap(true, Ordering::AcqRel) {
            return;
        }
        match self.try_report(layout_version, &partitions).await {
            Ok(()) => {
                sojourn_base::info!(
                    layout_version,
                    partitions = partitions.len(),
                    "finished syncing partitions for a new layout"
                );
            }
            Err(reason) => {
                sojourn_base::info!(layout_version, reason, "cannot report the new layout as synced yet")
            }
        }
        self.reporting.store(false, Ordering::Release);
    }

    async fn try_report(&self, layout_version: u64, partitions: &[Partition]) -> Result<(), String> {
        for partition in partitions {
            let complete = |keys| self.complete(*partition, keys);
            complete_all(&*self.replica, &self.membership(), self.me.replica, *partition, complete).await?;
        }
        // Persist before reporting, because the report allows the next layout to serve from this node's copy.
        self.replica.persist().await.map_err(|error| error.to_string())?;
        self.reports.report_synced(layout_version).await.map_err(|error| error.to_string())
    }
}

/// Completes the partial records of `partition`. `complete` fetches a batch of keys, and returns the keys
/// that are still missing and the replicas that responded.
///
/// A record that a majority of the replicas cannot complete was never acknowledged, so it does not block the
/// sync.
///
/// # Errors
/// Returns the reason why `me` cannot serve the partition yet.
pub async fn complete_all<Completed: Future<Output = (Vec<Key>, Vec<ReplicaId>)>>(
    replica: &dyn Replica,
    membership: &Membership,
    me: ReplicaId,
    partition: Partition,
    complete: impl Fn(Vec<Key>) -> Completed,
) -> Result<(), String> {
    let partials = replica.partials(partition, PARTIALS_MAX);
    for keys in partials.chunks(COMPLETED_KEYS_MAX) {
        let (missing, answered) = complete(keys.to_vec()).await;
        if !missing.is_empty() && !is_majority(membership, me, partition, &answered) {
            return Err(format!("{partition:?} has incomplete records, and too few replicas are responding"));
        }
    }
    // A list of the maximum length may be truncated, so there may be partial records that were not tried.
    if partials.len() < PARTIALS_MAX || are_gone(replica, partition, &partials) {
        return Ok(());
    }
    Err(format!("{partition:?} has too many incomplete records"))
}

/// Returns whether none of `keys` is still partial, and the remaining partial records are fewer than the
/// limit per attempt.
fn are_gone(replica: &dyn Replica, partition: Partition, keys: &[Key]) -> bool {
    let still = replica.partials(partition, PARTIALS_MAX);
    !still.iter().any(|key| keys.contains(key)) && still.len() < PARTIALS_MAX
}

/// Returns whether `responders` and `me` are a majority of the partition's replicas in the local region. If
/// the layout has no entry for that region, a majority in any region suffices.
fn is_majority(membership: &Membership, me: ReplicaId, partition: Partition, answered: &[ReplicaId]) -> bool {
    let Some(regions) = membership.layout.read_replicas(partition) else { return true };
    let here = membership.nodes.get(&me).and_then(|node| regions.get(&node.region));
    let has = |group: &Vec<ReplicaId>| {
        let answered = group.iter().filter(|id| answered.contains(id) || **id == me);
        answered.count() >= majority(group.len())
    };
    here.map_or_else(|| regions.values().any(has), has)
}
