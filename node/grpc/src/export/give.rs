//! Streams the records of one partition for an export.

use std::sync::Arc;

use bytes::Bytes;
use sojourn_model::session::{Key, Liveness, Partition, Session, SessionView};
use sojourn_proto::export::v1 as pb;
use sojourn_service::coordinator::check_namespace;
use tokio::sync::OwnedSemaphorePermit;

use super::super::handler::Handler;
use super::super::status::{Failure, Reason};
use super::tag::Tagger;
use super::tombstone::tombstone;

/// The target size of the record states in a chunk, in bytes. The last record may exceed it.
const CHUNK_BYTES: usize = 512 * 1024;

/// The maximum number of records in a chunk.
const CHUNK_RECORDS: usize = 1_024;

/// The number of records that are read from the engine in one batch.
const SCAN_RECORDS: usize = 64;

/// An export of one namespace from one partition. It reads records only when the client is ready for the next
/// chunk.
pub(super) struct Giver {
    handler: Arc<Handler>,
    tagger: Arc<Tagger>,
    lineage: [u8; 16],
    namespace: String,
    partition: Partition,
    after: Option<Key>,
    includes_tombstones: bool,
    is_over: bool,
    _permit: OwnedSemaphorePermit,
}

/// Validates a partition number from a request. The global partition is allowed.
pub(super) fn partition(handler: &Handler, number: u32) -> Result<Partition, Failure> {
    let partition = u16::try_from(number).ok().filter(|_| number <= handler.coordinator.partition_count);
    let allowed = || Failure::field("partition", &format!("0 to {}", handler.coordinator.partition_count));
    partition.map(Partition).ok_or_else(allowed)
}

/// Decodes the key after which a scan resumes. Returns `None` for an empty key, which starts from the
/// beginning.
pub(super) fn after(key: &[u8]) -> Result<Option<Key>, Failure> {
    if key.is_empty() {
        return Ok(None);
    }
    let key = <[u8; 16]>::try_from(key).map_err(|_| Failure::field("after_key", "16 bytes long"))?;
    Ok(Some(Key(key)))
}

impl Giver {
    pub(super) fn new(
        handler: Arc<Handler>,
        tagger: Arc<Tagger>,
        lineage: [u8; 16],
        request: pb::ExportRequest,
        permit: OwnedSemaphorePermit,
    ) -> Result<Self, Failure> {
        check_namespace(&request.namespace)?;
        let partition = partition(&handler, request.partition)?;
        let after = after(&request.after_key)?;
        let (namespace, includes_tombstones) = (request.namespace, request.include_tombstones);
        Ok(Self {
            handler,
            tagger,
            lineage,
            namespace,
            partition,
            after,
            includes_tombstones,
            is_over: false,
            _permit: permit,
        })
    }

    /// Returns the next chunk of records, or `None` after the last chunk.
    pub(super) async fn next(&mut self) -> Result<Option<pb::ExportChunk>, Failure> {
        if self.is_over {
            return Ok(None);
        }
        let mut chunk = pb::ExportChunk {
            lineage: Bytes::copy_from_slice(&self.lineage),
            fingerprint: Bytes::copy_from_slice(&self.tagger.fingerprint),
            ..pb::ExportChunk::default()
        };
        let mut bytes = 0;
        while bytes < CHUNK_BYTES && chunk.records.len() + SCAN_RECORDS <= CHUNK_RECORDS && !self.is_over {
            // Do not export data that this node would not serve to a read. Check before every batch, because
            // an export can run for a long time.
            self.handler.coordinator.refuse_if_unready()?;
            self.handler.coordinator.require_current().await?;
            self.handler.holds(self.partition)?;
            let records =
                self.handler.coordinator.engine.scan(self.partition, self.after, SCAN_RECORDS).await?;
            self.is_over = records.len() < SCAN_RECORDS;
            for (key, state) in records {
                self.after = Some(key);
                self.add(&mut chunk, key, &state).await?;
                bytes = chunk.records.iter().map(|record| record.state.len()).sum();
                if bytes >= CHUNK_BYTES {
                    // The chunk filled up within this batch, so records may remain even if the batch was the
                    // last one.
                    self.is_over = false;
                    break;
                }
            }
        }
        chunk.last = self.is_over;
        self.handler.coordinator.counters.add_exported(chunk.records.len() as u64);
        Ok(Some(chunk))
    }

    /// Adds a record to `chunk` if it belongs to the namespace. A session that is no longer valid is skipped,
    /// or exported as a tombstone if the request asked for tombstones.
    async fn add(&self, chunk: &mut pb::ExportChunk, key: Key, state: &Bytes) -> Result<(), Failure> {
        let view = SessionView::open(state, &self.handler.coordinator.decode_limits)?;
        if view.namespace() != self.namespace {
            return Ok(());
        }
        let now_ms = self.handler.coordinator.engine.trusted_wall_ms()?;
        if view.liveness(now_ms) == Liveness::Partial {
            chunk.incomplete += 1;
            return Ok(());
        }
        let denial = self.handler.coordinator.denial(key, state, now_ms).await?;
        let state = match &denial {
            None => Some(state.clone()),
            Some(denial) if self.includes_tombstones => {
                let session = Session::decode(state, &self.handler.coordinator.decode_limits)?;
                tombstone(session, denial, now_ms).map(|tombstone| tombstone.encode())
            }
            Some(_) => None,
        };
        let Some(state) = state else { return Ok(()) };
        let tag = self.tagger.tag(&self.lineage, &key, &state);
        chunk.records.push(pb::ExportedRecord {
            key: Bytes::copy_from_slice(&key.0),
            state,
            tag: Bytes::copy_from_slice(tag.as_bytes()),
            is_tombstone: denial.is_some(),
        });
        Ok(())
    }
}

impl Handler {
    /// Fails with `PARTITION_MOVED` unless this node is a replica of `partition`.
    pub(crate) fn holds(&self, partition: Partition) -> Result<(), Failure> {
        if self.coordinator.router.is_here(partition) {
            return Ok(());
        }
        let message = format!(
            "this node is not a replica of partition {}; use the cluster layout to find one",
            partition.0
        );
        Err(Failure::new(Reason::PartitionMoved, message).with("partition", partition.0))
    }
}
