//! Reads and writes the records of the cluster's access rules.

use sojourn_base::status::{Failure, Reason};
use sojourn_model::command::{Changes, Create};
use sojourn_model::directory::NamespacePolicy;
use sojourn_model::session::{Key, Session, SessionLimits};
use sojourn_model::step::SessionCommandError;
use sojourn_replication::Consistency;
use sojourn_storage::engine::{CommittedWrite, Durability};

use super::{Deadline, RequestCoordinator, ResolvedWriteOptions, WriteOptions};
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
}
