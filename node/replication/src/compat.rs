//! Deprecated names from earlier releases. Each public module re-exports its namesake here.

#![allow(deprecated, reason = "deprecated items refer to each other")]

pub(crate) mod root {
    use std::collections::BTreeMap;
    use std::future::Future;
    use std::sync::Arc;
    use std::time::Duration;

    use bytes::Bytes;
    use sojourn_base::security::PeerIdentity;
    use sojourn_membership::{Membership, MembershipWatch};
    use sojourn_model::placement::RegionReplicas;
    use sojourn_model::session::{
        Dot, Key, Origin, Partition, ReplicaId, SessionIdSecretHash, SessionView, VersionVector,
    };
    use sojourn_proto::replication::v1 as pb;
    use sojourn_storage::engine::WritesInPeerRecords;

    use crate::core::{Event, PeerControlMessage, RecordComparisonOutcome};
    use crate::{
        AckShortfall, ApplyBatchOutcome, CommittedEntries, ConfirmationTracker, Consistency, FetchError,
        FetchScope, ForwardError, HandoverProgress, IncomingBatch, IncomingTransfer, LookupMiss,
        OutgoingTransfer, PeerRecord, PeerRejection, PubSubBroadcast, RECORDS_REPAIRED_PER_FETCH_MAX,
        ReadQuorumNotReached, RecordWithVersionVectors, RegionConnectivity, RegionWriteReplicationStatus,
        RemoteSessionLookupService, Replica, ReplicaError, ReplicaResponseTracker, Replication,
        ReplicationStatusByRegion, UnconfirmedSessionRejection, authenticate_calling_node,
        await_replica_response, build_caller_identity, build_hello_frame, check_if_rejection_may_be_outdated,
        compare_records_with_nearest_replica, compute_replication_status_by_region, decode_fetch_response,
        expire_idle_sessions, group_keys_by_partition, read_from_quorum,
        repair_incomplete_records_in_partition, repair_lost_or_incomplete_records, replicas_nearest_first,
        required_replica_counts, serve_fetch_request, wait_for_replicas_to_confirm_write,
    };

    #[doc(hidden)]
    pub use crate::KeysToCheckSubscription as KeysToAsk;
    #[doc(hidden)]
    pub use crate::LocalWriteSubscription as Commits;
    #[doc(hidden)]
    pub use crate::MembershipReporter as SyncReports;
    #[doc(hidden)]
    pub use crate::RemoteSessionLookupClient as Peers;

    #[deprecated(note = "renamed to `ConfirmationTracker`")]
    #[doc(hidden)]
    pub type Acks = ConfirmationTracker;

    #[deprecated(note = "renamed to `ApplyBatchOutcome`")]
    #[doc(hidden)]
    pub type AppliedBatch = ApplyBatchOutcome;

    #[deprecated(note = "renamed to `PubSubBroadcast`")]
    #[doc(hidden)]
    pub type Broadcast = PubSubBroadcast;

    #[deprecated(note = "renamed to `RegionConnectivity`")]
    #[doc(hidden)]
    pub type Company = RegionConnectivity;

    #[deprecated(note = "renamed to `ReplicationStatusByRegion`")]
    #[doc(hidden)]
    pub type Coverage = ReplicationStatusByRegion;

    #[deprecated(note = "renamed to `UnconfirmedSessionRejection`")]
    #[doc(hidden)]
    pub type Doubt = UnconfirmedSessionRejection;

    #[deprecated(note = "renamed to `PeerRecord`")]
    #[doc(hidden)]
    pub type Fetched = PeerRecord;

    #[deprecated(note = "renamed to `RecordWithVersionVectors`")]
    #[doc(hidden)]
    pub type FullState = RecordWithVersionVectors;

    #[deprecated(note = "renamed to `HandoverProgress`")]
    #[doc(hidden)]
    pub type Handover = HandoverProgress;

    #[deprecated(note = "renamed to `RemoteSessionLookupService`")]
    #[doc(hidden)]
    pub type Lookups = RemoteSessionLookupService;

    #[deprecated(note = "renamed to `CommittedEntries`")]
    #[doc(hidden)]
    pub type NewEntries = CommittedEntries;

    #[deprecated(note = "renamed to `ReplicaResponseTracker`")]
    #[doc(hidden)]
    pub type Poll = ReplicaResponseTracker;

    #[deprecated(note = "renamed to `ReadQuorumNotReached`")]
    #[doc(hidden)]
    pub type ReadShortfall = ReadQuorumNotReached;

    #[deprecated(note = "renamed to `PeerRejection`")]
    #[doc(hidden)]
    pub type Refusal = PeerRejection;

    #[deprecated(note = "renamed to `RegionWriteReplicationStatus`")]
    #[doc(hidden)]
    pub type RegionCoverage = RegionWriteReplicationStatus;

    #[deprecated(note = "renamed to `RegionWriteReplicationStatus`")]
    #[doc(hidden)]
    pub type RegionSpread = RegionWriteReplicationStatus;

    #[deprecated(note = "renamed to `ReplicationStatusByRegion`")]
    #[doc(hidden)]
    pub type Spread = ReplicationStatusByRegion;

    #[deprecated(note = "renamed to `IncomingBatch`")]
    #[doc(hidden)]
    pub type Taking = IncomingBatch;

    #[deprecated(note = "renamed to `IncomingTransfer`")]
    #[doc(hidden)]
    pub type TransferIn<'a> = IncomingTransfer<'a>;

    #[deprecated(note = "renamed to `OutgoingTransfer`")]
    #[doc(hidden)]
    pub type TransferOut = OutgoingTransfer;

    #[deprecated(note = "renamed to `LookupMiss`")]
    #[doc(hidden)]
    pub type Unknown = LookupMiss;

    #[deprecated(note = "renamed to `FetchScope`")]
    #[doc(hidden)]
    pub type Wanted = FetchScope;

    #[deprecated(note = "renamed to `RECORDS_REPAIRED_PER_FETCH_MAX`")]
    #[doc(hidden)]
    pub const COMPLETED_KEYS_MAX: usize = RECORDS_REPAIRED_PER_FETCH_MAX;

    #[deprecated(note = "renamed to `serve_fetch_request`")]
    #[doc(hidden)]
    pub async fn answer(
        replica: &dyn Replica,
        membership: &MembershipWatch,
        keys: Vec<Key>,
        scope: FetchScope,
        bytes_max: usize,
    ) -> Result<pb::FetchResponse, ReplicaError> {
        serve_fetch_request(replica, membership, keys, scope, bytes_max).await
    }

    #[deprecated(note = "renamed to `group_keys_by_partition`")]
    #[doc(hidden)]
    pub fn by_partition(membership: &MembershipWatch, keys: Vec<Key>) -> BTreeMap<Partition, Vec<Key>> {
        group_keys_by_partition(membership, keys)
    }

    #[deprecated(note = "renamed to `build_caller_identity`")]
    #[doc(hidden)]
    pub fn caller(membership: &Membership, me: Origin) -> pb::Caller {
        build_caller_identity(membership, me)
    }

    #[deprecated(note = "renamed to `authenticate_calling_node`")]
    #[doc(hidden)]
    pub fn check_caller(
        membership: &Membership,
        me: ReplicaId,
        caller: Option<&pb::Caller>,
        identity: &PeerIdentity,
    ) -> Result<Origin, PeerRejection> {
        authenticate_calling_node(membership, me, caller, identity)
    }

    #[deprecated(note = "renamed to `compare_records_with_nearest_replica`")]
    #[doc(hidden)]
    pub async fn compare_records<FetchFuture: Future<Output = Option<(u64, Vec<PeerRecord>)>>>(
        replica: &dyn Replica,
        membership: &MembershipWatch,
        me: ReplicaId,
        partitions: Vec<Partition>,
        fetch_from: impl Fn(ReplicaId, Vec<Key>) -> FetchFuture,
    ) -> Vec<(Partition, RecordComparisonOutcome)> {
        compare_records_with_nearest_replica(replica, membership, me, partitions, fetch_from).await
    }

    #[deprecated(note = "renamed to `repair_lost_or_incomplete_records`")]
    #[doc(hidden)]
    pub async fn complete<FetchFuture: Future<Output = Option<(u64, Vec<PeerRecord>)>>>(
        engine: &dyn Replica,
        partition: Partition,
        missing: Vec<Key>,
        replicas: Vec<ReplicaId>,
        fetch_from: impl Fn(ReplicaId, Vec<Key>) -> FetchFuture,
    ) -> (Vec<Key>, Vec<ReplicaId>) {
        repair_lost_or_incomplete_records(engine, partition, missing, replicas, fetch_from).await
    }

    #[deprecated(note = "renamed to `repair_incomplete_records_in_partition`")]
    #[doc(hidden)]
    pub async fn complete_all<Completed: Future<Output = (Vec<Key>, Vec<ReplicaId>)>>(
        replica: &dyn Replica,
        membership: &Membership,
        me: ReplicaId,
        partition: Partition,
        complete: impl Fn(Vec<Key>) -> Completed,
    ) -> Result<(), String> {
        repair_incomplete_records_in_partition(replica, membership, me, partition, complete).await
    }

    #[deprecated(note = "renamed to `compute_replication_status_by_region`")]
    #[doc(hidden)]
    pub fn coverage(
        me: Origin,
        membership: &Membership,
        partition: Partition,
        vector: &VersionVector,
        acks: &ConfirmationTracker,
        is_known_to_hold: impl Fn(ReplicaId) -> bool,
    ) -> ReplicationStatusByRegion {
        compute_replication_status_by_region(me, membership, partition, vector, acks, is_known_to_hold)
    }

    #[deprecated(note = "renamed to `check_if_rejection_may_be_outdated`")]
    #[doc(hidden)]
    pub fn doubt(
        record: Option<&SessionView<'_>>,
        presented: &SessionIdSecretHash,
        now_ms: u64,
        policy_deadline_ms: impl Fn(u64) -> Option<u64>,
    ) -> Option<UnconfirmedSessionRejection> {
        check_if_rejection_may_be_outdated(record, presented, now_ms, policy_deadline_ms)
    }

    #[deprecated(note = "renamed to `read_from_quorum`")]
    #[doc(hidden)]
    pub async fn gather<FetchFuture: Future<Output = Option<(u64, Vec<PeerRecord>)>>>(
        membership: MembershipWatch,
        me: ReplicaId,
        partition: Partition,
        level: Consistency,
        timeout: Duration,
        fetch_from: impl Fn(ReplicaId) -> FetchFuture,
    ) -> Result<Vec<PeerRecord>, ReadQuorumNotReached> {
        read_from_quorum(membership, me, partition, level, timeout, fetch_from).await
    }

    #[deprecated(note = "renamed to `build_hello_frame`")]
    #[doc(hidden)]
    pub fn hello(membership: &Membership, me: Origin) -> pb::Frame {
        build_hello_frame(membership, me)
    }

    #[deprecated(note = "renamed to `expire_idle_sessions`")]
    #[doc(hidden)]
    pub async fn lapse_idle<FetchFuture: Future<Output = Option<(u64, Vec<PeerRecord>)>>>(
        engine: &dyn Replica,
        membership: &MembershipWatch,
        me: ReplicaId,
        keys: Vec<Key>,
        timeout: Duration,
        fetch_heads: impl Fn(ReplicaId, Vec<Key>) -> FetchFuture,
    ) -> usize {
        expire_idle_sessions(engine, membership, me, keys, timeout, fetch_heads).await
    }

    #[deprecated(note = "renamed to `replicas_nearest_first`")]
    #[doc(hidden)]
    pub fn nearest_first(membership: &Membership, me: ReplicaId, partition: Partition) -> Vec<ReplicaId> {
        replicas_nearest_first(membership, me, partition)
    }

    #[deprecated(note = "renamed to `required_replica_counts`")]
    #[doc(hidden)]
    pub fn needed(level: Consistency, region: &str, replicas: &RegionReplicas) -> BTreeMap<String, usize> {
        required_replica_counts(level, region, replicas)
    }

    #[deprecated(note = "renamed to `decode_fetch_response`")]
    #[doc(hidden)]
    pub fn read_answer(
        from: ReplicaId,
        keys: &[Key],
        response: pb::FetchResponse,
        partition_of: impl Fn(Key) -> Partition,
    ) -> Result<(u64, Vec<PeerRecord>), FetchError> {
        decode_fetch_response(from, keys, response, partition_of)
    }

    #[deprecated(note = "renamed to `compute_replication_status_by_region`")]
    #[doc(hidden)]
    pub fn spread(
        me: Origin,
        membership: &Membership,
        partition: Partition,
        vector: &VersionVector,
        acks: &ConfirmationTracker,
        is_known_to_hold: impl Fn(ReplicaId) -> bool,
    ) -> ReplicationStatusByRegion {
        compute_replication_status_by_region(me, membership, partition, vector, acks, is_known_to_hold)
    }

    #[deprecated(note = "renamed to `await_replica_response`")]
    #[doc(hidden)]
    pub async fn unless_silent<T>(is_linked: bool, response: impl Future<Output = Option<T>>) -> Option<T> {
        await_replica_response(is_linked, response).await
    }

    #[deprecated(note = "renamed to `wait_for_replicas_to_confirm_write`")]
    #[doc(hidden)]
    pub async fn wait_acks(
        acks: &ConfirmationTracker,
        membership: &MembershipWatch,
        (partition, dot): (Partition, Dot),
        level: Consistency,
        timeout: Duration,
        linked: impl Fn() -> Vec<ReplicaId>,
    ) -> Result<(), AckShortfall> {
        wait_for_replicas_to_confirm_write(acks, membership, (partition, dot), level, timeout, linked).await
    }

    impl ConfirmationTracker {
        #[deprecated(note = "renamed to `record_peer_message`")]
        #[doc(hidden)]
        pub fn hear(&self, me: Origin, from: ReplicaId, message: &PeerControlMessage) {
            self.record_peer_message(me, from, message)
        }

        #[deprecated(note = "renamed to `wait_for_consistency_level`")]
        #[doc(hidden)]
        pub async fn wait_level(
            &self,
            partition: Partition,
            dot: Dot,
            level: Consistency,
            membership: MembershipWatch,
            timeout: Duration,
        ) -> Result<(), AckShortfall> {
            self.wait_for_consistency_level(partition, dot, level, membership, timeout).await
        }
    }

    impl ForwardError {
        #[deprecated(note = "renamed to `is_safe_to_retry`")]
        #[doc(hidden)]
        pub fn is_unsent(&self) -> bool {
            self.is_safe_to_retry()
        }
    }

    impl IncomingBatch {
        #[deprecated(note = "renamed to `into_event_and_confirmations`")]
        #[doc(hidden)]
        pub fn done(
            self,
            from: ReplicaId,
            link: u64,
            applied: ApplyBatchOutcome,
        ) -> (Event, Vec<(Partition, Dot)>) {
            self.into_event_and_confirmations(from, link, applied)
        }
    }

    impl LookupMiss {
        #[deprecated(note = "renamed to `exclude_regions_without_session`")]
        #[doc(hidden)]
        pub fn but_for(self, has_nothing: impl Fn(&str) -> bool) -> Self {
            self.exclude_regions_without_session(has_nothing)
        }
    }

    impl OutgoingTransfer {
        #[deprecated(note = "renamed to `next_chunk`")]
        #[doc(hidden)]
        pub async fn next(&mut self) -> Result<Option<pb::TransferChunk>, ReplicaError> {
            self.next_chunk().await
        }
    }

    impl PeerRecord {
        #[deprecated(note = "renamed to `into_record_and_included_writes`")]
        #[doc(hidden)]
        pub fn into_state(self) -> Option<(Bytes, WritesInPeerRecords)> {
            self.into_record_and_included_writes()
        }
    }

    impl RemoteSessionLookupService {
        #[deprecated(note = "renamed to `look_up_unknown_or_expired_session`")]
        #[doc(hidden)]
        pub async fn ask<CheckFuture: Future<Output = Option<UnconfirmedSessionRejection>>>(
            self: &Arc<Self>,
            id: (Key, SessionIdSecretHash),
            timeout: Duration,
            check_denial: impl Fn() -> CheckFuture,
        ) -> Result<(), LookupMiss> {
            self.look_up_unknown_or_expired_session(id, timeout, check_denial).await
        }

        #[deprecated(note = "renamed to `repair_incomplete_record`")]
        #[doc(hidden)]
        pub async fn complete<CheckFuture: Future<Output = bool>>(
            self: &Arc<Self>,
            id: (Key, SessionIdSecretHash),
            timeout: Duration,
            is_partial: impl Fn() -> CheckFuture,
        ) {
            self.repair_incomplete_record(id, timeout, is_partial).await
        }

        #[deprecated(note = "renamed to `reason_to_skip_lookup`")]
        #[doc(hidden)]
        pub fn known(&self, id: &(Key, SessionIdSecretHash)) -> Option<LookupMiss> {
            self.reason_to_skip_lookup(id)
        }
    }

    impl ReplicaResponseTracker {
        #[deprecated(note = "renamed to `record_response`")]
        #[doc(hidden)]
        pub fn hear(&mut self, replica: ReplicaId, has_responded: bool) {
            self.record_response(replica, has_responded)
        }

        #[deprecated(note = "renamed to `miss_reason_if_finished`")]
        #[doc(hidden)]
        pub fn outcome(&self) -> Option<LookupMiss> {
            self.miss_reason_if_finished()
        }

        #[deprecated(note = "renamed to `outcome_so_far`")]
        #[doc(hidden)]
        pub fn so_far(&self) -> LookupMiss {
            self.outcome_so_far()
        }

        #[deprecated(note = "renamed to `outcome_if_no_replica_queried`")]
        #[doc(hidden)]
        pub fn unasked(&self) -> LookupMiss {
            self.outcome_if_no_replica_queried()
        }

        #[deprecated(note = "renamed to `pending_replicas`")]
        #[doc(hidden)]
        pub fn waiting(&self) -> impl Iterator<Item = ReplicaId> {
            self.pending_replicas()
        }
    }

    impl Replication {
        /// Returns empty bytes if `replica` has no such record, and `None` if it cannot return all of it.
        #[deprecated(note = "use `fetch_from_all_replicas`")]
        #[doc(hidden)]
        pub async fn fetch_record(&self, replica: ReplicaId, key: Key) -> Option<Bytes> {
            let fetched = self.context.fetch_single_record(replica, key).await?.1.pop()?;
            fetched.state.or_else(|| (!fetched.held_in_part).then(Bytes::new))
        }

        #[deprecated(note = "renamed to `replication_status_by_region`")]
        #[doc(hidden)]
        pub fn coverage(&self, partition: Partition, vector: &VersionVector) -> ReplicationStatusByRegion {
            self.replication_status_by_region(partition, vector)
        }

        #[deprecated(note = "renamed to `replication_status_by_region`")]
        #[doc(hidden)]
        pub fn spread(&self, partition: Partition, vector: &VersionVector) -> Spread {
            self.replication_status_by_region(partition, vector)
        }

        #[deprecated(note = "renamed to `wait_until_writes_are_replicated`")]
        #[doc(hidden)]
        pub async fn wait_coverage(
            &self,
            partition: Partition,
            vector: &VersionVector,
            is_wanted: &(dyn Fn(&ReplicationStatusByRegion) -> bool + Sync),
            timeout: Duration,
        ) -> ReplicationStatusByRegion {
            self.wait_until_writes_are_replicated(partition, vector, is_wanted, timeout).await
        }

        #[deprecated(note = "use `wait_until_writes_are_replicated`")]
        #[doc(hidden)]
        pub async fn wait_spread(
            &self,
            partition: Partition,
            vector: &VersionVector,
            is_wanted: impl Fn(&Spread) -> bool,
            timeout: Duration,
        ) -> Spread {
            self.wait_for_replication_status(partition, vector, is_wanted, timeout).await
        }
    }

    impl<'a> IncomingTransfer<'a> {
        #[deprecated(note = "renamed to `merge_chunk`")]
        #[doc(hidden)]
        pub async fn take(
            &self,
            chunk: pb::TransferChunk,
        ) -> Result<Option<Vec<(Partition, Dot)>>, FetchError> {
            self.merge_chunk(chunk).await
        }
    }
}

pub(crate) mod batch {
    use crate::batch::{BatchCodecParams, LogBatchDecoder, LogBatchEncoder};

    #[deprecated(note = "renamed to `BatchCodecParams`")]
    #[doc(hidden)]
    pub type BatchContext = BatchCodecParams;

    #[deprecated(note = "renamed to `LogBatchDecoder`")]
    #[doc(hidden)]
    pub type Decoder = LogBatchDecoder;

    #[deprecated(note = "renamed to `LogBatchEncoder`")]
    #[doc(hidden)]
    pub type Encoder = LogBatchEncoder;
}

pub(crate) mod core {
    use std::collections::BTreeMap;
    use std::sync::Arc;
    use std::time::Duration;

    use sojourn_base::env::{ClockReading, StdRng};
    use sojourn_model::placement::RegionReplicas;
    use sojourn_model::session::{Origin, Partition, ReplicaId, VersionVector};
    use sojourn_storage::engine::LogEntry;

    use crate::core::{
        Effect, Event, Heartbeat, LocalLinkCloseReason, LocalStorageView, PeerControlMessage,
        RecordComparisonOutcome, ReplicationCore, SharedPartitionHashes, Topology, WallClockSanityLimits,
        WriteConfirmation,
    };
    use crate::{HandoverProgress, PeerState, RegionConnectivity};

    #[doc(hidden)]
    pub use crate::Company;
    #[doc(hidden)]
    pub use crate::Handover;
    #[doc(hidden)]
    pub use crate::core::LocalStorageView as Held;

    #[deprecated(note = "renamed to `WriteConfirmation`")]
    #[doc(hidden)]
    pub type Applied = WriteConfirmation;

    #[deprecated(note = "renamed to `Heartbeat`")]
    #[doc(hidden)]
    pub type Beat = Heartbeat;

    #[deprecated(note = "renamed to `WallClockSanityLimits`")]
    #[doc(hidden)]
    pub type ClockBounds = WallClockSanityLimits;

    #[deprecated(note = "renamed to `LocalLinkCloseReason`")]
    #[doc(hidden)]
    pub type CloseReason = LocalLinkCloseReason;

    #[deprecated(note = "renamed to `RecordComparisonOutcome`")]
    #[doc(hidden)]
    pub type Contained = RecordComparisonOutcome;

    #[deprecated(note = "renamed to `ReplicationCore`")]
    #[doc(hidden)]
    pub type Core = ReplicationCore;

    #[deprecated(note = "renamed to `SharedPartitionHashes`")]
    #[doc(hidden)]
    pub type Hashes = SharedPartitionHashes;

    #[deprecated(note = "renamed to `PeerControlMessage`")]
    #[doc(hidden)]
    pub type Message = PeerControlMessage;

    #[deprecated(note = "use `LogPage`")]
    #[doc(hidden)]
    #[derive(Debug)]
    pub enum LogRead {
        Entries(Vec<Arc<LogEntry>>),
        Truncated,
    }

    impl ReplicationCore {
        #[deprecated(note = "renamed to `region_connectivity`")]
        #[doc(hidden)]
        pub fn company(&mut self, now: Duration) -> RegionConnectivity {
            self.region_connectivity(now)
        }

        #[deprecated(note = "renamed to `handle_event`")]
        #[doc(hidden)]
        pub fn handle(
            &mut self,
            event: Event,
            now: ClockReading,
            local_state: &dyn LocalStorageView,
            rng: &mut StdRng,
        ) -> Vec<Effect> {
            self.handle_event(event, now, local_state, rng)
        }

        #[deprecated(note = "renamed to `handover_progress`")]
        #[doc(hidden)]
        pub fn handover(&self, local_state: &dyn LocalStorageView) -> HandoverProgress {
            self.handover_progress(local_state)
        }

        #[deprecated(note = "renamed to `is_peer_known_to_have_entries`")]
        #[doc(hidden)]
        pub fn is_known_to_hold(
            &self,
            peer: ReplicaId,
            partition: Partition,
            wanted: &VersionVector,
        ) -> bool {
            self.is_peer_known_to_have_entries(peer, partition, wanted)
        }

        #[deprecated(note = "renamed to `peer_states`")]
        #[doc(hidden)]
        pub fn peers(&self, now: Duration, local_state: &dyn LocalStorageView) -> Vec<PeerState> {
            self.peer_states(now, local_state)
        }

        #[deprecated(note = "renamed to `round_trip_time`")]
        #[doc(hidden)]
        pub fn round_trip(&self, peer: ReplicaId) -> Duration {
            self.round_trip_time(peer)
        }

        #[deprecated(note = "renamed to `round_trip_times`")]
        #[doc(hidden)]
        pub fn round_trips(&self, now: Duration) -> BTreeMap<ReplicaId, Duration> {
            self.round_trip_times(now)
        }

        #[deprecated(note = "renamed to `longest_link_silence`")]
        #[doc(hidden)]
        pub fn silence(&self, now: Duration) -> Duration {
            self.longest_link_silence(now)
        }

        #[deprecated(note = "renamed to `total_and_synced_partition_counts`")]
        #[doc(hidden)]
        pub fn sync_progress(&self) -> Option<(usize, usize)> {
            self.total_and_synced_partition_counts()
        }

        #[deprecated(note = "renamed to `next_tick_at`")]
        #[doc(hidden)]
        pub fn wake_at(&self) -> Duration {
            self.next_tick_at()
        }
    }

    impl Topology {
        #[deprecated(note = "renamed to `is_replica_of`")]
        #[doc(hidden)]
        pub fn holds(&self, replica: ReplicaId, partition: Partition) -> bool {
            self.is_replica_of(replica, partition)
        }

        #[deprecated(note = "renamed to `newest_layout_version`")]
        #[doc(hidden)]
        pub fn layout_version(&self) -> u64 {
            self.newest_layout_version()
        }

        #[deprecated(note = "renamed to `local_origin`")]
        #[doc(hidden)]
        pub fn me(&self) -> Origin {
            self.local_origin()
        }

        #[deprecated(note = "renamed to `replicas_for_writes`")]
        #[doc(hidden)]
        pub fn replicas(&self, partition: Partition) -> Option<&RegionReplicas> {
            self.replicas_for_writes(partition)
        }

        #[deprecated(note = "renamed to `serves_reads`")]
        #[doc(hidden)]
        pub fn serves(&self, replica: ReplicaId, partition: Partition) -> bool {
            self.serves_reads(replica, partition)
        }
    }
}

pub(crate) mod driver {
    use std::sync::Arc;
    use std::time::Duration;

    use sojourn_base::env::Environment;
    use sojourn_base::transport::PeerChannels;
    use sojourn_membership::MembershipWatch;
    use sojourn_model::session::{Dot, Key, Partition, ReplicaId};
    use tokio::sync::{broadcast, watch};

    use crate::{
        AckShortfall, Consistency, ForwardHandler, HandoverProgress, MembershipReporter, PeerRecord,
        PeerState, QueuedBroadcast, ReadQuorumNotReached, RegionConnectivity, Replica, Replication,
        ReplicationConfig, ReplicationServer, SentBytes,
    };

    #[doc(hidden)]
    pub use crate::Refusal;
    #[doc(hidden)]
    pub use crate::caller;
    #[doc(hidden)]
    pub use crate::check_caller;
    #[doc(hidden)]
    pub use crate::complete_all;
    #[doc(hidden)]
    pub use crate::hello;

    impl Replication {
        #[deprecated(note = "renamed to `subscribe_to_broadcasts`")]
        #[doc(hidden)]
        pub fn broadcasts(&self) -> broadcast::Receiver<QueuedBroadcast> {
            self.subscribe_to_broadcasts()
        }

        #[deprecated(note = "renamed to `watch_region_connectivity`")]
        #[doc(hidden)]
        pub fn company(&self) -> watch::Receiver<RegionConnectivity> {
            self.watch_region_connectivity()
        }

        #[deprecated(note = "renamed to `diverged_partition_count`")]
        #[doc(hidden)]
        pub fn differing_partitions(&self) -> usize {
            self.diverged_partition_count()
        }

        #[deprecated(note = "renamed to `fetch_from_quorum`")]
        #[doc(hidden)]
        pub async fn fetch(
            &self,
            key: Key,
            level: Consistency,
            timeout: Duration,
        ) -> Result<Vec<PeerRecord>, ReadQuorumNotReached> {
            self.fetch_from_quorum(key, level, timeout).await
        }

        #[deprecated(note = "renamed to `fetch_from_all_replicas`")]
        #[doc(hidden)]
        pub async fn fetch_each(&self, key: Key) -> Vec<(ReplicaId, Option<PeerRecord>)> {
            self.fetch_from_all_replicas(key).await
        }

        #[deprecated(note = "renamed to `flush_to_peers`")]
        #[doc(hidden)]
        pub async fn handed_over(&self) {
            self.flush_to_peers().await
        }

        #[deprecated(note = "renamed to `handover_progress`")]
        #[doc(hidden)]
        pub fn handover(&self) -> HandoverProgress {
            self.handover_progress()
        }

        #[deprecated(note = "every linked peer supports them; use `has_open_link`")]
        #[doc(hidden)]
        pub fn opens_sealed_ids(&self, replica: ReplicaId) -> bool {
            self.has_open_link(replica)
        }

        #[deprecated(note = "renamed to `failure_suspicion_timeout`")]
        #[doc(hidden)]
        pub fn patience(&self, replica: ReplicaId) -> Duration {
            self.failure_suspicion_timeout(replica)
        }

        #[deprecated(note = "every linked peer supports them; use `has_open_link`")]
        #[doc(hidden)]
        pub fn peer_supports_encrypted_session_ids(&self, replica: ReplicaId) -> bool {
            self.has_open_link(replica)
        }

        #[deprecated(note = "renamed to `peer_states`")]
        #[doc(hidden)]
        pub fn peers(&self) -> Vec<PeerState> {
            self.peer_states()
        }

        #[deprecated(note = "nodes without key generations are always rejected")]
        #[doc(hidden)]
        pub fn require_redis_key_generations(&self) {}

        #[deprecated(note = "renamed to `sent_byte_counters`")]
        #[doc(hidden)]
        pub fn sent_bytes(&self) -> &SentBytes {
            self.sent_byte_counters()
        }

        #[deprecated(note = "renamed to `grpc_service`")]
        #[doc(hidden)]
        pub fn service(&self, forward_handler: Arc<dyn ForwardHandler>) -> ReplicationServer {
            self.grpc_service(forward_handler)
        }

        #[deprecated(note = "renamed to `start_with_replica`")]
        #[doc(hidden)]
        pub fn start_with(
            local_replica: Arc<dyn Replica>,
            membership: MembershipWatch,
            peer_channels: Arc<dyn PeerChannels>,
            membership_reporter: Arc<dyn MembershipReporter>,
            config: ReplicationConfig,
            env: Environment,
        ) -> Arc<Self> {
            Self::start_with_replica(
                local_replica,
                membership,
                peer_channels,
                membership_reporter,
                config,
                env,
            )
        }

        #[deprecated(note = "renamed to `total_and_synced_partition_counts`")]
        #[doc(hidden)]
        pub fn sync_progress(&self) -> Option<(usize, usize)> {
            self.total_and_synced_partition_counts()
        }

        #[deprecated(note = "renamed to `wait_for_confirmations`")]
        #[doc(hidden)]
        pub async fn wait_acks(
            &self,
            partition: Partition,
            dot: Dot,
            level: Consistency,
            timeout: Duration,
        ) -> Result<(), AckShortfall> {
            self.wait_for_confirmations(partition, dot, level, timeout).await
        }
    }

    impl SentBytes {
        #[deprecated(note = "renamed to `gossip_bytes`")]
        #[doc(hidden)]
        pub fn gossip(&self) -> u64 {
            self.gossip_bytes()
        }

        #[deprecated(note = "renamed to `repair_bytes`")]
        #[doc(hidden)]
        pub fn repair(&self) -> u64 {
            self.repair_bytes()
        }

        #[deprecated(note = "renamed to `write_replication_bytes`")]
        #[doc(hidden)]
        pub fn writes(&self) -> u64 {
            self.write_replication_bytes()
        }
    }

    impl Replication {
        #[deprecated(note = "always true, because older nodes are rejected")]
        #[doc(hidden)]
        pub fn peers_support_redis_key_generations(&self) -> bool {
            self.peers_support_data_format(6)
        }
    }
}

pub(crate) mod vectors {
    use bytes::Bytes;
    use sojourn_model::session::{Partition, VersionVector};

    use crate::vectors::{VersionVectorDecodeError, decode_single_partition, encode_single_partition};

    #[doc(hidden)]
    pub use crate::vectors::VersionVectorDecodeError as VectorsError;

    #[deprecated(note = "renamed to `decode_single_partition`")]
    #[doc(hidden)]
    pub fn decode_one(bytes: Bytes, partition: Partition) -> Result<VersionVector, VersionVectorDecodeError> {
        decode_single_partition(bytes, partition)
    }

    #[deprecated(note = "renamed to `encode_single_partition`")]
    #[doc(hidden)]
    pub fn encode_one(partition: Partition, vector: &VersionVector) -> Vec<u8> {
        encode_single_partition(partition, vector)
    }
}

/// The longest time that [`crate::Replication::wait_until_visible_in_region`] waits.
const REGION_WAIT_MAX: std::time::Duration = std::time::Duration::from_secs(5);

impl crate::Replication {
    #[deprecated(note = "use `RedisKeyService::wait_until_acknowledged`, which also reports a failover")]
    #[doc(hidden)]
    pub async fn wait_until_visible_in_region(
        &self,
        writes: &[(sojourn_model::session::Partition, u64)],
    ) -> bool {
        let status = self.partition_owners_and_leases(self.context.env.clock.monotonic()).failover_status();
        self.wait_for_region(writes.to_vec(), status, REGION_WAIT_MAX).await == crate::RegionAck::Replicated
    }

    #[deprecated(note = "use `RedisKeyService::wait_until_acknowledged`")]
    #[doc(hidden)]
    pub async fn may_have_failed_over_since(
        &self,
        earlier: crate::core::FailoverStatus,
        timeout: std::time::Duration,
    ) -> bool {
        let ack = tokio::time::timeout(timeout, self.wait_for_region(Vec::new(), earlier, timeout)).await;
        ack != Ok(crate::RegionAck::Replicated)
    }
}
