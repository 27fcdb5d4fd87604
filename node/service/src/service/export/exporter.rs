//! Streams the records of one partition for an export.

use std::sync::Arc;

use bytes::Bytes;
use sojourn_base::status::{Failure, Reason};
use sojourn_model::internal::list_shard::attach_entry;
use sojourn_model::session::{Key, Partition, Session, SessionValidity, SessionView};
use sojourn_proto::export::v1 as pb;
use tokio::sync::OwnedSemaphorePermit;

use super::tag::RecordAuthenticator;
use super::tombstone::build_tombstone;
use crate::coordinator::check_namespace;
use crate::service::SessionRequestService;

/// The target size of the records in one export message, in bytes. The last record that is added may take the
/// total above it.
const CHUNK_TARGET_BYTES: usize = 512 * 1024;

/// The maximum number of records in one export message.
const CHUNK_RECORDS_MAX: usize = 1_024;

/// The number of records that an export reads from the storage engine in one batch.
const RECORDS_PER_SCAN_BATCH: usize = 64;

/// Exports one namespace's records from one partition. Records are read only when the client is ready for the
/// next chunk.
pub(super) struct PartitionExporter {
    service: Arc<SessionRequestService>,
    record_authenticator: RecordAuthenticator,
    export_keys: Option<pb::ExportKeys>,
    cluster_instance_id: [u8; 16],
    namespace: String,
    partition: Partition,
    resume_after_key: Option<Key>,
    includes_tombstones: bool,
    is_finished: bool,
    _concurrency_permit: OwnedSemaphorePermit,
}

/// Converts a partition number from a request to a `Partition`, and fails if it is out of range. The global
/// partition, which stores principals and policies, is accepted too.
pub(super) fn decode_partition(service: &SessionRequestService, number: u32) -> Result<Partition, Failure> {
    let partition = u16::try_from(number).ok().filter(|_| number <= service.coordinator.partition_count);
    let allowed =
        || Failure::invalid_field("partition", &format!("0 to {}", service.coordinator.partition_count));
    partition.map(Partition).ok_or_else(allowed)
}

/// Decodes the key after which a scan resumes. Returns `None` for empty bytes, which means that the scan
/// starts at the beginning.
pub(super) fn decode_resume_key(key: &[u8]) -> Result<Option<Key>, Failure> {
    if key.is_empty() {
        return Ok(None);
    }
    let key = <[u8; 16]>::try_from(key).map_err(|_| Failure::invalid_field("after_key", "16 bytes long"))?;
    Ok(Some(Key(key)))
}

impl PartitionExporter {
    pub(super) fn new(
        service: Arc<SessionRequestService>,
        (record_authenticator, export_keys): (RecordAuthenticator, Option<pb::ExportKeys>),
        cluster_instance_id: [u8; 16],
        request: pb::ExportRequest,
        permit: OwnedSemaphorePermit,
    ) -> Result<Self, Failure> {
        check_namespace(&request.namespace)?;
        let partition = decode_partition(&service, request.partition)?;
        let resume_after_key = decode_resume_key(&request.after_key)?;
        let namespace = request.namespace;
        let includes_tombstones = request.include_tombstones;
        Ok(Self {
            service,
            record_authenticator,
            export_keys,
            cluster_instance_id,
            namespace,
            partition,
            resume_after_key,
            includes_tombstones,
            is_finished: false,
            _concurrency_permit: permit,
        })
    }

    /// Returns the next chunk of records, or `None` after the last chunk.
    pub(super) async fn next_chunk(&mut self) -> Result<Option<pb::ExportChunk>, Failure> {
        if self.is_finished {
            return Ok(None);
        }
        let mut chunk = pb::ExportChunk {
            lineage: Bytes::copy_from_slice(&self.cluster_instance_id),
            fingerprint: Bytes::copy_from_slice(&self.record_authenticator.cluster_key_fingerprint),
            keys: self.export_keys.clone(),
            ..pb::ExportChunk::default()
        };
        let mut bytes = 0;
        while bytes < CHUNK_TARGET_BYTES
            && chunk.records.len() + RECORDS_PER_SCAN_BATCH <= CHUNK_RECORDS_MAX
            && !self.is_finished
        {
            // Do not export data that this node would not serve to a read. Check before every batch, because
            // an export can run for a long time.
            self.service.coordinator.check_ready()?;
            self.service.coordinator.require_caught_up().await?;
            self.service.require_local_partition(self.partition)?;
            let records = self
                .service
                .coordinator
                .engine
                .scan(self.partition, self.resume_after_key, RECORDS_PER_SCAN_BATCH)
                .await?;
            self.is_finished = records.len() < RECORDS_PER_SCAN_BATCH;
            for (key, state) in records {
                self.resume_after_key = Some(key);
                self.add_record_to_chunk(&mut chunk, key, &state).await?;
                bytes = chunk.records.iter().map(|record| record.state.len()).sum();
                if bytes >= CHUNK_TARGET_BYTES {
                    // The chunk filled up within this batch, so records may remain even if the batch was the
                    // last one.
                    self.is_finished = false;
                    break;
                }
            }
        }
        chunk.last = self.is_finished;
        self.service.coordinator.counters.add_exported_records(chunk.records.len() as u64);
        Ok(Some(chunk))
    }

    /// Adds a record to `chunk` if it belongs to the namespace being exported. A revoked or expired session
    /// is skipped, or exported as a tombstone if the export request asked for tombstones.
    async fn add_record_to_chunk(
        &self,
        chunk: &mut pb::ExportChunk,
        key: Key,
        state: &Bytes,
    ) -> Result<(), Failure> {
        let view = SessionView::open(state, &self.service.coordinator.decode_limits)?;
        if view.namespace() != self.namespace
            || self.service.is_internal_record(key)
            || self.service.coordinator.is_bookkeeping_record(key, &self.namespace)
        {
            return Ok(());
        }
        let now_ms = self.service.coordinator.engine.trusted_wall_ms()?;
        if view.liveness(now_ms) == SessionValidity::Partial {
            chunk.incomplete += 1;
            return Ok(());
        }
        let denial = self.service.coordinator.find_denial_reason(key, state, now_ms).await?;
        let state = match &denial {
            None if key.is_session() => Some(self.with_list_entry(key, view).await?),
            None => Some(state.clone()),
            Some(denial) if self.includes_tombstones => {
                let session = Session::decode(state, &self.service.coordinator.decode_limits)?;
                build_tombstone(session, denial, now_ms).map(|tombstone| tombstone.encode())
            }
            Some(_) => None,
        };
        let Some(state) = state else { return Ok(()) };
        let tag =
            self.record_authenticator.compute_authentication_tag(&self.cluster_instance_id, &key, &state);
        chunk.records.push(pb::ExportedRecord {
            key: Bytes::copy_from_slice(&key.0),
            state,
            tag: Bytes::copy_from_slice(tag.as_bytes()),
            is_tombstone: denial.is_some(),
        });
        Ok(())
    }

    async fn with_list_entry(&self, key: Key, view: SessionView<'_>) -> Result<Bytes, Failure> {
        let coordinator = &self.service.coordinator;
        let state = view.record();
        let Some(entry) = coordinator.principals().read_entry_for_export(key, view).await? else {
            return Ok(state.clone());
        };
        let mut session = Session::decode(state, &coordinator.decode_limits)?;
        attach_entry(&mut session, &entry);
        Ok(session.encode())
    }
}

impl SessionRequestService {
    /// Fails with `PARTITION_MOVED` unless this node is a replica of `partition`.
    pub(super) fn require_local_partition(&self, partition: Partition) -> Result<(), Failure> {
        if self.coordinator.router.serves_partition(partition) {
            return Ok(());
        }
        let message = format!(
            "this node is not a replica of partition {}; use the cluster layout to find one",
            partition.0
        );
        Err(Failure::new(Reason::PartitionMoved, message).with_metadata("partition", partition.0))
    }
}
