//! Both sides of `sojourn.replication.v1.LogService`, from which a change feed gets the entries that its own node's
//! log lacks.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use sojourn_model::session::{Key, Origin, Partition, ReplicaId, RetiredOrigins, VersionVector};
use sojourn_proto::replication::v1 as pb;
use sojourn_proto::replication::v1::log_service_client::LogServiceClient;
use sojourn_proto::replication::v1::log_service_server::{LogService, LogServiceServer};
use sojourn_storage::engine::{Engine, LogEntry};
use sojourn_storage::internal::WantedWrites;
use tonic::{Request, Response, Status};

use super::service::peer_identity;
use super::{Replication, ReplicationContext};
use crate::vectors::{self, PartitionVectors};

const PAGE_BYTES: usize = 512 << 10;
/// A page can exceed its size by one log block and one record.
const RESPONSE_BYTES_MAX: usize = 24 << 20;

impl Replication {
    /// Unstable. Creates the gRPC service that serves the log of `engine` to the other members.
    #[doc(hidden)]
    #[must_use]
    pub fn log_service(&self, engine: Arc<Engine>) -> LogServiceServer<impl LogService + use<>> {
        LogServiceServer::new(LogRpcHandler { context: self.context.clone(), engine })
    }

    /// Unstable. Returns a page of the `wanted` entries from a peer's log, and where that log starts for the origins
    /// whose next entry it lacks. Returns `None` if the peer is unreachable.
    #[doc(hidden)]
    pub async fn read_peer_log(
        &self,
        peer: ReplicaId,
        wanted: &BTreeMap<Partition, WantedWrites>,
    ) -> Option<(Vec<LogEntry>, PartitionVectors)> {
        let context = &self.context;
        let node = context.find_member(peer).filter(|_| context.has_open_link(peer))?;
        let mut client =
            LogServiceClient::new(context.channel_to(&node)).max_decoding_message_size(RESPONSE_BYTES_MAX);
        let timeout = Duration::from_millis(context.config.fetch_timeout_ms);
        let response =
            tokio::time::timeout(timeout, client.read_log(encode_request(wanted))).await.ok()?.ok()?;
        let pb::ReadLogResponse { entries, log_starts } = response.into_inner();
        Some((
            entries.into_iter().map(decode_entry).collect::<Option<_>>()?,
            vectors::decode(log_starts).ok()?,
        ))
    }
}

struct LogRpcHandler {
    context: Arc<ReplicationContext>,
    engine: Arc<Engine>,
}

#[async_trait::async_trait]
impl LogService for LogRpcHandler {
    async fn read_log(
        &self,
        request: Request<pb::ReadLogRequest>,
    ) -> Result<Response<pb::ReadLogResponse>, Status> {
        self.context.authorize_certificate(&peer_identity(&request)?)?;
        let wanted = decode_request(request.into_inner())
            .ok_or_else(|| Status::invalid_argument("the version vectors are malformed"))?;
        let page = self.engine.feeds().read_wanted_entries(&wanted, PAGE_BYTES).await;
        let log_starts = page
            .skips
            .into_iter()
            .map(|(partition, skips)| (partition, VersionVector { dots: skips.lost.into_iter().collect() }));
        Ok(Response::new(pb::ReadLogResponse {
            entries: page.entries.into_iter().map(encode_entry).collect(),
            log_starts: vectors::encode(&log_starts.collect()).into(),
        }))
    }
}

fn encode_request(wanted: &BTreeMap<Partition, WantedWrites>) -> pb::ReadLogRequest {
    let encode = |select: fn(&WantedWrites) -> VersionVector| {
        vectors::encode(&wanted.iter().map(|(partition, it)| (*partition, select(it))).collect()).into()
    };
    pb::ReadLogRequest {
        after: encode(|it| it.after.clone()),
        after_retired: encode(|it| it.after_retired.to_version_vector()),
        until: encode(|it| it.until.clone()),
        until_retired: encode(|it| it.until_retired.to_version_vector()),
    }
}

fn decode_request(request: pb::ReadLogRequest) -> Option<BTreeMap<Partition, WantedWrites>> {
    let mut wanted = BTreeMap::new();
    let mut decode = |bytes: Bytes, set: fn(&mut WantedWrites, VersionVector)| {
        for (partition, vector) in vectors::decode(bytes).ok()? {
            set(wanted.entry(partition).or_default(), vector);
        }
        Some(())
    };
    decode(request.after, |it, vector| it.after = vector)?;
    decode(request.after_retired, |it, vector| {
        it.after_retired = RetiredOrigins::from_version_vector(&vector)
    })?;
    decode(request.until, |it, vector| it.until = vector)?;
    decode(request.until_retired, |it, vector| {
        it.until_retired = RetiredOrigins::from_version_vector(&vector)
    })?;
    Some(wanted)
}

fn encode_entry(entry: LogEntry) -> pb::LoggedWrite {
    pb::LoggedWrite {
        replica_id: entry.origin.replica.0.into(),
        incarnation: entry.origin.incarnation,
        seq: entry.seq,
        key: Bytes::copy_from_slice(&entry.key.0),
        fragment: entry.fragment,
    }
}

fn decode_entry(write: pb::LoggedWrite) -> Option<LogEntry> {
    Some(LogEntry {
        origin: Origin {
            replica: ReplicaId(write.replica_id.try_into().ok()?),
            incarnation: write.incarnation,
        },
        seq: write.seq,
        key: Key(write.key[..].try_into().ok()?),
        ack: false,
        fragment: write.fragment,
        trace: None,
    })
}
