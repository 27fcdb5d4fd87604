//! Forwards single-key Redis commands to their owners, in batches on the replication links.
//!
//! With three replicas, a batch takes four messages in three hops:
//!
//! 1. The client's node, the *forwarder*, sends the commands to the owner.
//! 2. The owner runs them, and sends the log entries and the replies to the forwarder.
//! 3. It also sends the entries to the third replica.
//! 4. That replica sends a *receipt* to the forwarder, which replies to the clients.
//!
//! The forwarder thereby applies the owner's rule for acknowledgments: every member has the writes, and the set
//! in which the owner made them still serves. The owner checks that rule too, and sends its *verdict* with a
//! later message. The verdict decides if a receipt is missing, the set changes, or a policy demands a disk sync.
//!
//! A command that would have to wait is declined, and the forwarder runs it as a transaction. A write whose
//! outcome is unknown is never sent again. A read needs only the owner's lease, and finishes after step 2.

mod forwarder;
mod owner;
mod pending;

use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use futures::future::BoxFuture;
use parking_lot::Mutex;
use sojourn_model::session::{Partition, ReplicaId};
use sojourn_proto::replication::v1 as pb;

use self::pending::PendingCommands;
use super::ack_waiters::RegionAck;
use crate::core::FailoverStatus;

/// Runs the commands that other nodes forward to this one.
pub trait RedisCommandHandler: Send + Sync + 'static {
    /// Runs each command that need not wait. Returns `None` if this node's settings rule out all of them.
    fn run_commands(self: Arc<Self>, commands: Vec<pb::RedisCommand>) -> Option<ExecutedCommands>;
}

/// Commands whose writes have been applied, but not acknowledged.
pub struct ExecutedCommands {
    /// One reply per command.
    pub replies: Vec<pb::RedisReply>,
    /// The partition and sequence number of each write that the replies reveal.
    pub writes: Vec<(Partition, u64)>,
    /// The status when the commands ran.
    pub failover_status: FailoverStatus,
    /// How long to wait for the region.
    pub timeout: Duration,
    /// Whether the writes must also reach a disk, so that receipts are not enough.
    pub needs_disk_sync: bool,
    /// Completes the acknowledgment after the wait for the region, and returns whether it succeeded.
    pub acknowledge: Box<dyn FnOnce(RegionAck) -> BoxFuture<'static, bool> + Send>,
}

/// Whether a forwarded command may change its key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CommandAccess {
    /// It waits for no acknowledgment, and may be repeated.
    Read,
    /// Its reply waits for the region.
    Write,
}

impl CommandAccess {
    fn outcome_without_reply(self) -> CommandOutcome {
        match self {
            Self::Read => CommandOutcome::Declined,
            Self::Write => CommandOutcome::Unknown,
        }
    }
}

/// The result of forwarding a command.
#[derive(Debug, PartialEq)]
pub enum CommandOutcome {
    /// The command ran, and the region has its writes.
    Acknowledged(pb::RedisReply),
    /// The command has changed nothing.
    Declined,
    /// The command may have run.
    Unknown,
}

/// Receives a command's outcome, on a task that must not be blocked.
pub type CommandCallback = Box<dyn FnOnce(CommandOutcome) + Send>;

struct ReceivedCommands {
    forwarder: ReplicaId,
    link_id: u64,
    batch: pb::RedisCommands,
}

/// The locks here are taken last, because requests forward commands while they have the ownership view locked.
pub(super) struct CommandForwarding {
    pending: Mutex<PendingCommands<CommandCallback>>,
    /// Each forwarder's `replication.forward_bytes_max` limits this queue.
    received: Mutex<Vec<ReceivedCommands>>,
    handler: OnceLock<Weak<dyn RedisCommandHandler>>,
}

impl CommandForwarding {
    pub(super) fn new(incarnation: u32, bytes_per_owner_max: usize) -> Self {
        // A late receipt for the previous process must not match a new batch.
        let first_batch_id = u64::from(incarnation) << 32;
        Self {
            pending: Mutex::new(PendingCommands::new(first_batch_id, bytes_per_owner_max)),
            received: Mutex::default(),
            handler: OnceLock::new(),
        }
    }
}
