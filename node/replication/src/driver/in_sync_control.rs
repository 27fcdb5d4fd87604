//! Lets the rest of the node watch and influence its region's in-sync set.

use std::sync::atomic::Ordering;

use sojourn_proto::cluster::v1::{InSyncState, InSyncStatus};
use tokio::sync::watch;

use super::{Replication, ReplicationContext};
use crate::core::{CoreInput, LEASE_DURATION, ReplicationCore};
use crate::in_sync::{Input, NodeFault};

impl Replication {
    /// Unstable. Subscribes to this node's view of the in-sync set.
    #[doc(hidden)]
    #[must_use]
    pub fn watch_in_sync_status(&self) -> watch::Receiver<InSyncStatus> {
        self.context.in_sync_status_sender.subscribe()
    }

    /// Unstable. Reports a fault of this node, or its end. The region evicts the node if it can do without it.
    #[doc(hidden)]
    pub fn set_local_fault(&self, fault: Option<NodeFault>) {
        self.context.handle_input(CoreInput::InSync(Input::LocalFault(fault)));
    }

    /// Unstable. Reports a stall, or its end. It counts as a fault only if the region has working disks.
    #[doc(hidden)]
    pub fn set_disk_stalled(&self, is_stalled: bool) {
        self.context.handle_input(CoreInput::InSync(Input::DiskStalled(is_stalled)));
    }

    /// Unstable. Sets whether this node serves when it cannot reach a majority of its region, as it does by default.
    #[doc(hidden)]
    pub fn set_minority_may_serve(&self, may_serve: bool) {
        self.context.handle_input(CoreInput::InSync(Input::MinorityAllowed(may_serve)));
    }

    /// Unstable. Lets this node serve until a majority is in sync again. Returns `false`, and changes nothing, if
    /// it knows that one already is. A rebuild then stops waiting for unreachable replicas.
    #[doc(hidden)]
    #[must_use]
    pub fn serve_alone(&self) -> bool {
        self.context.handle_input(CoreInput::InSync(Input::ServeAlone));
        let is_rebuilding = self.context.is_rebuilding.load(Ordering::Acquire);
        self.context.may_rebuild_alone.store(is_rebuilding, Ordering::Relaxed);
        is_rebuilding || !self.context.state.lock().core.in_sync().knows_of_majority()
    }

    /// Unstable. Reports that this node has begun to shut down. If the region must evict either this node or
    /// another one, it then evicts this one.
    #[doc(hidden)]
    pub fn announce_shutdown(&self) {
        self.context.handle_input(CoreInput::InSync(Input::Stopping));
    }

    /// Unstable. Leaves the set permanently, so that the region need not wait for this node's leases to expire.
    /// Call this after the last request has finished, and after [`Self::flush_to_peers`].
    #[doc(hidden)]
    pub async fn leave_in_sync_set(&self) {
        let shared = &self.context;
        shared.handle_input(CoreInput::InSync(Input::Leave));
        let confirmed = async {
            loop {
                let progress = shared.peer_progress_notifier.notified();
                if shared.state.lock().core.in_sync().has_left() {
                    return;
                }
                progress.await;
            }
        };
        // Neighbors that have not responded by then evict this node instead.
        let _ = tokio::time::timeout(LEASE_DURATION, confirmed).await;
    }
}

impl ReplicationContext {
    pub(super) fn publish_in_sync_status(&self, core: &ReplicationCore) {
        let missed = core.in_sync().missed_writes();
        if *self.missed_writes_sender.borrow() != *missed {
            self.missed_writes_sender.send_replace(missed.clone());
        }
        let reports = core.in_sync().disk_fault_reports();
        self.disk_fault_reports_sender.send_if_modified(|last| std::mem::replace(last, reports) != reports);
        let status = core.in_sync().status();
        self.in_sync_status_sender.send_if_modified(|last| {
            if *last == status {
                return false;
            }
            log_change(last, &status);
            *last = status;
            true
        });
    }
}

fn log_change(last: &InSyncStatus, status: &InSyncStatus) {
    let number = status.number;
    let members = &status.member_replica_ids;
    let state = status.state();
    let excluded: Vec<_> = status.excluded.iter().map(|node| (node.replica_id, node.fault())).collect();
    if status.evictions_total > last.evictions_total {
        sojourn_base::warn!(number, ?members, ?excluded, ?state, "a node was evicted from the in-sync set");
    } else if last.state() == InSyncState::Member && state == InSyncState::NoMajority {
        sojourn_base::warn!(number, ?members, "this node cannot reach a majority of its region");
    } else if *members != last.member_replica_ids || state != last.state() {
        sojourn_base::info!(number, ?members, ?excluded, ?state, "the in-sync set has changed");
    }
}
