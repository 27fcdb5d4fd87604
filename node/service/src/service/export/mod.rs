//! Exports and imports a namespace's records.
//!
//! Without the authentication in `tag`, a client could forge dots. Cluster IDs need not be unique, so an
//! export also identifies its cluster by the bootstrap node's disk.

mod expiry;
mod exporter;
mod importer;
mod keys;
mod tag;
mod tombstone;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::stream::{self, BoxStream, StreamExt};
use sojourn_base::status::{Failure, Reason};
use sojourn_membership::MembershipHandle;
use sojourn_model::internal::last_backup::BackupCoverage;
use sojourn_proto::export::v1 as pb;
use tokio::sync::Semaphore;

use self::exporter::PartitionExporter;
use self::keys::IndexKeyMatch;
use super::permit::end_stream_when_grant_removed;
use super::{RequestPermit, SessionRequestService};
use crate::access::Role;
use crate::access::permissions::WILDCARD;
use crate::coordinator::{Deadline, check_namespace};

/// The maximum number of concurrent exports and imports on a node. The limit is low because they are rare and
/// each one buffers records in memory.
const CONCURRENT_EXPORTS_AND_IMPORTS_MAX: usize = 8;

/// Exports and imports records, and limits how many of those requests run concurrently.
pub struct RecordExportService {
    service: Arc<SessionRequestService>,
    membership: MembershipHandle,
    first_key_secret: [u8; 32],
    concurrency_limiter: Arc<Semaphore>,
}

impl RecordExportService {
    /// Creates the service. `key_secret` is derived from the first cluster key.
    #[must_use]
    pub fn new(
        service: Arc<SessionRequestService>,
        membership: MembershipHandle,
        key_secret: &[u8; 32],
    ) -> Self {
        Self {
            service,
            membership,
            first_key_secret: *key_secret,
            concurrency_limiter: Arc::new(Semaphore::new(CONCURRENT_EXPORTS_AND_IMPORTS_MAX)),
        }
    }

    /// Streams one partition's records of the permit's namespace, for as long as the client keeps its grant.
    ///
    /// # Errors
    /// The client lacks the `export` role, the request is invalid, or this node cannot serve another export.
    pub async fn export(
        &self,
        permit: RequestPermit<'static>,
        mut request: pb::ExportRequest,
    ) -> Result<BoxStream<'static, Result<pb::ExportChunk, Failure>>, Failure> {
        permit.require_role(Role::Export)?;
        permit.namespace().clone_into(&mut request.namespace);
        let exporter = self
            .service
            .open_response_stream_with_audit(&permit, async { self.start_export(request) })
            .await?;
        let chunks = stream::try_unfold(exporter, |mut exporter| async move {
            Ok(exporter.next_chunk().await?.map(|chunk| (chunk, exporter)))
        });
        Ok(end_stream_when_grant_removed(chunks, permit).boxed())
    }

    /// Counts one partition's records in each namespace for which the client has a grant.
    ///
    /// # Errors
    /// The request is invalid, previews a policy without the `admin` role, or this node cannot scan the partition.
    pub async fn list_namespaces(
        &self,
        permit: &RequestPermit<'_>,
        request: pb::ListNamespacesRequest,
    ) -> Result<pb::ListNamespacesResponse, Failure> {
        if let Some(preview) = &request.policy_preview {
            check_namespace(&preview.namespace)?;
            permit.caller().require_role(permit.method_name(), Role::Admin, &preview.namespace)?;
        }
        let count = self.count_records_by_namespace(request);
        let mut listed = self.service.open_response_stream_with_audit(permit, count).await?;
        listed.live_records.retain(|namespace, _| permit.caller().can_see_namespace(namespace));
        listed.ended_records.retain(|namespace, _| permit.caller().can_see_namespace(namespace));
        Ok(listed)
    }

    /// Merges exported records into the permit's namespace.
    ///
    /// # Errors
    /// The client lacks the `admin` role, the request is invalid, or a write failed.
    pub async fn import(
        &self,
        permit: &RequestPermit<'_>,
        mut request: pb::ImportRequest,
        timeout: Option<Duration>,
    ) -> Result<pb::ImportResponse, Failure> {
        permit.require_role(Role::Admin)?;
        permit.namespace().clone_into(&mut request.namespace);
        self.service
            .run_with_admission_and_audit(permit, timeout, |deadline| self.run_import(request, deadline))
            .await
    }

    /// Identifies the cluster, and reports whether this client's backups have all namespaces.
    ///
    /// # Errors
    /// This node has not joined the cluster yet.
    pub fn backup_scope(&self, permit: &RequestPermit<'_>) -> Result<pb::GetBackupInfoResponse, Failure> {
        Ok(pb::GetBackupInfoResponse {
            lineage: Bytes::copy_from_slice(&self.service.local_cluster_instance_id()?),
            can_export_all_namespaces: permit.caller().has_role(Role::Export, WILDCARD),
            ..Default::default()
        })
    }

    /// Records a completed backup. It is a full backup if the permit is for all namespaces.
    ///
    /// # Errors
    /// The client lacks the `export` role, the namespace is invalid, or the write failed.
    pub async fn report_backup(
        &self,
        permit: &RequestPermit<'_>,
        began_at_ms: u64,
        timeout: Option<Duration>,
    ) -> Result<(), Failure> {
        permit.require_role(Role::Export)?;
        let coverage = match permit.namespace() {
            WILDCARD => BackupCoverage::Full,
            namespace => check_namespace(namespace).map(|()| BackupCoverage::Partial)?,
        };
        let record = |deadline| self.service.coordinator.record_backup(coverage, began_at_ms, deadline);
        self.service.run_with_admission_and_audit(permit, timeout, record).await
    }

    fn acquire_concurrency_permit(&self) -> Result<tokio::sync::OwnedSemaphorePermit, Failure> {
        self.concurrency_limiter.clone().try_acquire_owned().map_err(|_| {
            Failure::new(
                Reason::Overloaded,
                "this node has reached its limit of 8 concurrent exports and imports",
            )
        })
    }

    fn start_export(&self, request: pb::ExportRequest) -> Result<PartitionExporter, Failure> {
        let slot = self.acquire_concurrency_permit()?;
        PartitionExporter::new(
            self.service.clone(),
            self.keys_for_export(),
            self.service.local_cluster_instance_id()?,
            request,
            slot,
        )
    }

    async fn count_records_by_namespace(
        &self,
        request: pb::ListNamespacesRequest,
    ) -> Result<pb::ListNamespacesResponse, Failure> {
        let _slot = self.acquire_concurrency_permit()?;
        let partition = exporter::decode_partition(&self.service, request.partition)?;
        self.service.require_local_partition(partition)?;
        let after = exporter::decode_resume_key(&request.after_key)?;
        let preview = request.policy_preview.as_ref();
        let counts = self.service.count_records(partition, after, preview).await?;
        Ok(pb::ListNamespacesResponse {
            policy_impact: preview.map(|_| counts.policy_impact),
            live_records: counts.live_count_by_namespace.into_iter().collect(),
            ended_records: counts.expired_or_revoked_by_namespace.into_iter().collect(),
            rest_after_key: counts
                .resume_after_key
                .map(|key| Bytes::copy_from_slice(&key.0))
                .unwrap_or_default(),
        })
    }

    async fn run_import(
        &self,
        request: pb::ImportRequest,
        deadline: Deadline,
    ) -> Result<pb::ImportResponse, Failure> {
        let _slot = self.acquire_concurrency_permit()?;
        let (authenticator, key_match) = self.keys_for_import(&request).await?;
        let instance_id = self.service.local_cluster_instance_id()?;
        let mut response =
            self.service.import_records(&authenticator, instance_id, &request, deadline).await?;
        // The counts cannot show the effect of another cluster's key, because a record does not contain its ID.
        if request.lineage[..] != instance_id {
            match key_match {
                IndexKeyMatch::Same => {}
                IndexKeyMatch::Other => response.merged_with_other_index_key = response.merged,
                IndexKeyMatch::Unknown => response.merged_with_unknown_index_key = response.merged,
            }
        }
        Ok(response)
    }
}

impl SessionRequestService {
    /// Returns the cluster's lineage, which differs even from that of an earlier cluster with the same cluster ID.
    pub(super) fn local_cluster_instance_id(&self) -> Result<[u8; 16], Failure> {
        let unknown = || {
            Failure::new(
                Reason::NotReady,
                "this node has not yet learned which node bootstrapped the cluster",
            )
        };
        tag::cluster_instance_id(&self.coordinator.router.membership()).ok_or_else(unknown)
    }
}
