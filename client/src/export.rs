//! Namespace export and import, one partition at a time.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use sojourn_proto::export::v1 as pb;
use sojourn_proto::export::v1::backup_service_client::BackupServiceClient;
use sojourn_proto::export::v1::export_service_client::ExportServiceClient;
use tonic::{Response, Status, Streaming};

use crate::client::{Client, ClientInner, ExportReplicas};
use crate::error::Error;
use crate::retry::{AttemptError, RetryLimits, RetryableRequest, run_with_retries};
use crate::transport::Channel;

/// The maximum number of records in one import request.
const RECORDS_PER_IMPORT_REQUEST_MAX: usize = 1_024;

/// The maximum number of attempts for one export or import request. Each attempt goes to the partition's next
/// replica.
const ATTEMPTS_PER_REQUEST_MAX: u32 = 8;

/// An export in progress, created by [`Client::export`].
///
/// The export applies backpressure: nodes send more records only as you call [`Export::next`]. If a stream
/// fails, the export resumes from the same position at another node.
pub struct Export {
    client: Arc<ClientInner>,
    namespace: String,
    includes_tombstones: bool,
    /// The number of partitions that have been exported completely. The global partition, which stores
    /// policies and principals, is exported first.
    exported_partition_count: u32,
    /// The last key exported from the current partition. A new stream resumes after this key.
    last_exported_key: Bytes,
    chunk_stream: Option<(ExportReplicas, Streaming<pb::ExportChunk>)>,
}

impl Client {
    /// Exports a namespace's live sessions, its policy and its per-user (principal) records, in the form that
    /// [`Self::import`] accepts. The export is not a point-in-time snapshot: concurrent writes may or may not
    /// be included.
    #[must_use]
    pub fn export(&self, namespace: &str) -> Export {
        Export {
            client: self.inner.clone(),
            namespace: namespace.to_owned(),
            includes_tombstones: false,
            exported_partition_count: 0,
            last_exported_key: Bytes::new(),
            chunk_stream: None,
        }
    }

    /// Imports one chunk of an export, and returns how many records were merged, unchanged, skipped or
    /// rejected. Records are merged like any other write, so importing is idempotent, newer writes are
    /// preserved, and revoked sessions stay revoked.
    ///
    /// # Errors
    /// Returns [`Error::Server`] with the reason `FOREIGN_CLUSTER_KEY` if the export comes from a cluster
    /// with a different key. Also fails if no node is reachable or accepts the records. After a failure, some
    /// records may already have been imported, and it is safe to retry the chunk.
    pub async fn import(&self, namespace: &str, chunk: pb::ExportChunk) -> Result<pb::ImportResponse, Error> {
        self.import_chunk(namespace, chunk, false, 0).await
    }

    /// Unstable. Like [`Self::import`], for a caller that knows the further fields of [`pb::ImportRequest`].
    #[doc(hidden)]
    pub async fn import_chunk(
        &self,
        namespace: &str,
        chunk: pb::ExportChunk,
        namespace_in_use: bool,
        exported_at_ms: u64,
    ) -> Result<pb::ImportResponse, Error> {
        let mut by_partition: BTreeMap<u32, Vec<pb::ExportedRecord>> = BTreeMap::new();
        for record in chunk.records {
            let key_prefix =
                record.key.get(..2).and_then(|two| <[u8; 2]>::try_from(two).ok()).unwrap_or_default();
            by_partition.entry(self.inner.partition_for_key_prefix(key_prefix)).or_default().push(record);
        }
        let mut totals = pb::ImportResponse::default();
        for (partition, records) in by_partition {
            for records in records.chunks(RECORDS_PER_IMPORT_REQUEST_MAX) {
                let request = pb::ImportRequest {
                    namespace: namespace.to_owned(),
                    lineage: chunk.lineage.clone(),
                    fingerprint: chunk.fingerprint.clone(),
                    records: records.to_vec(),
                    namespace_in_use,
                    exported_at_ms,
                    keys: chunk.keys.clone(),
                };
                totals.add(&self.import_into_partition(partition, &request).await?);
            }
        }
        Ok(totals)
    }

    /// Lists the non-empty namespaces with their live session counts. Like [`Self::export`], it scans every
    /// record in the cluster.
    ///
    /// # Errors
    /// Returns [`Error::Server`] if the nodes run a release without this feature. Also fails if a partition
    /// has no reachable replica.
    pub async fn namespaces(&self) -> Result<BTreeMap<String, u64>, Error> {
        self.list_namespaces(false).await
    }

    /// Like [`Self::namespaces`], but also lists namespaces that contain only tombstones.
    ///
    /// # Errors
    /// Fails like [`Self::namespaces`].
    pub async fn namespaces_with_tombstones(&self) -> Result<BTreeMap<String, u64>, Error> {
        self.list_namespaces(true).await
    }

    /// Asks the node at `address` what a backup that starts now will cover.
    ///
    /// # Errors
    /// Fails if the node is unreachable, or runs a release without this feature.
    pub async fn backup_info(&self, address: &str) -> Result<pb::GetBackupInfoResponse, Error> {
        let mut node = BackupServiceClient::new(self.inner.channel_for_address(address));
        self.await_with_request_timeout(node.get_backup_info(pb::GetBackupInfoRequest {})).await
    }

    /// Reports a completed backup to the node at `address`, so that the cluster's metrics show its time. `namespace`
    /// is `"*"` for a full backup, and otherwise one of the backup's namespaces.
    ///
    /// # Errors
    /// Fails like [`Self::backup_info`], or if the client lacks the `export` role on `namespace`.
    pub async fn report_backup(&self, address: &str, namespace: &str, began_at_ms: u64) -> Result<(), Error> {
        let mut node = BackupServiceClient::new(self.inner.channel_for_address(address));
        let request = pb::ReportBackupRequest { namespace: namespace.to_owned(), began_at_ms };
        self.await_with_request_timeout(node.report_backup(request)).await.map(drop)
    }

    /// Unstable. Sends one of the requests of [`Self::namespaces`].
    #[doc(hidden)]
    pub async fn list_namespaces_page(
        &self,
        request: &pb::ListNamespacesRequest,
    ) -> Result<pb::ListNamespacesResponse, Error> {
        let list = |mut node: ExportServiceClient<Channel>| {
            let request = request.clone();
            async move { node.list_namespaces(request).await }
        };
        self.send_to_replica(request.partition, list).await
    }

    async fn list_namespaces(&self, includes_tombstones: bool) -> Result<BTreeMap<String, u64>, Error> {
        let mut sessions: BTreeMap<String, u64> = BTreeMap::new();
        let global = self.inner.session_partition_count();
        for partition in 0..=global {
            let mut request = pb::ListNamespacesRequest { partition, ..Default::default() };
            loop {
                let page = self.list_namespaces_page(&request).await?;
                for (namespace, live) in page.live_records {
                    // The global partition stores principals and policies, which do not count as sessions.
                    *sessions.entry(namespace).or_default() += if partition == global { 0 } else { live };
                }
                for namespace in page.ended_records.into_keys().filter(|_| includes_tombstones) {
                    sessions.entry(namespace).or_default();
                }
                request.after_key = page.rest_after_key;
                if request.after_key.is_empty() {
                    break;
                }
            }
        }
        Ok(sessions)
    }

    async fn import_into_partition(
        &self,
        partition: u32,
        request: &pb::ImportRequest,
    ) -> Result<pb::ImportResponse, Error> {
        let import = |mut node: ExportServiceClient<Channel>| {
            let mut message = tonic::Request::new(request.clone());
            message.set_timeout(self.inner.export_attempt_timeout());
            async move { node.import(message).await }
        };
        self.send_to_replica(partition, import).await
    }

    /// Sends an idempotent request to a replica of `partition`, and fails over to the other replicas.
    async fn send_to_replica<T, F>(
        &self,
        partition: u32,
        rpc: impl Fn(ExportServiceClient<Channel>) -> F,
    ) -> Result<T, Error>
    where
        F: Future<Output = Result<Response<T>, Status>> + Send,
    {
        let mut send = |attempt| {
            let client = &*self.inner;
            let replicas = client.export_replicas(partition, attempt);
            let response = client.export_service_client(&replicas).map(&rpc);
            async move {
                let response =
                    replicas.await_response(client, client.export_attempt_timeout(), response?).await;
                response.map(Response::into_inner).map_err(AttemptError::classify_idempotent_request_error)
            }
        };
        run_with_retries(self.inner.export_retry_limits(), &mut send).await
    }
}

impl Export {
    /// Makes the export include the tombstones of ended sessions. Once they are imported, a later import of
    /// an older export cannot bring those sessions back.
    #[must_use]
    pub fn with_tombstones(self) -> Self {
        Self { includes_tombstones: true, ..self }
    }

    /// Returns the number of partitions that have been exported, and the total number of partitions.
    #[must_use]
    pub fn progress(&self) -> (u32, u32) {
        (self.exported_partition_count, self.client.session_partition_count() + 1)
    }

    /// Returns the next chunk of records, or `None` when the export is complete.
    ///
    /// # Errors
    /// Fails if the nodes reject the request, or if the partition has no reachable replica. The export is
    /// then incomplete. Call this method again to resume it.
    pub async fn next(&mut self) -> Result<Option<pb::ExportChunk>, Error> {
        let (done, total) = self.progress();
        if done >= total {
            return Ok(None);
        }
        let inner = Arc::clone(&self.client);
        let chunk = run_with_retries(inner.export_retry_limits(), self).await?;
        if let Some(record) = chunk.records.last() {
            self.last_exported_key = record.key.clone();
        }
        if chunk.last {
            self.exported_partition_count += 1;
            (self.chunk_stream, self.last_exported_key) = (None, Bytes::new());
        }
        Ok(Some(chunk))
    }

    /// Receives the next chunk of the export. If no stream is open, first opens one to a replica of the
    /// current partition. The attempt number `attempt` determines which replica.
    async fn receive_chunk(&mut self, attempt: u32) -> Result<pb::ExportChunk, AttemptError> {
        let timeout = self.client.export_attempt_timeout();
        let (replicas, stream) = match &mut self.chunk_stream {
            Some(stream) => stream,
            empty_slot => {
                // Export the global partition first, so that an import applies the policy before the
                // sessions.
                let partition = self
                    .exported_partition_count
                    .checked_sub(1)
                    .unwrap_or_else(|| self.client.session_partition_count());
                let replicas = self.client.export_replicas(partition, attempt);
                let mut node = self.client.export_service_client(&replicas)?;
                let request = pb::ExportRequest {
                    namespace: self.namespace.clone(),
                    partition,
                    after_key: self.last_exported_key.clone(),
                    include_tombstones: self.includes_tombstones,
                };
                let opened = replicas.await_response(&self.client, timeout, node.export(request)).await;
                let stream = opened.map_err(AttemptError::classify_idempotent_request_error)?.into_inner();
                empty_slot.insert((replicas, stream))
            }
        };
        // Only a chunk marked `last` completes a partition. If the stream ends before that, the node is
        // shutting down.
        let ended_early = || Error::unavailable("the export stream ended before its last chunk");
        let chunk = replicas.await_response(&self.client, timeout, stream.message()).await;
        chunk
            .and_then(|chunk| chunk.ok_or_else(ended_early))
            .map_err(AttemptError::classify_idempotent_request_error)
    }
}

/// Makes receiving the export's next chunk a request that can be retried.
impl RetryableRequest for Export {
    type Reply = pb::ExportChunk;

    async fn send_attempt(&mut self, number: u32) -> Result<pb::ExportChunk, AttemptError> {
        let chunk = self.receive_chunk(number).await;
        if chunk.is_err() {
            // The next attempt opens a new stream, which resumes after `last_exported_key`.
            self.chunk_stream = None;
        }
        chunk
    }
}

impl ClientInner {
    fn export_attempt_timeout(&self) -> Duration {
        Duration::from_millis(self.config.request_timeout_ms.into())
    }

    /// Returns the retry limits for one export or import request. There is no overall deadline, because each
    /// attempt has its own timeout.
    fn export_retry_limits(&self) -> RetryLimits<'_> {
        let backoff = Some(self.backoff(self.config.backoff_max_ms));
        RetryLimits { attempts_max: ATTEMPTS_PER_REQUEST_MAX, deadline: None, backoff }
    }

    /// Without a replica, this returns a retryable error, because the cluster may assign one before the next attempt.
    fn export_service_client(
        &self,
        replicas: &ExportReplicas,
    ) -> Result<ExportServiceClient<Channel>, AttemptError> {
        let no_replica = || Error::unavailable("the layout has no replica for the partition");
        replicas
            .service_client(self)
            .ok_or_else(|| AttemptError::classify_idempotent_request_error(no_replica()))
    }
}

impl fmt::Debug for Export {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Export").field("progress", &self.progress()).finish_non_exhaustive()
    }
}
