//! Runs the receiving and sending sides of a partition transfer over gRPC streams.

use std::time::Duration;

use futures::stream::{Stream, StreamExt};
use sojourn_base::env::Rng;
use sojourn_model::session::{Dot, Partition, ReplicaId};
use sojourn_proto::replication::v1 as pb;
use tonic::{Status, Streaming};

use super::{IncomingTransfer, OutgoingTransfer};
use crate::driver::ReplicationContext;
use crate::fetch::FetchError;

impl ReplicationContext {
    /// Receives `partition` from peer `from` and merges its records. Returns the IDs of the transferred
    /// writes that this node must confirm to the nodes that wrote them.
    pub(crate) async fn receive_partition(
        &self,
        from: ReplicaId,
        partition: Partition,
    ) -> Result<Vec<(Partition, Dot)>, FetchError> {
        self.check_room_for_transfer(from).await?;
        let node = self.find_member(from).ok_or(FetchError::Unknown(from))?;
        let mut client = self.replication_client(&node);
        let stall_ms = self.config.transfer_stall_ms;
        let stall_timeout = Duration::from_millis(stall_ms);
        let timeout_error = |_| FetchError::Slow(stall_ms);
        let mut incoming = IncomingTransfer::new(&*self.local_replica, partition);
        // Without a sketch, use the plain `Transfer` RPC, which sends all records.
        let first = incoming.build_sketch(self.env.rng.with(|rng| rng.random())).await?;
        let (requests, queue) = futures::channel::mpsc::unbounded();
        let send = |request: pb::ReconcileRequest| {
            self.sent_byte_counters.record_sent_repair_message(&request);
            // Ignore the error: if the stream has ended, reading the next chunk reports the cause.
            let _ = requests.unbounded_send(request);
        };
        let caller = Some(self.caller_identity());
        let opened = match first {
            Some(first) => {
                send(pb::ReconcileRequest { caller, ..first });
                tokio::time::timeout(stall_timeout, client.reconcile(queue)).await
            }
            None => {
                let request = pb::TransferRequest { caller, partition: partition.0.into() };
                tokio::time::timeout(stall_timeout, client.transfer(request)).await
            }
        };
        let mut chunks = opened.map_err(timeout_error)??.into_inner();
        loop {
            let chunk =
                tokio::time::timeout(stall_timeout, chunks.message()).await.map_err(timeout_error)??;
            let chunk = chunk.ok_or(FetchError::Incomplete)?;
            self.check_room_for_transfer(from).await?;
            incoming.build_requested_sketch_symbols(&chunk).into_iter().for_each(send);
            if let Some(dots_to_confirm) = incoming.merge_chunk(chunk).await? {
                sojourn_base::debug!(peer = %from, partition = partition.0, "received a partition");
                return Ok(dots_to_confirm);
            }
        }
    }

    /// Streams a partition's records to another node in chunks, only as fast as that node reads them.
    ///
    /// If only the records that differ are sent, `requests` delivers the set reconciliation data that
    /// identifies them.
    pub(crate) fn stream_partition_transfer_chunks(
        &self,
        outgoing: OutgoingTransfer,
        requests: Option<Streaming<pb::ReconcileRequest>>,
    ) -> impl Stream<Item = Result<pb::TransferChunk, Status>> + Send + 'static + use<> {
        let stall_timeout = Duration::from_millis(self.config.transfer_stall_ms);
        let chunks = futures::stream::try_unfold(
            (outgoing, requests, self.env.spawn.clone()),
            move |(mut outgoing, mut requests, spawn)| async move {
                if let Some(requests) = requests.as_mut().filter(|_| outgoing.is_awaiting_sketch_symbols()) {
                    let request = tokio::time::timeout(stall_timeout, requests.message()).await;
                    let request = request.map_err(|_| {
                        Status::deadline_exceeded(
                            "the requested reconciliation symbols did not arrive in time",
                        )
                    })??;
                    let request = request.unwrap_or_default();
                    let mut outcome = Ok(());
                    spawn.run_cpu_bound(&mut || outcome = outgoing.handle_reconcile_request(&request));
                    outcome.map_err(|it| Status::invalid_argument(it.to_string()))?;
                }
                tokio::task::yield_now().await;
                let chunk =
                    outgoing.next_chunk().await.map_err(|error| Status::unavailable(error.to_string()))?;
                Ok(chunk.map(|chunk| (chunk, (outgoing, requests, spawn))))
            },
        );
        let sent = self.sent_byte_counters.clone();
        chunks.inspect(move |chunk: &Result<pb::TransferChunk, Status>| {
            chunk.iter().for_each(|it| sent.record_sent_repair_message(it))
        })
    }
}
