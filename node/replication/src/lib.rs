//! How writes travel between nodes: push, gossip, transfer, and fetch.
//!
//! [`core`] is pure and decides what goes to whom; [`driver`] owns the streams.
//! An entry takes the first of these ways that works, each slower than the one
//! before: pushed at once from memory; read from the log for a peer that fell
//! behind; transferred as full states when the log no longer reaches back. All
//! of them end in the engine's merge, so none needs order or exactly-once.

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
