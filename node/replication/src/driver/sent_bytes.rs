//! Counters for the bytes that this node sends to other nodes.

use std::sync::atomic::{AtomicU64, Ordering};

use prost::Message;
use sojourn_proto::replication::v1 as pb;
use sojourn_proto::replication::v1::frame::Kind;

/// The overhead of one message in bytes: gRPC's message prefix plus HTTP/2's frame header.
pub(super) const FRAMING_BYTES: u64 = 5 + 9;

/// The bytes sent to other nodes since startup, by traffic type and excluding TLS overhead.
#[derive(Debug, Default)]
pub struct SentBytes {
    write_replication_bytes: AtomicU64,
    gossip_bytes: AtomicU64,
    repair_bytes: AtomicU64,
    /// The bytes of replicated writes and control messages that were sent to other regions.
    cross_region_bytes: AtomicU64,
}

impl SentBytes {
    /// Returns the bytes sent to replicate writes: log entries, acknowledgments of receipt, and confirmations
    /// of disk syncs.
    #[must_use]
    pub fn write_replication_bytes(&self) -> u64 {
        self.write_replication_bytes.load(Ordering::Relaxed)
    }

    /// Returns the bytes sent for heartbeats, version vectors, record hashes and other control messages.
    #[must_use]
    pub fn gossip_bytes(&self) -> u64 {
        self.gossip_bytes.load(Ordering::Relaxed)
    }

    /// Returns the bytes sent to fetch records and to copy partitions, including the summaries that replicas
    /// exchange to find differing records.
    #[must_use]
    pub fn repair_bytes(&self) -> u64 {
        self.repair_bytes.load(Ordering::Relaxed)
    }

    pub(super) fn cross_region_bytes(&self) -> u64 {
        self.cross_region_bytes.load(Ordering::Relaxed)
    }

    pub(super) fn record_sent_frame(&self, frame: &pb::Frame, is_cross_region: bool) {
        let bytes = frame.encoded_len() as u64 + FRAMING_BYTES;
        let kind = match &frame.kind {
            Some(
                Kind::Batch(_)
                | Kind::UnhurriedBatch(_)
                | Kind::BatchAck(_)
                | Kind::Applied(_)
                | Kind::ReceiptRequest(_)
                | Kind::Receipt(_)
                | Kind::Verdict(_)
                | Kind::Commit(_)
                | Kind::CommitPart(_),
            ) => &self.write_replication_bytes,
            // Forwarded requests are not replication traffic.
            Some(Kind::RedisCommands(_) | Kind::RedisReplies(_)) => return,
            _ => &self.gossip_bytes,
        };
        kind.fetch_add(bytes, Ordering::Relaxed);
        if is_cross_region {
            self.cross_region_bytes.fetch_add(bytes, Ordering::Relaxed);
        }
    }

    pub(crate) fn record_sent_repair_message(&self, message: &impl Message) {
        self.repair_bytes.fetch_add(message.encoded_len() as u64 + FRAMING_BYTES, Ordering::Relaxed);
    }
}
