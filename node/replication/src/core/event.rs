//! What the core is told and what it wants done.

use std::sync::Arc;
use std::time::Duration;

use sojourn_model::session::{Dot, Origin, Partition, ReplicaId};
use sojourn_storage::engine::{ClockVerdict, DiskMark, Gap, LogEntry, LogPage, LogRange};

use super::{LeaseGrant, LeaseRequest, PartitionDigests, PartitionFloors, Topology};
use crate::vectors::PartitionVectors;

/// Something that happened.
#[derive(Debug)]
pub enum Event {
    /// The membership or the layout changed.
    Topology(Topology),
    /// A link is open; both sides have said who they are. Replaces an older link.
    Connected {
        /// The peer and which of its starts.
        peer: Origin,
        /// Tells this link from earlier ones of the same peer.
        link: u64,
    },
    /// A link is closed.
    Disconnected {
        /// The peer.
        peer: ReplicaId,
        /// Which link.
        link: u64,
    },
    /// This node wrote.
    Committed(Vec<Arc<LogEntry>>),
    /// The feed of this node's writes was too far behind and skipped some.
    CommitsSkipped,
    /// A batch went through the engine.
    EntriesApplied {
        /// Who sent it.
        from: ReplicaId,
        /// On which link.
        link: u64,
        /// How many entries it had.
        taken: u64,
        /// Those that are new and to be passed on within this region.
        pass_on: Vec<Arc<LogEntry>>,
    },
    /// Entries that asked for confirmation survive a power loss here.
    EntriesSynced(Vec<(Partition, Dot)>),
    /// A message other than entries.
    Received {
        /// Who sent it.
        from: ReplicaId,
        /// On which link.
        link: u64,
        /// The message.
        message: Message,
    },
    /// The answer to [`Effect::ReadLog`].
    LogRead {
        /// For whom it was read.
        peer: ReplicaId,
        /// For which link.
        link: u64,
        /// What was read.
        page: LogPage,
    },
    /// The end of what [`Effect::StartTransfer`] began.
    TransferEnded {
        /// The partition.
        partition: Partition,
        /// The entries that came with it, once everything was received, merged and
        /// synced; none if it ended early.
        brought: Option<Vec<(Partition, Dot)>>,
    },
    /// The end of what [`Effect::CompareRecords`] began.
    RecordsCompared(Vec<(Partition, Contained)>),
    /// What a peer's release supports. Precedes [`Self::Connected`].
    Release {
        /// The peer.
        peer: ReplicaId,
        /// It knows no leases.
        is_outdated: bool,
        /// It retires origins and reconciles records.
        supports_recovery: bool,
    },
    /// Whether this node can open connections to a peer. A link that the peer has dialed does not prove it.
    Dialable {
        /// The peer.
        peer: ReplicaId,
        /// The link during which this was found.
        link: u64,
        /// False until a connection has worked.
        is_dialable: bool,
    },
    /// Whether this node serves requests, and so may own partitions.
    Serving(bool),
    /// Somebody reads or writes Redis keys here.
    LeasesWanted,
    /// [`super::Core::wake_at`] is due.
    Tick,
}

/// Whether a replica holds all of a partition that this node does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Contained {
    /// Every record is in the replica's.
    Whole,
    /// This replica lacks something.
    Not(ReplicaId),
    /// It could not be asked.
    Unknown,
}

/// A message on a link other than entries.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Message {
    /// How many entries were taken from this link so far.
    BatchAck {
        /// Counted since the link was opened.
        entries: u64,
    },
    /// These entries of the receiver are applied and synced here.
    Applied(Applied),
    /// What is equal where both hold the same.
    Hashes(Hashes),
    /// The digests of the shared partitions, of which the vectors agree; none if all are equal.
    Digests(PartitionDigests),
    /// The vectors of the shared partitions.
    Vectors {
        /// By partition.
        vectors: PartitionVectors,
        /// The receiver answers with its own.
        reply_wanted: bool,
    },
    /// The log does not reach back to what the receiver lacks of these partitions.
    LogTruncated(Vec<Partition>),
    /// The newest layout that the sender knows of. All that it sent before, it sent
    /// without knowing that layout.
    LayoutVersion(u64),
    /// Asks what the receiver holds of partitions, once it knows this layout.
    SyncRequest {
        /// The layout that the sender wants to sync.
        layout_version: u64,
        /// Ascending.
        partitions: Vec<Partition>,
    },
    /// Whoever holds all of this has synced from the sender.
    SyncPoint {
        /// As in the request.
        layout_version: u64,
        /// All that the sender holds, entries beyond a hole included.
        vectors: PartitionVectors,
    },
    /// Asks of which gaps of the sender the receiver holds something.
    GapsAsked(Vec<Gap>),
    /// Those asked about of which the sender holds nothing either.
    GapsShared(Vec<Gap>),
    /// The highest entries that the sender holds of shared partitions, as far as they
    /// have changed since the last time on this link; a heartbeat follows.
    Seen(PartitionVectors),
    /// Liveness and round trip.
    Heartbeat(Beat),
    /// Asks a node of the same region for a lease.
    LeaseRequest(LeaseRequest),
    /// The response to it.
    LeaseGrant(LeaseGrant),
    /// Asks whether origins may be retired.
    RetireProposal {
        /// Repeated in the vote.
        round: u64,
        /// All retired origins of these partitions, including the proposed ones.
        floors: PartitionFloors,
    },
    /// The response to it.
    RetireVote {
        /// From the proposal.
        round: u64,
        /// The partitions in which the sender has other entries.
        rejected: Vec<Partition>,
    },
    /// The sender has retired these origins.
    Retired(PartitionFloors),
    /// How far the receiver's disk had come before its current start.
    Remembered(DiskMark),
}

/// What is equal where two nodes hold the same.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Hashes {
    /// Over the vectors of the shared partitions.
    pub vectors: u128,
    /// Over the digests of their records.
    pub digests: u128,
    /// The receiver answers also if both are equal: they were not before.
    pub differed: bool,
}

/// Confirms single entries to the replica that made them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Applied {
    /// Which start of the receiver made them.
    pub incarnation: u32,
    /// Partition and sequence number.
    pub dots: Vec<(Partition, u64)>,
}

/// A heartbeat; what is in microseconds is monotonic.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Beat {
    /// The sender's monotonic clock.
    pub sent_us: u64,
    /// The last `sent_us` the sender received; 0: none.
    pub echo_us: u64,
    /// How long the sender held that.
    pub held_us: u64,
    /// The sender's wall clock, in milliseconds since the Unix epoch; 0: not told.
    pub wall_ms: u64,
    /// All log blocks of the sender below this one are synced; 0: not told.
    pub synced_block: u64,
}

/// Why a link is closed by this side.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CloseReason {
    /// Nothing was heard for too long.
    Silent,
    /// This process was paused, so the link holds outdated messages.
    Paused,
    /// The peer is no longer part of the cluster.
    Removed,
    /// It confirmed what was never sent.
    Protocol,
}

/// Something to be done.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    /// Send entries on the peer's link.
    SendEntries {
        /// The peer.
        to: ReplicaId,
        /// In this order.
        entries: Vec<Arc<LogEntry>>,
        /// It passes them on within its region.
        relay: bool,
    },
    /// Send a message on the peer's link.
    Send {
        /// The peer.
        to: ReplicaId,
        /// The message.
        message: Message,
    },
    /// Read one page of some ranges from the log and report [`Event::LogRead`].
    ReadLog {
        /// For whom.
        peer: ReplicaId,
        /// For which link.
        link: u64,
        /// All that the peer still lacks.
        ranges: Vec<LogRange>,
        /// About how many bytes of fragments at most.
        bytes_max: usize,
    },
    /// Ask a peer for all records of a partition, then report [`Event::TransferEnded`].
    StartTransfer {
        /// The peer.
        from: ReplicaId,
        /// The partition.
        partition: Partition,
    },
    /// This node holds all entries that it needs for a layout. Complete the partial
    /// records, make all of it last, then tell the membership. Comes again until
    /// the membership says so.
    Synced {
        /// The layout.
        layout_version: u64,
        /// The partitions that were synced.
        partitions: Vec<Partition>,
    },
    /// Compare the records of partitions that are no longer this node's with those of a
    /// replica, then report [`Event::RecordsCompared`].
    CompareRecords(Vec<Partition>),
    /// Forget partitions, at once: from here on this node holds nothing of them.
    Release(Vec<Partition>),
    /// Drop origins from the version vectors.
    Retire(PartitionFloors),
    /// Tell the engine what a peer remembers of this node's disk.
    CompareDisk(DiskMark),
    /// Go on without entries that no node holds any more.
    PassOver(Gap),
    /// Tell the engine until when its state may be served.
    Current {
        /// On the monotonic clock; see [`super::Core::current_until`].
        until: Duration,
    },
    /// Make local writes wait for the region's replicas.
    Throttle {
        /// On the monotonic clock. Zero releases them.
        until: Duration,
    },
    /// Tell the engine what the peers' clocks say about this node's.
    Clock(ClockVerdict),
    /// Close the peer's link; it may be opened again.
    Close {
        /// The peer.
        peer: ReplicaId,
        /// Why.
        reason: CloseReason,
    },
}
