//! Hands out the records of one partition.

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

/// States of a chunk, in bytes; one state may be more.
const CHUNK_BYTES: usize = 512 * 1024;

/// Records of a chunk.
const CHUNK_RECORDS: usize = 1_024;

/// Records read at a time.
const SCAN_RECORDS: usize = 64;

/// One export of one partition. It reads on only when the caller has room for more.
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

/// A partition, or the global one.
pub(super) fn partition(handler: &Handler, number: u32) -> Result<Partition, Failure> {
    let partition = u16::try_from(number).ok().filter(|_| number <= handler.coordinator.partition_count);
    let allowed = || Failure::field("partition", &format!("0 to {}", handler.coordinator.partition_count));
    partition.map(Partition).ok_or_else(allowed)
}

/// The key that a caller has come to; none: it begins.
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

    /// The next records; none at the end.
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
            // What others would not be served is not handed out either.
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
                    self.is_over = false;
                    break;
                }
            }
        }
        chunk.last = self.is_over;
        self.handler.coordinator.counters.add_exported(chunk.records.len() as u64);
        Ok(Some(chunk))
    }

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
    /// Refuses what concerns a partition that this node does not hold.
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
