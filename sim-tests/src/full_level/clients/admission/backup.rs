//! Exports a race's namespace from one node, and restores it at one node.
//!
//! Partitions that the node does not store are skipped. The step then counts as failed, like an interrupted restore.

use sojourn_node::status::Reason;
use sojourn_proto::export::v1::export_service_client::ExportServiceClient;
use sojourn_proto::export::v1::{ExportChunk, ExportRequest, ImportRequest};
use tonic::Status;

use super::requests::{RaceClient, Reply, SUCCEEDED_LOCALLY, has_reason, with_deadline};

impl RaceClient<'_> {
    pub(super) fn load_backup(&self, backup: u8) -> Option<Vec<ExportChunk>> {
        self.context.shared_state.progress.lock().admission_backups.get(&(self.race, backup)).cloned()
    }

    pub(super) async fn export(&self, backup: u8) -> Result<Reply, Status> {
        let mut result = Ok(SUCCEEDED_LOCALLY);
        let mut chunks = Vec::new();
        // The global partition has the highest number. It comes first, as in the client library.
        for partition in (0..=self.context.plan.shape.partition_count).rev() {
            match self.export_partition(partition, &mut chunks).await {
                Err(status) if has_reason(&status, Reason::PartitionMoved) => result = Err(status),
                exported => exported?,
            }
        }
        self.context.shared_state.progress.lock().admission_backups.insert((self.race, backup), chunks);
        result
    }

    async fn export_partition(&self, partition: u32, chunks: &mut Vec<ExportChunk>) -> Result<(), Status> {
        let request = ExportRequest {
            namespace: self.namespace(),
            partition,
            include_tombstones: true,
            ..Default::default()
        };
        let mut stream = ExportServiceClient::new(self.channel.clone()).export(request).await?.into_inner();
        while let Some(chunk) = stream.message().await?.filter(|chunk| chunk.incomplete == 0) {
            let is_last = chunk.last;
            chunks.push(chunk);
            if is_last {
                return Ok(());
            }
        }
        Err(Status::aborted("the export is incomplete"))
    }

    pub(super) async fn restore(&self, backup: u8) -> Result<Reply, Status> {
        let mut result = Ok(SUCCEEDED_LOCALLY);
        for chunk in self.load_backup(backup).into_iter().flatten().filter(|chunk| !chunk.records.is_empty())
        {
            let ExportChunk { lineage, fingerprint, records, keys, .. } = chunk;
            let request = ImportRequest {
                namespace: self.namespace(),
                lineage,
                fingerprint,
                records,
                namespace_in_use: true,
                exported_at_ms: 0,
                keys,
            };
            match ExportServiceClient::new(self.channel.clone()).import(with_deadline(request)).await {
                Ok(response) if response.get_ref().refused == 0 => {}
                Ok(_) => result = Err(Status::aborted("the node rejected some records")),
                Err(status) if has_reason(&status, Reason::PartitionMoved) => result = Err(status),
                Err(status) => return Err(status),
            }
        }
        result
    }
}
