//! Copies this node's partitions from other replicas after its disk has lost unknown writes.
//!
//! Anti-entropy would fetch the same writes, but a node stops waiting for that when its peers are unreachable.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::{FutureExt, StreamExt};
use sojourn_model::session::{Partition, ReplicaId};
use sojourn_storage::engine::Engine;
use tonic::{Code, Status};

use crate::driver::ReplicationContext;
use crate::fetch::FetchError;

const RETRY_INTERVAL: Duration = Duration::from_millis(250);
const PROGRESS_INTERVAL: Duration = Duration::from_secs(10);

impl ReplicationContext {
    /// A rebuilding node must not count toward a read quorum, or complete the rebuild of another node.
    pub(crate) fn check_not_rebuilding(&self) -> Result<(), Status> {
        if self.is_rebuilding.load(Ordering::Acquire) {
            return Err(Status::data_loss("this node is rebuilding its corrupt database"));
        }
        Ok(())
    }

    pub(crate) async fn rebuild_from_peers(self: Arc<Self>, engine: Arc<Engine>) {
        let mut remaining: BTreeSet<Partition> = engine.config().partitions().collect();
        let mut uncopied = Vec::new();
        let mut report_at = Duration::ZERO;
        while !remaining.is_empty() {
            tokio::time::sleep(RETRY_INTERVAL).await;
            // A copy mostly waits for its round trips, above all to another region.
            let mut attempts = futures::stream::iter(remaining.clone())
                .map(|partition| {
                    let is_forced = self.may_rebuild_alone.load(Ordering::Relaxed);
                    self.try_rebuild_partition(partition, is_forced)
                        .map(move |is_copied| (partition, is_copied, is_forced))
                })
                .buffered(self.config.transfers_max);
            while let Some((partition, is_copied, is_forced)) = attempts.next().await {
                let now = self.env.clock.monotonic();
                if now >= report_at {
                    report_at = now + PROGRESS_INTERVAL;
                    sojourn_base::warn!(
                        partitions_left = remaining.len(),
                        "rebuilding the database from other replicas"
                    );
                }
                if is_copied || is_forced {
                    remaining.remove(&partition);
                    uncopied.extend((!is_copied).then_some(partition));
                }
            }
        }
        match engine.finish_rebuild(&uncopied).await {
            Ok(()) => {
                self.is_rebuilding.store(false, Ordering::Release);
                sojourn_base::info!(
                    partitions_without_copy = uncopied.len(),
                    "rebuilt the database from other replicas"
                );
            }
            Err(error) => sojourn_base::error!(%error, "cannot save the rebuilt database"),
        }
    }

    /// Copies from enough replicas to overlap every majority of this region, because any single one may be outdated. If the
    /// region has no intact replica, does the same in another region.
    async fn try_rebuild_partition(&self, partition: Partition, is_forced: bool) -> bool {
        let me = self.local_origin.replica;
        let mut local = vec![me];
        let mut remote: BTreeMap<String, Vec<ReplicaId>> = BTreeMap::new();
        {
            let state = self.state.lock();
            let topology = state.core.topology();
            if !topology.is_replica_of(me, partition) {
                return true;
            }
            for peer in topology.peers().into_iter().filter(|peer| topology.serves_reads(*peer, partition)) {
                match topology.region_of(peer).filter(|region| *region != topology.region()) {
                    Some(region) => remote.entry(region.to_owned()).or_default().push(peer),
                    None => local.push(peer),
                }
            }
        }
        match self.copy_from_region(partition, &local, is_forced).await {
            RegionCopy::Copied => return true,
            RegionCopy::Unreachable if !is_forced => return false,
            RegionCopy::Unreachable | RegionCopy::NoIntactReplica => {}
        }
        for replicas in remote.values() {
            if self.copy_from_region(partition, replicas, is_forced).await == RegionCopy::Copied {
                return true;
            }
        }
        false
    }

    async fn copy_from_region(
        &self,
        partition: Partition,
        replicas: &[ReplicaId],
        is_forced: bool,
    ) -> RegionCopy {
        let needed = replicas.len().div_ceil(2);
        let connected = self.connected_peers();
        let peers = replicas.iter().filter(|id| **id != self.local_origin.replica);
        let (reachable, absent): (Vec<ReplicaId>, Vec<ReplicaId>) =
            peers.partition(|id| connected.contains(id));
        let mut has_heard_from_all = absent.is_empty();
        if !is_forced && !has_heard_from_all && reachable.len() < needed {
            return RegionCopy::Unreachable;
        }
        let mut copy_count = 0;
        for source in reachable {
            match self.receive_partition(source, partition).await {
                Ok(_) => copy_count += 1,
                // Two rebuilding nodes must not wait for each other.
                Err(FetchError::Refused(status)) if status.code() == Code::DataLoss => {}
                Err(error) => {
                    sojourn_base::debug!(%source, %error, "cannot copy a partition");
                    has_heard_from_all = false;
                }
            }
            if copy_count == needed {
                return RegionCopy::Copied;
            }
        }
        match (has_heard_from_all, copy_count) {
            (false, 1..) if is_forced => RegionCopy::Copied,
            (false, _) => RegionCopy::Unreachable,
            (true, 0) => RegionCopy::NoIntactReplica,
            (true, _) => RegionCopy::Copied,
        }
    }
}

#[derive(PartialEq, Eq)]
enum RegionCopy {
    Copied,
    NoIntactReplica,
    Unreachable,
}
