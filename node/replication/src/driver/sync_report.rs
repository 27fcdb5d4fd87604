//! Reports to the membership module that this node has synced its partitions for the next layout.

use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use sojourn_membership::Membership;
use sojourn_model::placement::majority;
use sojourn_model::session::{Key, Partition, ReplicaId};

use super::ReplicationContext;
use crate::fetch::RECORDS_REPAIRED_PER_FETCH_MAX;
use crate::replica::Replica;

/// The maximum number of records with missing writes that a new replica repairs, per partition, in one
/// attempt to finish syncing. The rest wait for the next attempt.
const RECORD_REPAIRS_PER_ATTEMPT_MAX: usize = 1_024;

impl ReplicationContext {
    /// Finishes the sync of the `partitions` that this node gains in layout `layout_version`. Repairs
    /// incomplete records, makes all data durable, and then reports the sync to the membership module. After
    /// a failure, the replication core requests another attempt later.
    pub(super) async fn report_partitions_synced(
        self: Arc<Self>,
        layout_version: u64,
        partitions: Vec<Partition>,
    ) {
        // Only one attempt runs at a time. Skipping is safe, because the core repeats its request.
        if self.is_reporting_partitions_synced.swap(true, Ordering::AcqRel) {
            return;
        }
        match self.try_report_partitions_synced(layout_version, &partitions).await {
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
        self.is_reporting_partitions_synced.store(false, Ordering::Release);
    }

    async fn try_report_partitions_synced(
        &self,
        layout_version: u64,
        partitions: &[Partition],
    ) -> Result<(), String> {
        for partition in partitions {
            let complete = |keys| self.fetch_missing_records(*partition, keys);
            repair_incomplete_records_in_partition(
                &*self.local_replica,
                &self.membership(),
                self.local_origin.replica,
                *partition,
                complete,
            )
            .await?;
        }
        // Persist before reporting, because the report allows the next layout to serve from this node's copy.
        self.local_replica.persist().await.map_err(|error| error.to_string())?;
        self.sync_and_link_loss_reporter
            .report_synced(layout_version)
            .await
            .map_err(|error| error.to_string())
    }
}

/// Repairs the records of `partition` for which this node is missing some writes.
///
/// `fetch_batch` fetches the full records for a batch of keys. It returns the keys that are still incomplete,
/// and the replicas that responded.
///
/// A record may stay incomplete if a majority of the replicas responded, because its missing writes were then
/// never acknowledged to a client.
///
/// # Errors
/// Returns the reason why this node (`me`) cannot serve the partition yet.
pub async fn repair_incomplete_records_in_partition<
    Completed: Future<Output = (Vec<Key>, Vec<ReplicaId>)>,
>(
    replica: &dyn Replica,
    membership: &Membership,
    me: ReplicaId,
    partition: Partition,
    fetch_batch: impl Fn(Vec<Key>) -> Completed,
) -> Result<(), String> {
    let partials = replica.partials(partition, RECORD_REPAIRS_PER_ATTEMPT_MAX);
    for keys in partials.chunks(RECORDS_REPAIRED_PER_FETCH_MAX) {
        let (missing, responders) = fetch_batch(keys.to_vec()).await;
        if !missing.is_empty() && !has_replica_majority_responded(membership, me, partition, &responders) {
            return Err(format!("{partition:?} has incomplete records, and too few replicas are responding"));
        }
    }
    // A list of the maximum length may be truncated, so there may be incomplete records that were not tried.
    if partials.len() < RECORD_REPAIRS_PER_ATTEMPT_MAX
        || are_incomplete_records_repaired(replica, partition, &partials)
    {
        return Ok(());
    }
    Err(format!("{partition:?} has too many incomplete records"))
}

/// Returns whether this node now has a full copy of every record in `keys`. Also returns `false` if the
/// partition still has at least `RECORD_REPAIRS_PER_ATTEMPT_MAX` partly replicated records.
fn are_incomplete_records_repaired(replica: &dyn Replica, partition: Partition, keys: &[Key]) -> bool {
    let remaining = replica.partials(partition, RECORD_REPAIRS_PER_ATTEMPT_MAX);
    !remaining.iter().any(|key| keys.contains(key)) && remaining.len() < RECORD_REPAIRS_PER_ATTEMPT_MAX
}

/// Returns whether `responders` and `me` together are a majority of the partition's replicas in the local
/// region. If that region has no replicas of the partition yet, a majority in any region suffices.
fn has_replica_majority_responded(
    membership: &Membership,
    me: ReplicaId,
    partition: Partition,
    responders: &[ReplicaId],
) -> bool {
    let Some(regions) = membership.layout.replicas_for_reads(partition) else { return true };
    let local_replicas = membership.nodes.get(&me).and_then(|node| regions.get(&node.region));
    let has_majority = |group: &Vec<ReplicaId>| {
        let responders = group.iter().filter(|id| responders.contains(id) || **id == me);
        responders.count() >= majority(group.len())
    };
    local_replicas.map_or_else(|| regions.values().any(has_majority), has_majority)
}
