//! What this node has sent to others.

use std::sync::atomic::{AtomicU64, Ordering};

use prost::Message;
use sojourn_proto::replication::v1 as pb;
use sojourn_proto::replication::v1::frame::Kind;

/// gRPC's message prefix and HTTP/2's frame header, in bytes.
pub(super) const FRAMING_BYTES: u64 = 5 + 9;

/// Bytes sent since the start, before TLS.
#[derive(Debug, Default)]
pub struct SentBytes {
    writes: AtomicU64,
    gossip: AtomicU64,
    repair: AtomicU64,
    /// Of writes and gossip, what went to other regions.
    wan: AtomicU64,
}

impl SentBytes {
    /// Log entries and their confirmations.
    #[must_use]
    pub fn writes(&self) -> u64 {
        self.writes.load(Ordering::Relaxed)
    }

    /// Heartbeats, version vectors, digests.
    #[must_use]
    pub fn gossip(&self) -> u64 {
        self.gossip.load(Ordering::Relaxed)
    }

    /// Whole records for peers that lack them, and the sketches that find out which.
    #[must_use]
    pub fn repair(&self) -> u64 {
        self.repair.load(Ordering::Relaxed)
    }

    pub(super) fn wan(&self) -> u64 {
        self.wan.load(Ordering::Relaxed)
    }

    pub(super) fn add_frame(&self, frame: &pb::Frame, is_remote: bool) {
        let bytes = frame.encoded_len() as u64 + FRAMING_BYTES;
        let kind = match &frame.kind {
            Some(Kind::Batch(_) | Kind::BatchAck(_) | Kind::Applied(_)) => &self.writes,
            _ => &self.gossip,
        };
        kind.fetch_add(bytes, Ordering::Relaxed);
        if is_remote {
            self.wan.fetch_add(bytes, Ordering::Relaxed);
        }
    }

    pub(crate) fn add_repair(&self, message: &impl Message) {
        self.repair.fetch_add(message.encoded_len() as u64 + FRAMING_BYTES, Ordering::Relaxed);
    }
}
