//! Replicates writes between nodes through push, gossip, partition transfers and record fetches.
//!
//! [`core`] is pure and decides what to send to which peer. [`driver`] owns the network streams. A write
//! reaches a peer by the first of these paths that works, each slower than the one before:
//!
//! 1. It is pushed immediately from memory.
//! 2. It is read from the log, if the peer has fallen behind.
//! 3. Its whole record is transferred, if the log no longer contains the write.
//!
//! All paths end in the engine's CRDT merge, so none of them needs ordered or exactly-once delivery.
//!
//! Start with `core/mod.rs`.

mod acks;
pub mod batch;
mod broadcast;
mod config;
mod consistency;
pub mod core;
mod coverage;
pub mod driver;
mod engine_adapter;
mod fetch;
mod forward;
mod incoming_batch;
mod key_requests;
mod lapse;
mod lookup;
mod quorum;
mod reachability;
mod record_comparison;
mod region;
mod replica;
mod request_stream;
mod transfer;
mod varint;
pub mod vectors;

pub use acks::{AckShortfall, Acks};
pub use broadcast::{Broadcast, QueuedBroadcast};
pub use config::{ReplicationConfig, ReplicationConfigError};
pub use consistency::Consistency;
pub use core::{Handover, PeerState, RegionConnectivity};
pub use coverage::{Coverage, RegionCoverage, coverage};
pub use driver::{
    LinkOrigin, PROTOCOL_VERSION, PeerRejection, Replication, ReplicationServer, SentBytes, caller,
    check_caller, check_hello, complete_partition_records, hello,
};
pub use fetch::{
    FetchError, FetchScope, PARTIAL_RECORDS_PER_FETCH_MAX, PeerRecord, ReadShortfall, by_partition,
    complete_partial_records, decode_fetch_response, nearest_first, read_from_quorum, serve_fetch_request,
};
pub use forward::{ForwardError, ForwardHandler};
pub use incoming_batch::IncomingBatch;
pub use key_requests::KeyHandler;
pub use lapse::lapse_idle;
pub use lookup::{LookupMiss, Lookups, Peers, PossiblyStaleDenial, ReplicaPoll, check_denial_staleness};
pub use quorum::required_replicas;
pub use reachability::{timeout_if_unlinked, wait_acks};
pub use record_comparison::compare_records;
pub use region::{Owner, RegionView};
pub use replica::{
    AppliedBatch, Commits, FullState, KeySubscription, NewEntries, Replica, ReplicaError, SyncReports,
};
pub use request_stream::MESSAGE_TARGET_BYTES;
pub use transfer::{TransferError, TransferIn, TransferOut};

// Former names of the items above.
#[allow(deprecated, reason = "released paths keep working")]
#[doc(hidden)]
pub use {
    self::core::Company,
    self::driver::{Refusal, complete_all},
    self::fetch::{COMPLETED_KEYS_MAX, Fetched, Wanted, answer, complete, gather, read_answer},
    self::lookup::{Doubt, Poll, Unknown, doubt},
    self::quorum::needed,
    self::reachability::unless_silent,
    self::replica::KeysToAsk,
};
