//! The replication core's inputs (events), outputs (effects) and peer-to-peer messages.

use std::sync::Arc;
use std::time::Duration;

use sojourn_model::session::{Dot, Origin, Partition, ReplicaId};
use sojourn_storage::engine::{ClockVerdict, DiskWatermark, Gap, LogEntry, LogPage, LogRange};

use super::{LeaseGrant, LeaseRequest, PartitionDigests, RetiredOriginsByPartition, Topology};
use crate::vectors::PartitionVectors;

/// An input to the replication core.
#[derive(Debug)]
pub enum Event {
    /// The cluster's membership, or the assignment of partitions to nodes, has changed.
    Topology(Topology),
    /// A link has opened and completed its handshake. It replaces any older link to the same peer.
    Connected {
        /// The peer's replica ID and current incarnation (a number that increases with each restart).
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
    /// This node has committed new client writes, which must be pushed to its peers.
    Committed(Vec<Arc<LogEntry>>),
    /// The core missed some local writes, for example because the queue that reports them overflowed. The
    /// core must exchange version vectors with its peers, so that they still receive those writes.
    CommitsSkipped,
    /// The storage engine has processed a batch of log entries from a peer.
    EntriesApplied {
        /// The peer that sent the batch.
        from: ReplicaId,
        /// The ID of the link on which the batch arrived.
        link: u64,
        /// The number of log entries in the batch, including those that the engine did not apply.
        taken: u64,
        /// The new entries that this node must forward to the other replicas in its region. Empty unless the
        /// sender asked this node to relay the batch.
        pass_on: Vec<Arc<LogEntry>>,
    },
    /// This node has synced the listed replicated writes to disk, and must now confirm that to the nodes that
    /// wrote them.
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
        /// The log entries that were read, and the last sequence number that was reached in each requested
        /// range.
        page: LogPage,
    },
    /// The transfer that [`Effect::StartTransfer`] requested has finished or failed.
    TransferEnded {
        /// The partition that was being transferred.
        partition: Partition,
        /// The IDs of the newest writes that the transfer delivered, which are now merged and synced to disk.
        /// `None` if the transfer failed.
        brought: Option<Vec<(Partition, Dot)>>,
    },
    /// The comparison that [`Effect::CompareRecords`] requested has finished, with one result per partition.
    RecordsCompared(Vec<(Partition, RecordComparisonOutcome)>),
    /// Reports which features a connecting peer's release supports. The caller delivers this event before
    /// [`Self::Connected`].
    PeerCapabilitiesReported {
        /// The peer that is connecting.
        peer: ReplicaId,
        /// Whether the peer runs an older release that does not support read leases for Redis keys.
        lacks_lease_support: bool,
        /// Whether the peer's release supports the recovery protocol. That protocol prunes old node
        /// incarnations from version vectors, transfers only the records that differ, and detects disk
        /// rollbacks.
        supports_recovery_protocol: bool,
    },
    /// Reports whether this node can open connections to a peer. An open link is no proof, because the peer
    /// may have opened it.
    OutboundConnectivityChanged {
        /// The peer that this node tries to dial.
        peer: ReplicaId,
        /// The ID of the replication link that was open while this node tried to dial the peer. The core
        /// ignores the event if that link has since closed.
        link_id: u64,
        /// Whether an outgoing connection to the peer has succeeded.
        is_dialable: bool,
    },
    /// Reports whether this node is serving requests. Only a serving node may become the owner that commits a
    /// partition's Redis writes.
    ServingStatusChanged(bool),
    /// A client is reading or writing Redis keys on this node. The node must keep renewing its leases, which
    /// permit it to serve those keys from its own copy.
    ReadLeasesNeeded,
    /// The timer that was set for [`super::ReplicationCore::next_tick_at`] has fired, so the core runs its
    /// periodic work.
    Tick,
}

/// The result of checking whether a replica has all of this node's records of a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RecordComparisonOutcome {
    /// The other replica has all the data that this node stores for the partition.
    Whole,
    /// The given replica lacks some of this node's data.
    Not(ReplicaId),
    /// The comparison could not be completed, because no replica responded or the local records could not be
    /// read.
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
    /// Confirms that the sender has applied the listed writes and synced them to disk. The receiver is the
    /// node that originally accepted the writes.
    Applied(WriteConfirmation),
    /// Starts a gossip exchange. It carries hashes of the sender's version vectors and records, which the
    /// receiver compares with its own.
    Hashes(GossipHashes),
    /// A hash of the sender's records in each partition that both nodes replicate. It is sent when gossip
    /// finds equal version vectors. It is empty if the two nodes' records are equal too.
    Digests(PartitionDigests),
    /// The sender's version vectors, from which the receiver determines what the sender lacks.
    Vectors {
        /// One version vector per partition.
        vectors: PartitionVectors,
        /// Whether the receiver must reply with its own version vectors.
        reply_wanted: bool,
    },
    /// The sender's log no longer has the entries that the receiver lacks in these partitions. The receiver
    /// must request a copy of the records instead.
    LogTruncated(Vec<Partition>),
    /// Announces the version of the newest layout (assignment of partitions to nodes) that the sender knows.
    /// Earlier messages on this link were sent before the sender knew that layout.
    LayoutVersion(u64),
    /// Requests the receiver's highest sequence numbers in partitions that are moving to the sender. The
    /// receiver responds only once it knows the new assignment of partitions.
    SyncRequest {
        /// The version of the layout (assignment of partitions to nodes) under which the sender gains the
        /// partitions.
        layout_version: u64,
        /// The partitions to sync, in ascending order.
        partitions: Vec<Partition>,
    },
    /// The response to a `SyncRequest`. It lists the log entries that the requesting node must have to be in
    /// sync with the sender.
    SyncPoint {
        /// The `layout_version` of the `SyncRequest` that this message responds to.
        layout_version: u64,
        /// The sender's highest sequence numbers in each partition, even if it is missing some earlier
        /// entries.
        vectors: PartitionVectors,
    },
    /// Asks whether the receiver has any of the log entries in these ranges, which the sender is missing.
    GapsAsked(Vec<Gap>),
    /// The response to `GapsAsked`. It lists those of the queried log ranges that the sender is missing too.
    GapsShared(Vec<Gap>),
    /// Reports the sender's highest sequence numbers in the shared partitions, so that the receiver can tell
    /// how stale its data is. Includes only the numbers that changed since the last report on this link. A
    /// heartbeat follows this message.
    Seen(PartitionVectors),
    /// A periodic message that shows liveness, and measures round-trip time and clock skew.
    Heartbeat(Heartbeat),
    /// Asks another node of the region for a lease, which permits the sender to serve Redis reads from its
    /// own copy.
    LeaseRequest(LeaseRequest),
    /// The response to a lease request.
    LeaseGrant(LeaseGrant),
    /// Proposes to remove past runs of nodes (origins) from the version vectors, and asks the receiver to
    /// vote.
    OriginRetirementProposal {
        /// The number of this voting round. The receiver repeats it in its vote.
        round: u64,
        /// The old node incarnations to remove from each partition's version vector if the vote passes.
        /// Includes those that earlier votes removed.
        retired_origins: RetiredOriginsByPartition,
    },
    /// The sender's vote on a proposal to remove past runs of nodes (origins) from the version vectors.
    OriginRetirementVote {
        /// The number of the voting round, copied from the proposal.
        round: u64,
        /// The partitions for which the sender votes against the proposal. In these partitions, the sender
        /// does not have exactly the log entries that the proposal expects.
        rejected_partitions: Vec<Partition>,
    },
    /// Announces that the sender has removed these past runs of nodes (origins) from its version vectors.
    OriginsRetired(RetiredOriginsByPartition),
    /// Tells a restarted node how far it had written its disk before the restart, as the sender remembers it.
    /// If the node's disk is now behind that position, it was restored from an old snapshot.
    DiskWatermarkBeforeRestart(DiskWatermark),
}

/// Hashes that let two nodes check cheaply whether their shared partitions are identical.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GossipHashes {
    /// A hash of the sender's version vectors for the partitions that both nodes replicate.
    pub vectors: u128,
    /// A combined hash of the sender's records in the partitions that both nodes replicate.
    pub digests: u128,
    /// Whether the two nodes' records differed at the last comparison. If so, the receiver must reply even if
    /// the records now match, so that the sender learns that the difference is gone.
    pub differed: bool,
}

/// A message in which a replica confirms that it has synced some writes to disk. It is sent to the node that
/// accepted those writes from a client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WriteConfirmation {
    /// The incarnation (restart number) that the receiver had when it accepted the confirmed writes.
    pub incarnation: u32,
    /// The partition and sequence number of each confirmed write.
    pub dots: Vec<(Partition, u64)>,
}

/// The payload of a heartbeat message. Fields in microseconds come from monotonic clocks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Heartbeat {
    /// The send time on the sender's monotonic clock, in microseconds.
    pub sent_us: u64,
    /// The `sent_us` of the last heartbeat that the sender received, or 0 if it has received none. The
    /// receiver uses it to measure the round-trip time.
    pub echo_us: u64,
    /// How long the sender waited between receiving the peer's last heartbeat and sending this one, in
    /// microseconds.
    pub held_us: u64,
    /// The sender's wall clock in milliseconds since the Unix epoch, or 0 if not reported.
    pub wall_ms: u64,
    /// The number of the first log block that the sender has not yet synced to disk, or 0 if not reported.
    pub first_unsynced_log_block: u64,
}

/// The reason why this node closes a link.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CloseReason {
    /// No message arrived within the heartbeat timeout.
    Silent,
    /// This process was suspended for so long that the messages queued on the link are stale.
    LocalProcessPaused,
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
        /// All ranges of log entries that the peer still lacks.
        missing_ranges: Vec<LogRange>,
        /// The approximate maximum size of the entries to read, in bytes.
        bytes_max: usize,
    },
    /// Request a partition's records from a peer, then report [`Event::TransferEnded`].
    StartTransfer {
        /// The peer to copy the records from.
        from: ReplicaId,
        /// The partition to transfer.
        partition: Partition,
    },
    /// Complete the sync of the partitions that rebalancing assigns to this node, now that all their log
    /// entries have arrived. The caller must fetch any incomplete records, make the data durable, and report
    /// the sync to the membership module. The core repeats this effect until the membership records the sync.
    Synced {
        /// The version of the layout (assignment of partitions to nodes) under which this node gains the
        /// partitions.
        layout_version: u64,
        /// The partitions that were synced.
        partitions: Vec<Partition>,
    },
    /// Check that another replica has all of this node's records in these partitions, which have moved to
    /// other nodes. Then report [`Event::RecordsCompared`].
    CompareRecords(Vec<Partition>),
    /// Delete the local data of these partitions, which have moved to other nodes.
    Release(Vec<Partition>),
    /// Remove these past runs of nodes (origins) from the version vectors, because their writes have reached
    /// every replica.
    RetireOrigins(RetiredOriginsByPartition),
    /// Check whether this node's disk was restored from an old snapshot. The value is how far this node had
    /// written its disk before it restarted, as a peer remembers it.
    CheckDiskRollback(DiskWatermark),
    /// Skip a range of missing log entries that no node has anymore, so that the version vector can advance.
    PassOver(Gap),
    /// Set the time until which this node's local data is recent enough to serve requests.
    SetServingDeadline {
        /// The monotonic time at which the node must stop serving, as
        /// [`super::ReplicationCore::serving_deadline`] returns it.
        until: Duration,
    },
    /// Block local writes while the region's replicas catch up.
    ThrottleWrites {
        /// The monotonic time until which writes are blocked. Zero unblocks them.
        until: Duration,
    },
    /// Notify the storage engine of the new result of the clock skew check, which determines whether this
    /// node's wall clock can be trusted.
    Clock(ClockVerdict),
    /// Close the link to a peer. The link may be reopened later.
    Close {
        /// The peer whose link to close.
        peer: ReplicaId,
        /// The reason for closing the link.
        reason: CloseReason,
    },
}

#[deprecated(note = "renamed to `RecordComparisonOutcome`")]
#[doc(hidden)]
pub type Contained = RecordComparisonOutcome;

#[deprecated(note = "renamed to `GossipHashes`")]
#[doc(hidden)]
pub type Hashes = GossipHashes;

#[deprecated(note = "renamed to `WriteConfirmation`")]
#[doc(hidden)]
pub type Applied = WriteConfirmation;

#[deprecated(note = "renamed to `Heartbeat`")]
#[doc(hidden)]
pub type Beat = Heartbeat;
