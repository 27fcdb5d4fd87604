//! Connects the in-sync set to the storage engine.

use std::sync::Arc;

use prost::Message;
use sojourn_model::session::ReplicaId;
use sojourn_proto::cluster::v1::InSyncState;
use sojourn_proto::replication::v1::InSyncReport;
use sojourn_storage::engine::Engine;

use super::ReplicationContext;
use super::wire::region::{decode_backlogs, encode_backlogs};
use crate::core::CoreInput;
use crate::in_sync::Input;

impl ReplicationContext {
    /// Lets the engine recognize the writes that an evicted node could not replicate in time.
    pub(crate) async fn report_serving_majority(self: Arc<Self>, engine: Arc<Engine>) {
        let mut statuses = self.in_sync_status_sender.subscribe();
        statuses.mark_changed();
        while statuses.changed().await.is_ok() {
            let status = statuses.borrow_and_update().clone();
            let is_member = status.state() == InSyncState::Member;
            let to_replica = |id: u32| id.try_into().ok().map(ReplicaId).filter(|_| is_member);
            let members = status.member_replica_ids.iter().copied().filter_map(to_replica);
            let evicted = status.excluded.iter().filter_map(|node| to_replica(node.replica_id));
            let minority_may_serve = self.state.lock().core.in_sync().is_minority_allowed();
            engine.set_serving_majority(members.collect(), evicted.collect(), minority_may_serve);
        }
    }

    /// Finds out whether this node shares each disk fault that a member reports.
    pub(crate) async fn probe_disk_after_reports(self: Arc<Self>, engine: Arc<Engine>) {
        let mut reports = self.disk_fault_reports_sender.subscribe();
        while reports.changed().await.is_ok() {
            self.handle_input(CoreInput::InSync(Input::ProbingDisk(true)));
            engine.monitor().probe_disk().await;
            self.handle_input(CoreInput::InSync(Input::ProbingDisk(false)));
        }
    }

    /// Call this before the node serves.
    pub(crate) fn restore_backlogs(self: &Arc<Self>, engine: &Engine) {
        match InSyncReport::decode(engine.backlogs_at_startup()).map(|saved| decode_backlogs(saved.backlogs))
        {
            Ok(Ok(missed)) if missed.is_empty() => {}
            Ok(Ok(missed)) => self.handle_input(CoreInput::InSync(Input::SavedBacklogs(missed))),
            _ => sojourn_base::warn!("cannot decode the saved backlogs; relying on those of other nodes"),
        }
    }

    pub(crate) async fn save_backlogs(self: Arc<Self>, engine: Arc<Engine>) {
        let mut changes = self.missed_writes_sender.subscribe();
        let mut saved = engine.backlogs_at_startup().to_vec();
        changes.mark_changed();
        while changes.changed().await.is_ok() {
            let backlogs = encode_backlogs(&changes.borrow_and_update());
            let encoded = InSyncReport { backlogs, ..InSyncReport::default() }.encode_to_vec();
            // After a disk error, the engine stops writing and reports that itself.
            if encoded != saved && engine.save_backlogs(encoded.clone()).await.is_ok() {
                saved = encoded;
            }
        }
    }
}
