//! The replication core's inputs (events), outputs (effects) and peer-to-peer messages.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use sojourn_model::session::{Dot, Origin, Partition, ReplicaId, RetiredOrigins};
use sojourn_storage::engine::{ClockSkewCheckResult, DiskHighWaterMark, LogEntry, LogGap, LogPage, LogRange};

use super::{LeaseGrant, LeaseRequest, Topology};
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
        /// The ID of the new connection, which distinguishes it from earlier connections to the same peer.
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
    /// Replication was not notified of some local writes, for example because the notification queue
    /// overflowed. This node must exchange version vectors with its peers, so that they still receive those
    /// writes.
    CommitsSkipped,
    /// The storage engine has processed a batch of log entries from a peer.
    EntriesApplied {
        /// The peer that sent the batch.
        from: ReplicaId,
        /// The ID of the link on which the batch arrived.
        link: u64,
        /// The number of log entries in the batch, including those that the engine did not apply.
        taken: u64,
        /// The new log entries that this node must forward to the other replicas in its region. Empty unless
        /// the sender asked for the batch to be forwarded.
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
        message: PeerControlMessage,
    },
    /// The log read that [`Effect::ReadLog`] requested has completed.
    LogRead {
        /// The peer to which the log entries will be sent.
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
    #[deprecated(note = "ignored, because peers without these capabilities are rejected")]
    #[doc(hidden)]
    PeerCapabilitiesReported { peer: ReplicaId, lacks_lease_support: bool, supports_data_format_7: bool },
    /// Reports whether this node can dial a peer. Being connected does not imply this, because the peer may
    /// have dialed this node.
    OutboundConnectivityChanged {
        /// The peer that this node tries to dial.
        peer: ReplicaId,
        /// The ID of the existing replication link with the peer, at the time of the connection attempt. The
        /// event is ignored if that link has since closed.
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
pub enum PeerControlMessage {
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
    Hashes(SharedPartitionHashes),
    /// The sender's hash of the records in each partition that both nodes replicate. Gossip sends these
    /// hashes when the two nodes have equal version vectors but different records. An empty map means that
    /// the records now match.
    Digests(PartitionDigests),
    /// The sender's version vectors, from which the receiver determines what the sender lacks.
    Vectors {
        /// The writes that the sender has received, as one version vector per partition.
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
    /// Asks how far the sender must catch up in the partitions that it gains in a rebalancing. The receiver
    /// replies with its highest sequence numbers, once it has learned of that rebalancing.
    SyncRequest {
        /// The version of the new layout (assignment of partitions to nodes) that moves the requested
        /// partitions to the sender.
        layout_version: u64,
        /// The partitions to sync, in ascending order.
        partitions: Vec<Partition>,
    },
    /// The response to a `SyncRequest`. It lists the log entries that the requesting node must have to be in
    /// sync with the sender.
    SyncPoint {
        /// The `layout_version` of the `SyncRequest` that this message responds to.
        layout_version: u64,
        /// For each partition, the highest sequence number that the sender has received from each writer. The
        /// sender may still be missing entries with lower numbers.
        vectors: PartitionVectors,
    },
    /// Asks whether the receiver has any of the log entries in these ranges, which the sender is missing.
    GapsAsked(Vec<LogGap>),
    /// Responds to a `GapsAsked` query for missing log entries. Lists the ranges of entries that both nodes
    /// are missing.
    GapsShared(Vec<LogGap>),
    /// Reports the sender's highest sequence numbers in the shared partitions, so that the receiver can tell
    /// how stale its data is. Includes only the numbers that changed since the last report on this link. A
    /// heartbeat follows this message.
    Seen(PartitionVectors),
    /// A periodic message that shows liveness, and measures round-trip time and clock skew.
    Heartbeat(Heartbeat),
    /// Asks another node of the region for a lease, which permits the sender to serve Redis reads from its
    /// own copy.
    LeaseRequest(LeaseRequest),
    /// Grants or denies the receiver a lease: a time-limited permission to serve Redis reads from its own
    /// replica.
    LeaseGrant(LeaseGrant),
    /// Proposes to remove old node incarnations (origins) from the version vectors, and asks the receiver to
    /// vote.
    OriginRetirementProposal {
        /// Identifies this proposal to prune version vectors. The receiver copies the number into its vote.
        voting_round: u64,
        /// The past node incarnations to remove from each partition's version vector if the peers accept this
        /// proposal. The set is cumulative: it includes those that earlier proposals removed.
        retired_origins: RetiredOriginsByPartition,
    },
    /// The sender's vote on a proposal to prune the version vector entries that nodes used before they
    /// restarted.
    OriginRetirementVote {
        /// Identifies the proposal that this vote responds to. It is copied from the proposal.
        voting_round: u64,
        /// The partitions in which the sender votes against pruning old entries from the version vector,
        /// because its log entries differ from those that the proposing node expects.
        rejected_partitions: Vec<Partition>,
    },
    /// Announces that the sender has removed these old node incarnations (origins) from its version vectors.
    OriginsRetired(RetiredOriginsByPartition),
    /// Tells a restarted node the last synced log position that it reported before the restart. If the node's
    /// log now ends earlier, its disk was restored from an old snapshot.
    DiskPositionBeforeRestart(DiskHighWaterMark),
}

/// A hash of all records in each partition, by partition.
pub(crate) type PartitionDigests = BTreeMap<Partition, u128>;

/// The old node incarnations (origins) that each partition's version vector omits, because their writes have
/// reached every replica.
pub type RetiredOriginsByPartition = BTreeMap<Partition, RetiredOrigins>;

/// Hashes that let two nodes check cheaply whether their shared partitions are identical.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SharedPartitionHashes {
    /// A single hash over the sender's version vectors for all partitions that both nodes replicate. Equal
    /// hashes mean that both nodes have received the same writes.
    pub vectors: u128,
    /// One hash over all of the sender's records in the partitions that both the sender and the receiver
    /// store.
    pub digests: u128,
    /// Whether the two nodes' records differed at the last comparison. If so, the receiver must reply even if
    /// the records now match, so that the sender learns that the difference is gone.
    pub differed: bool,
}

/// A message in which a replica confirms that it has synced some writes to disk. It is sent to the node that
/// accepted those writes from a client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WriteConfirmation {
    /// The incarnation (restart counter) of the node that accepted the writes from a client, at the time that
    /// it accepted them.
    pub incarnation: u32,
    /// The partition and sequence number of each confirmed write.
    pub dots: Vec<(Partition, u64)>,
}

/// The payload of a heartbeat message. Fields in microseconds come from monotonic clocks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Heartbeat {
    /// When this heartbeat was sent, in microseconds on the sender's monotonic clock.
    pub sent_us: u64,
    /// The `sent_us` of the last heartbeat that the sender received, or 0 if it has received none. The
    /// receiver uses it to measure the round-trip time.
    pub echo_us: u64,
    /// How long the sender waited between receiving the peer's last heartbeat and sending this one, in
    /// microseconds.
    pub held_us: u64,
    /// The sender's wall clock in milliseconds since the Unix epoch, or 0 if not reported.
    pub wall_ms: u64,
    /// How far the sender has synced its write-ahead log to disk, as the number of the first unsynced block.
    /// It is 0 if the sender did not report it.
    pub first_log_block_not_fsynced: u64,
}

/// The reason why this node closes a link.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LocalLinkCloseReason {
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
        /// Whether the receiving peer must forward the log entries to the other replicas in its region.
        relay: bool,
    },
    /// Send a control message to a peer.
    Send {
        /// The peer that receives the message.
        to: ReplicaId,
        /// The control message to send.
        message: PeerControlMessage,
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
    /// All log entries have arrived for the partitions that rebalancing assigns to this node.
    ///
    /// The caller must now fetch any incomplete records, sync the data to disk, and report completion to the
    /// membership module. This effect repeats until the membership shows that report.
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
    /// Remove the entries for these old node incarnations from the version vectors. Every replica already has
    /// their writes.
    RetireOrigins(RetiredOriginsByPartition),
    /// Check whether this node's disk was restored from an old snapshot. The value is the disk's last write
    /// position that a peer saw before this node restarted. A disk that is now behind that position was
    /// rolled back.
    CheckDiskRollback(DiskHighWaterMark),
    /// Skip a range of log entries that every node has lost, so that the version vector can advance past
    /// them.
    PassOver(LogGap),
    /// Set the time until which this node's local data is recent enough to serve requests.
    AllowServingRequestsUntil {
        /// The monotonic time after which this node's data may be too stale to serve client requests. See
        /// [`super::ReplicationCore::may_serve_local_data_until`].
        serve_until: Duration,
    },
    /// Block local writes while the region's replicas catch up.
    ThrottleWrites {
        /// The monotonic time until which writes are blocked. Zero unblocks them.
        until: Duration,
    },
    /// Notify the storage engine of the new result of the clock skew check, which determines whether this
    /// node's wall clock can be trusted.
    Clock(ClockSkewCheckResult),
    /// Close the link to a peer. The link may be reopened later.
    Close {
        /// The peer whose link to close.
        peer: ReplicaId,
        /// The reason for closing the link.
        reason: LocalLinkCloseReason,
    },
}
