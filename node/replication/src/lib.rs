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
mod commit;
mod compat;
mod config;
mod consistency;
pub mod core;
mod coverage;
pub mod driver;
mod engine_adapter;
mod fetch;
mod forward;
mod idle_expiry;
mod in_sync;
mod incoming_batch;
#[doc(hidden)]
pub mod internal;
mod lookup;
mod neighbor_update;
mod quorum;
mod reachability;
mod rebuild;
mod record_comparison;
mod redating;
mod region;
mod replica;
mod tombstone_collection;
mod transfer;
mod varint;
pub mod vectors;

pub(crate) use crate::driver::ack_waiters::RegionAck;
pub use crate::driver::key_requests::RedisKeyRequestHandler;
pub use crate::driver::request_stream::GRPC_MESSAGE_TARGET_BYTES;
#[doc(hidden)]
pub use crate::driver::write_claims::{HandledClaimRequest, WriteClaimHandler};
pub use acks::{AckShortfall, ConfirmationTracker};
pub use broadcast::{PubSubBroadcast, QueuedBroadcast};
pub use config::{ReplicationConfig, ReplicationConfigError};
pub use consistency::Consistency;
pub use core::{AwaitedPeers, HandoverProgress, PeerState, PeerWaitReason, RegionConnectivity};
pub use coverage::{
    RegionWriteReplicationStatus, ReplicationStatusByRegion, compute_replication_status_by_region,
};
pub use driver::{
    LinkIdentity, PROTOCOL_VERSION, PeerRejection, Replication, ReplicationServer, SentBytes,
    authenticate_calling_node, build_caller_identity, build_hello_frame, check_hello,
    repair_incomplete_records_in_partition,
};
pub use fetch::{
    FetchError, FetchScope, PeerRecord, RECORDS_REPAIRED_PER_FETCH_MAX, ReadQuorumNotReached,
    decode_fetch_response, group_keys_by_partition, read_from_quorum, repair_lost_or_incomplete_records,
    replicas_nearest_first, serve_fetch_request,
};
pub use forward::{ForwardError, ForwardHandler};
pub use idle_expiry::expire_idle_sessions;
pub use incoming_batch::IncomingBatch;
pub use lookup::{
    LookupMiss, RemoteSessionLookupClient, RemoteSessionLookupService, ReplicaResponseTracker,
    UnconfirmedSessionRejection, check_if_rejection_may_be_outdated,
};
pub use quorum::required_replica_counts;
pub use reachability::{await_replica_response, wait_for_replicas_to_confirm_write};
pub use record_comparison::compare_records_with_nearest_replica;
pub use region::{PartitionOwner, PartitionOwnershipView};
pub use replica::{
    ApplyBatchOutcome, CommittedEntries, KeysToCheckSubscription, LocalWriteSubscription, MembershipReporter,
    RecordWithVersionVectors, Replica, ReplicaError,
};
pub use transfer::{IncomingTransfer, OutgoingTransfer, TransferError};

#[doc(hidden)]
pub use crate::compat::root::*;
