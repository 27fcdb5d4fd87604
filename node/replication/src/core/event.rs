//! The replication core's inputs (events), outputs (effects) and peer-to-peer messages.

use std::sync::Arc;
use std::time::Duration;

use sojourn_model::session::{Dot, Origin, Partition, ReplicaId};
use sojourn_storage::engine::{ClockVerdict, DiskWatermark, Gap, LogEntry, LogPage, LogRange};

use super::{LeaseGrant, LeaseRequest, PartitionDigests, PartitionFloors, Topology};
use crate::vectors::PartitionVectors;

/// An input to the replication core.
#[derive(Debug)]
pub enum Event {
    /// The membership or the layout changed.
    Topology(Topology),
    /// A link has opened and completed its handshake. It replaces any older link to the same peer.
    Connected {
        /// The peer's replica ID and current incarnation.
        peer: Origin,
        /// The ID that distinguishes this link from earlier links to the same peer.
        link: u64,
    },
    /// A link to a peer has closed.
    Disconnected {
        /// The peer at the other end of the link.
        peer: ReplicaId,
        /// The ID of the closed link.
        link: u64,
    },
    /// This node has committed these local writes.
    Committed(Vec<Arc<LogEntry>>),
    /// The stream of local writes overflowed, so some writes were never reported to the core.
    CommitsSkipped,
    /// The engine has processed a batch of entries from a peer.
    EntriesApplied {
        /// The peer that sent the batch.
        from: ReplicaId,
        /// The ID of the link on which the batch arrived.
        link: u64,
        /// The number of entries in the batch.
        taken: u64,
        /// The new entries that this node must forward within its region, as their relay.
        pass_on: Vec<Arc<LogEntry>>,
    },
    /// These entries, which requested a confirmation, are now synced to this node's disk.
    EntriesSynced(Vec<(Partition, Dot)>),
    /// A control message has arrived from a peer.
    Received {
        /// The peer that sent the message.
        from: ReplicaId,
        /// The ID of the link on which the message arrived.
        link: u64,
        /// The decoded control message.
        message: Message,
    },
    /// The log read that [`Effect::ReadLog`] requested has completed.
    LogRead {
        /// The peer that the entries were read for.
        peer: ReplicaId,
        /// The ID of the link that the entries were read for.
        link: u64,
        /// The entries that were read, and the position reached in each range.
        page: LogPage,
    },
    /// The transfer that [`Effect::StartTransfer`] requested has finished or failed.
    TransferEnded {
        /// The partition that was being transferred.
        partition: Partition,
        /// The writes that the transfer delivered, all of them merged and synced. `None` if the transfer
        /// ended early.
        brought: Option<Vec<(Partition, Dot)>>,
    },
    /// The comparison that [`Effect::CompareRecords`] requested has finished, with one result per partition.
    RecordsCompared(Vec<(Partition, RecordComparison)>),
    /// Reports which features a peer's software version supports. Precedes [`Self::Connected`].
    PeerCapabilities {
        /// The peer that is connecting.
        peer: ReplicaId,
        /// Whether the peer runs an older version that does not support leases.
        lacks_lease_support: bool,
        /// Whether the peer can retire origins and reconcile records.
        supports_recovery: bool,
    },
    /// Reports whether this node can open connections to a peer. An open link does not prove this if the peer
    /// dialed it.
    DialabilityChanged {
        /// The peer that this node tries to dial.
        peer: ReplicaId,
        /// The ID of the link that was open during the check.
        link: u64,
        /// Whether an outgoing connection to the peer has succeeded.
        is_dialable: bool,
    },
    /// Reports whether this node is serving requests. Only a serving node may own partitions.
    ServingChanged(bool),
    /// A client is reading or writing Redis keys on this node, so the node needs leases.
    LeasesNeeded,
    /// The timer set for [`super::Core::wake_at`] has fired.
    Tick,
}

/// The result of checking whether a replica has all of this node's records of a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RecordComparison {
    /// The replica has every record that this node has.
    Whole,
    /// The given replica lacks some of this node's data.
    Not(ReplicaId),
    /// No replica could be queried.
    Unknown,
}

/// A control message between two nodes: anything on a link other than a batch of entries.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Message {
    /// A cumulative acknowledgment of the entries received on this link.
    BatchAck {
        /// The number of entries received since the link was opened.
        entries: u64,
    },
    /// Confirms that the sender has applied and synced these writes of the receiver.
    Applied(Confirmation),
    /// Starts a gossip exchange with hashes of the sender's version vectors and digests.
    Hashes(GossipHashes),
    /// The sender's digests of the shared partitions, sent when the version vectors are equal. Empty if all
    /// digests are equal too.
    Digests(PartitionDigests),
    /// The sender's version vectors, from which the receiver determines what the sender lacks.
    Vectors {
        /// One version vector per partition.
        vectors: PartitionVectors,
        /// Whether the receiver must reply with its own version vectors.
        reply_wanted: bool,
    },
    /// The sender's log no longer has the entries that the receiver lacks in these partitions, so the
    /// receiver must request a transfer.
    LogTruncated(Vec<Partition>),
    /// The newest layout version that the sender knows. All earlier messages on the link were sent without
    /// knowledge of that layout.
    LayoutVersion(u64),
    /// Requests the receiver's sync points for some partitions. The receiver responds only if it knows the
    /// layout.
    SyncRequest {
        /// The version of the layout that the sender is syncing for.
        layout_version: u64,
        /// The partitions to sync, in ascending order.
        partitions: Vec<Partition>,
    },
    /// The response to a sync request. A node that has all of these entries is in sync with the sender.
    SyncPoint {
        /// The layout version from the request.
        layout_version: u64,
        /// The sender's highest sequence numbers in each partition, including entries beyond a gap.
        vectors: PartitionVectors,
    },
    /// Asks whether the receiver has any of the entries in these gaps of the sender's log.
    GapsAsked(Vec<Gap>),
    /// The response to a gap query: the gaps for which the sender has no entries either.
    GapsShared(Vec<Gap>),
    /// The sender's highest sequence numbers in the shared partitions. Includes only those that changed since
    /// the last report on this link. A heartbeat follows this message.
    Seen(PartitionVectors),
    /// A periodic message that shows liveness, and measures round-trip time and clock skew.
    Heartbeat(Heartbeat),
    /// Requests a lease from a neighbor.
    LeaseRequest(LeaseRequest),
    /// The response to a lease request.
    LeaseGrant(LeaseGrant),
    /// Proposes to retire old origins, and asks the receiver to vote.
    RetireProposal {
        /// The number of this voting round, which the vote echoes.
        round: u64,
        /// All retired origins of each partition, including the newly proposed ones.
        floors: PartitionFloors,
    },
    /// The response to a retirement proposal.
    RetireVote {
        /// The round number from the proposal.
        round: u64,
        /// The partitions in which the sender's entries do not match the proposal.
        rejected: Vec<Partition>,
    },
    /// Announces that the sender has retired these origins.
    OriginsRetired(PartitionFloors),
    /// The disk position that the receiver had reached before its last restart, as the sender remembers it.
    PreviousDiskMark(DiskWatermark),
}

/// Hashes that let two nodes check cheaply whether their shared partitions are identical.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GossipHashes {
    /// A hash of the version vectors of the shared partitions.
    pub vectors: u128,
    /// A hash of the record digests of the shared partitions.
    pub digests: u128,
    /// Whether the digests differed at the last comparison. If so, the receiver replies even if both hashes
    /// now match.
    pub differed: bool,
}

/// Confirms individual synced entries to the node that wrote them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Confirmation {
    /// The incarnation of the receiver that wrote the entries.
    pub incarnation: u32,
    /// The partition and sequence number of each confirmed entry.
    pub dots: Vec<(Partition, u64)>,
}

/// The payload of a heartbeat message. Fields in microseconds come from monotonic clocks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Heartbeat {
    /// The send time on the sender's monotonic clock, in microseconds.
    pub sent_us: u64,
    /// The `sent_us` of the last heartbeat that the sender received, or 0 if it has received none.
    pub echo_us: u64,
    /// The time between receiving the echoed heartbeat and sending this one, in microseconds.
    pub held_us: u64,
    /// The sender's wall clock in milliseconds since the Unix epoch, or 0 if not reported.
    pub wall_ms: u64,
    /// The sender's log sync position: all blocks with a lower number are synced. 0 if not reported.
    pub synced_block: u64,
}

/// The reason why this node closes a link.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CloseReason {
    /// No message arrived within the heartbeat timeout.
    Silent,
    /// This process was paused, so the messages queued on the link are stale.
    Paused,
    /// The peer is no longer part of the cluster.
    Removed,
    /// The peer violated the protocol by acknowledging entries that were never sent.
    Protocol,
}

/// An action that the replication core asks its caller to perform.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    /// Send a batch of log entries to a peer.
    SendEntries {
        /// The peer that receives the entries.
        to: ReplicaId,
        /// The entries, in the order in which to send them.
        entries: Vec<Arc<LogEntry>>,
        /// Whether the peer must forward the entries within its region.
        relay: bool,
    },
    /// Send a control message to a peer.
    Send {
        /// The peer that receives the message.
        to: ReplicaId,
        /// The control message to send.
        message: Message,
    },
    /// Read one page of entries from the log for a lagging peer, then report [`Event::LogRead`].
    ReadLog {
        /// The peer that is catching up.
        peer: ReplicaId,
        /// The ID of the link on which the entries will be sent.
        link: u64,
        /// All ranges of entries that the peer still lacks.
        ranges: Vec<LogRange>,
        /// The approximate limit on the total size of the page's fragments, in bytes.
        bytes_max: usize,
    },
    /// Request a partition's records from a peer, then report [`Event::TransferEnded`].
    StartTransfer {
        /// The peer to copy the records from.
        from: ReplicaId,
        /// The partition to transfer.
        partition: Partition,
    },
    /// This node has all entries that it needs for a layout. Fetch the rest of any partial records, make the
    /// data durable, and then notify the membership. The effect repeats until the membership records the
    /// sync.
    Synced {
        /// The version of the layout that this node has synced for.
        layout_version: u64,
        /// The partitions that were synced.
        partitions: Vec<Partition>,
    },
    /// Check that a replica has all of this node's records of these handed-over partitions, then report
    /// [`Event::RecordsCompared`].
    CompareRecords(Vec<Partition>),
    /// Drop these partitions immediately. From then on, this node stores none of their data.
    Release(Vec<Partition>),
    /// Remove these retired origins from the version vectors.
    RetireOrigins(PartitionFloors),
    /// Pass the disk position that a peer remembers for this node to the engine, which checks for a restored
    /// snapshot.
    CheckDiskRollback(DiskWatermark),
    /// Skip a gap whose entries no node has anymore.
    PassOver(Gap),
    /// Set the deadline until which the engine may serve its local data.
    SetServingDeadline {
        /// The deadline on the monotonic clock, from [`super::Core::serving_deadline`].
        until: Duration,
    },
    /// Block local writes while the region's replicas catch up.
    Throttle {
        /// The monotonic time until which writes are blocked. Zero unblocks them.
        until: Duration,
    },
    /// Pass a new verdict on this node's wall clock to the engine.
    Clock(ClockVerdict),
    /// Close the link to a peer. The link may be reopened later.
    Close {
        /// The peer whose link to close.
        peer: ReplicaId,
        /// The reason for closing the link.
        reason: CloseReason,
    },
}

#[deprecated(note = "renamed to `RecordComparison`")]
#[doc(hidden)]
pub type Contained = RecordComparison;

#[deprecated(note = "renamed to `GossipHashes`")]
#[doc(hidden)]
pub type Hashes = GossipHashes;

#[deprecated(note = "renamed to `Confirmation`")]
#[doc(hidden)]
pub type Applied = Confirmation;

#[deprecated(note = "renamed to `Heartbeat`")]
#[doc(hidden)]
pub type Beat = Heartbeat;
