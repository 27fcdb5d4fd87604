//! Reads and writes the records of the cluster's access rules.

use sojourn_base::status::{Failure, Reason};
use sojourn_model::command::{Changes, Create};
use sojourn_model::directory::NamespacePolicy;
use sojourn_model::session::{Key, Session, SessionLimits};
use sojourn_model::step::SessionCommandError;
use sojourn_replication::{Consistency, ReplicationStatusByRegion};
use sojourn_storage::engine::{CommittedWrite, Durability};

use super::{Deadline, RequestCoordinator, ResolvedWriteOptions, RevocationWaitOptions, WriteOptions};
use crate::service::INTERNAL_NAMESPACE;

impl RequestCoordinator {
    /// Returns whether this node has a replica of the global partition, which a joining or drained node lacks.
    pub(crate) fn serves_global_partition(&self) -> bool {
        self.router.serves_partition(self.policy_and_principal_partition())
    }

    /// Fails unless this node's copy is up to date, so that the client tries another node.
    pub(crate) async fn read_access_record(&self, key: Key) -> Result<Option<Session>, Failure> {
        if !self.serves_global_partition() {
            return Err(Failure::new(Reason::NotReady, "this node is joining the cluster or is drained"));
        }
        self.require_caught_up().await?;
        let Some(record) = self.load_global_record(key).await? else { return Ok(None) };
        if record.complete { Ok(Some(record)) } else { Err(SessionCommandError::Partial.into()) }
    }

    /// Syncs a write to this node's disk. It needs no other node, and the caller limits its size.
    pub(crate) async fn write_access_record(
        &self,
        key: Key,
        changes: Changes,
        deadline: Deadline,
    ) -> Result<CommittedWrite, Failure> {
        let limits = SessionLimits::for_policies_and_principals().without_size_limits();
        let create = NamespacePolicy::default().to_create_command(INTERNAL_NAMESPACE.into(), &limits);
        let options = ResolvedWriteOptions {
            client_options: WriteOptions {
                consistency: Some(Consistency::LocalOne),
                durability: Some(Durability::Synced),
                ..WriteOptions::default()
            },
            session_limits: Some(
                SessionLimits { member_bytes_max: limits.session_bytes_max, ..limits }.into(),
            ),
            needs_revocation_receipt: true,
            ..ResolvedWriteOptions::default()
        };
        self.upsert_principal_or_policy(key, Create { changes, ..create }, options, deadline).await
    }

    /// Waits until every region has a write to the global partition, or the deadline is near.
    pub(crate) async fn wait_for_all_regions(
        &self,
        write: &CommittedWrite,
        deadline: Deadline,
    ) -> ReplicationStatusByRegion {
        let partition = self.policy_and_principal_partition();
        let wait = RevocationWaitOptions { all: true, regions: Vec::new() };
        let awaited = self.awaited_regions_without_validation(&wait, partition);
        self.wait_for_revocation_receipt(
            partition,
            &write.version_vector_covering_write(),
            &awaited,
            deadline,
        )
        .await
        .regions
    }
}
