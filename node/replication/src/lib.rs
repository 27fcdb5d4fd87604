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

mod acks;
pub mod batch;
mod broadcast;
mod config;
mod consistency;
pub mod core;
mod coverage;
pub mod driver;
mod engine;
mod fetch;
mod forward;
mod incoming_batch;
mod key_requests;
mod lane;
mod lapse;
mod lookup;
mod quorum;
mod reach;
mod region;
mod release;
mod replica;
mod transfer;
mod varint;
pub mod vectors;

pub use acks::{AckShortfall, Acks};
pub use broadcast::{Broadcast, Queued};
pub use config::{ReplicationConfig, ReplicationConfigError};
pub use consistency::Consistency;
pub use core::{Company, Handover, PeerState};
pub use coverage::{Coverage, RegionCoverage, coverage};
pub use driver::{
    LinkOrigin, PROTOCOL_VERSION, Refusal, Replication, ReplicationServer, SentBytes, caller, check_caller,
    check_hello, complete_all, hello,
};
pub use fetch::{
    COMPLETED_KEYS_MAX, FetchError, Fetched, ReadShortfall, Wanted, answer, by_partition, complete, gather,
    nearest_first, read_answer,
};
pub use forward::{ForwardError, ForwardHandler};
pub use incoming_batch::IncomingBatch;
pub use key_requests::KeyHandler;
pub use lane::MESSAGE_BYTES;
pub use lapse::lapse_idle;
pub use lookup::{Doubt, Lookups, Peers, Poll, Unknown, doubt};
pub use quorum::needed;
pub use reach::{unless_silent, wait_acks};
pub use region::{Owner, RegionView};
pub use release::compare_records;
pub use replica::{
    AppliedBatch, Commits, FullState, KeysToAsk, NewEntries, Replica, ReplicaError, SyncReports,
};
pub use transfer::{TransferError, TransferIn, TransferOut};
