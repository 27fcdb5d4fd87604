//! Implements the traits that replication depends on for the real `Engine` and `MembershipHandle`.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use sojourn_base::env::Environment;
use sojourn_base::transport::PeerChannels;
use sojourn_membership::{MembershipChange, MembershipHandle, MembershipWatch};

use sojourn_model::session::{
    DecodeLimits, Key, Origin, Partition, ReplicaId, RetiredOrigins, SessionValidity, SessionView,
    VersionVector,
};
use sojourn_model::step::SessionCommandError;

use sojourn_storage::engine::{
    ClockSkewCheckResult, CommitFeed, DiskHighWaterMark, Engine, EngineError, LogEntry, LogGap, LogPage,
    LogRange, Record, RecordKeyReceiver, WritesInPeerRecords,
};

use super::config::ReplicationConfig;
use super::core::{LocalStorageView, WallClockSanityLimits};
use super::driver::Replication;
use super::replica::{
    ApplyBatchOutcome, CommittedEntries, KeysToCheckSubscription, LocalWriteSubscription, MembershipReporter,
    RecordWithVersionVectors, Replica, ReplicaError,
};

impl Replication {
    /// Starts replication for `engine`, whose replica ID must already be set. `config` must have passed
    /// [`ReplicationConfig::validate`].
    #[must_use]
    pub fn start(
        engine: Arc<Engine>,
        membership: MembershipWatch,
        channels: Arc<dyn PeerChannels>,
        reports: Arc<dyn MembershipReporter>,
        config: ReplicationConfig,
        env: Environment,
    ) -> Arc<Self> {
        Self::start_with_http_url(engine, membership, channels, reports, config, env, None)
    }

    /// Unstable. Like [`Self::start`], and tells each peer the URL of this node's HTTP port.
    #[doc(hidden)]
    #[must_use]
    pub fn start_with_http_url(
        engine: Arc<Engine>,
        membership: MembershipWatch,
        channels: Arc<dyn PeerChannels>,
        reports: Arc<dyn MembershipReporter>,
        config: ReplicationConfig,
        env: Environment,
        http_url: Option<String>,
    ) -> Arc<Self> {
        engine.maintenance().allow_tombstone_collection_until(0);
        let replication = Self::start_with_storage(
            (engine.clone(), Some(engine.clone())),
            membership,
            channels,
            reports,
            config,
            env,
            http_url.unwrap_or_default(),
        );
        let context = &replication.context;
        if engine.is_rebuilding() {
            context.is_rebuilding.store(true, std::sync::atomic::Ordering::Release);
            // The node must not form a majority with an outdated neighbor, even before its readiness is monitored.
            replication.set_local_fault(Some(crate::in_sync::NodeFault::Disk));
            context.spawn("replication.rebuild", context.clone().rebuild_from_peers(engine.clone()));
        }
        context.spawn_worker(
            "replication.redating",
            context.clone().redate_writes_after_clock_correction(engine.clone()),
        );
        context.spawn_worker("replication.majority", context.clone().report_serving_majority(engine.clone()));
        context
            .spawn_worker("replication.disk_probe", context.clone().probe_disk_after_reports(engine.clone()));
        context.restore_backlogs(&engine);
        context.spawn_worker("replication.backlogs", context.clone().save_backlogs(engine.clone()));
        context.spawn_worker("replication.collection", context.clone().control_tombstone_collection(engine));
        replication
    }
}

impl From<EngineError> for ReplicaError {
    fn from(error: EngineError) -> Self {
        Self(error.to_string())
    }
}

/// Adapts the engine's `CommitFeed` to the `LocalWriteSubscription` trait.
struct CommitFeedAdapter {
    feed: CommitFeed,
    last_skipped_entry_count: u64,
}

#[async_trait]
impl LocalWriteSubscription for CommitFeedAdapter {
    async fn next(&mut self) -> CommittedEntries {
        let entries = self.feed.next().await;
        let skipped = self.feed.entries_missed_by_lagging() > self.last_skipped_entry_count;
        self.last_skipped_entry_count = self.feed.entries_missed_by_lagging();
        CommittedEntries { entries, skipped }
    }

    async fn urgent(&mut self) {
        self.feed.wait_for_write_needing_confirmation().await;
    }
}

#[async_trait]
impl KeysToCheckSubscription for RecordKeyReceiver {
    async fn next(&mut self) -> Vec<Key> {
        Self::next_record_keys(self).await
    }
}

impl LocalStorageView for Engine {
    fn vector(&self, partition: Partition) -> VersionVector {
        Self::version_vector_for_peers(self, partition)
    }

    fn count_missing_entries(&self, partition: Partition, wanted: &VersionVector) -> u64 {
        Self::count_missing_entries(self, partition, wanted)
    }

    fn retired_origins(&self, partition: Partition) -> RetiredOrigins {
        self.maintenance().retired_origins(partition)
    }

    fn first_log_block_not_fsynced(&self) -> u64 {
        self.maintenance().disk_watermark().first_unsynced_block
    }

    fn origins_with_deferred_writes(&self) -> BTreeSet<Origin> {
        Self::origins_with_deferred_writes(self)
    }

    fn seen(&self, partition: Partition) -> VersionVector {
        Self::highest_received_seqs(self, partition)
    }

    fn gaps(&self) -> Vec<LogGap> {
        Self::log_gaps(self)
    }

    fn holds_any(&self, gap: LogGap) -> bool {
        Self::has_any_log_entry_in_range(self, gap)
    }

    fn digest(&self, partition: Partition) -> u128 {
        Self::digest(self, partition).digest
    }

    fn is_kept(&self, partition: Partition) -> bool {
        self.maintenance().has_partition_data(partition)
    }
}

#[async_trait]
impl Replica for Engine {
    fn origin(&self) -> Origin {
        Self::origin(self)
    }

    fn pass_over(&self, gap: LogGap) {
        Self::skip_lost_log_entries(self, gap);
    }

    fn release(&self, partitions: Vec<Partition>) {
        self.maintenance().delete_reassigned_partitions(partitions);
    }

    fn clock_bounds(&self) -> WallClockSanityLimits {
        WallClockSanityLimits {
            offset_max_ms: self.config().clock_offset_max_ms,
            wall_ms_min: self.latest_wall_ms_before_startup(),
        }
    }

    fn set_clock(&self, verdict: ClockSkewCheckResult) {
        Self::set_clock_verdict(self, verdict);
    }

    fn commits(&self) -> Box<dyn LocalWriteSubscription> {
        Box::new(CommitFeedAdapter { feed: self.feeds().subscribe_commits(), last_skipped_entry_count: 0 })
    }

    fn partial_keys(&self) -> Box<dyn KeysToCheckSubscription> {
        Box::new(self.feeds().subscribe_incomplete_record_keys())
    }

    fn idle_keys(&self) -> Box<dyn KeysToCheckSubscription> {
        Box::new(Self::subscribe_idle_session_keys(self))
    }

    async fn head(&self, key: Key) -> Result<Option<Bytes>, ReplicaError> {
        Ok(Self::read_session_metadata(self, key).await?)
    }

    async fn lapse(&self, key: Key, heads: Vec<Bytes>) -> Result<bool, ReplicaError> {
        Ok(Self::expire_session_if_idle(self, key, &heads).await?)
    }

    fn partials(&self, partition: Partition, items_max: usize) -> Vec<Key> {
        self.feeds().list_incomplete_record_keys(partition, items_max)
    }

    fn seen_in_records(&self, partition: Partition) -> VersionVector {
        Self::writes_visible_in_partition(self, partition)
    }

    async fn apply(&self, entries: Vec<LogEntry>) -> Result<ApplyBatchOutcome, ReplicaError> {
        let applied = Self::apply_remote_entries(self, entries).await?;
        for refused in &applied.refused {
            let partition = refused.partition.0;
            let origin = refused.dot.origin.replica;
            let seq = refused.dot.seq;
            sojourn_base::warn!(partition, %origin, seq, reason = %refused.reason, "rejected a replicated entry");
        }
        Ok(ApplyBatchOutcome { present: applied.present, new: applied.new })
    }

    async fn forgo(&self, key: Key, vector: &VersionVector) -> Result<bool, ReplicaError> {
        Ok(Self::abandon_repair_if_deleted_by_peer(self, key, vector).await?)
    }

    async fn synced(&self) -> Result<(), ReplicaError> {
        Ok(Self::wait_until_log_synced(self).await?)
    }

    async fn read_log(&self, ranges: &[LogRange], bytes_max: usize) -> LogPage {
        Self::read_log(self, ranges, bytes_max).await
    }

    fn allow_serving_requests_until(&self, until: Duration) {
        self.monitor().allow_serving_until(until);
    }

    fn retire_origins(&self, partition: Partition, floors: RetiredOrigins) {
        self.maintenance().retire_origins(partition, floors);
    }

    fn check_for_disk_rollback(&self, remembered: DiskHighWaterMark) {
        self.maintenance().check_for_disk_rollback(remembered);
    }

    fn has_spare_log_buffer(&self) -> bool {
        self.monitor().has_spare_log_buffer()
    }

    fn throttle_writes(&self, until: Duration) {
        self.monitor().throttle_writes_until(until);
    }

    async fn merge_states(
        &self,
        partition: Partition,
        states: Vec<(Key, Bytes)>,
        covered: WritesInPeerRecords,
    ) -> Result<(), ReplicaError> {
        Ok(Self::merge_peer_records(self, partition, states, covered).await?)
    }

    async fn scan(
        &self,
        partition: Partition,
        after: Option<Key>,
        items_max: usize,
    ) -> Result<Vec<(Key, Bytes)>, ReplicaError> {
        Ok(Self::scan(self, partition, after, items_max).await?)
    }

    fn record_count(&self, partition: Partition) -> u64 {
        Self::record_count(self, partition)
    }

    async fn encoded_record(&self, key: Key) -> Result<Option<Bytes>, ReplicaError> {
        match Self::read(self, key).await {
            Err(EngineError::Refused(SessionCommandError::Partial)) => Ok(None),
            read => Ok(read?.map(|record| record.state)),
        }
    }

    async fn read(&self, key: Key) -> Result<RecordWithVersionVectors, ReplicaError> {
        let partition = self.partition_for_key(&key);
        // Read the vector before the record, so that the record contains every write that the vector
        // includes.
        let vector = Self::version_vector_for_peers(self, partition);
        // A rejected or skipped entry may have been the record's only write, so a missing record proves
        // nothing.
        let may_have_missed = self.has_rejected_or_skipped_entries(partition);
        let (record, is_lost) = match Self::read(self, key).await {
            Err(EngineError::Refused(SessionCommandError::Partial)) => (None, true),
            read => (read?, false),
        };
        let held_in_part = is_lost || record.is_some() || may_have_missed;
        let limits = DecodeLimits::default();
        let is_complete = |state: &Bytes| {
            SessionView::open(state, &limits).is_ok_and(|view| view.liveness(0) != SessionValidity::Partial)
        };
        let Some(Record { state, vector: seen }) = record.filter(|record| is_complete(&record.state)) else {
            return Ok(RecordWithVersionVectors { state: None, seen: vector.clone(), vector, held_in_part });
        };
        Ok(RecordWithVersionVectors { state: Some(state), vector, seen, held_in_part: false })
    }

    async fn persist(&self) -> Result<(), ReplicaError> {
        Ok(self.maintenance().persist().await?)
    }
}

#[async_trait]
impl MembershipReporter for MembershipHandle {
    async fn report_synced(&self, layout_version: u64) -> Result<(), ReplicaError> {
        let change = MembershipChange::Synced { replica: self.replica_id(), layout_version };
        self.propose(&change).await.map(drop).map_err(|error| ReplicaError(error.to_string()))
    }

    fn link_lost(&self, peer: ReplicaId) {
        self.rediscover_peer(peer);
    }

    fn layout_outdated(&self, peer: ReplicaId) {
        self.catch_up_with(peer);
    }
}
