//! Implements the traits that replication depends on for the real `Engine` and `MembershipHandle`.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use sojourn_base::env::Environment;
use sojourn_base::transport::PeerChannels;
use sojourn_membership::{Change, MembershipHandle, MembershipWatch};
use sojourn_model::session::{
    DecodeLimits, Key, Liveness, Origin, Partition, ReplicaId, RetiredOrigins, SessionView, VersionVector,
};
use sojourn_model::step::StepError;
use sojourn_storage::engine::{
    ClockVerdict, CommitFeed, DiskWatermark, Engine, EngineError, Gap, KeyFeed, LogEntry, LogPage, LogRange,
    Record, WriteCoverage,
};

use super::config::ReplicationConfig;
use super::core::{ClockBounds, LocalState};
use super::driver::Replication;
use super::replica::{
    AppliedBatch, CommittedEntries, FullState, LocalWriteSubscription, MembershipReporter,
    RecordKeySubscription, Replica, ReplicaError,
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
        Self::start_with_replica(engine, membership, channels, reports, config, env)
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
        let skipped = self.feed.skipped_entry_count() > self.last_skipped_entry_count;
        self.last_skipped_entry_count = self.feed.skipped_entry_count();
        CommittedEntries { entries, skipped }
    }

    async fn urgent(&mut self) {
        self.feed.wait_for_write_needing_confirmation().await;
    }
}

#[async_trait]
impl RecordKeySubscription for KeyFeed {
    async fn next(&mut self) -> Vec<Key> {
        Self::next(self).await
    }
}

impl LocalState for Engine {
    fn vector(&self, partition: Partition) -> VersionVector {
        Self::advertised_vector(self, partition)
    }

    fn count_missing_entries(&self, partition: Partition, wanted: &VersionVector) -> u64 {
        Self::count_missing_entries(self, partition, wanted)
    }

    fn retired_origins(&self, partition: Partition) -> RetiredOrigins {
        Self::retired_origins(self, partition)
    }

    fn first_unsynced_log_block(&self) -> u64 {
        self.disk_watermark().first_unsynced_block
    }

    fn origins_with_deferred_writes(&self) -> BTreeSet<Origin> {
        Self::origins_with_deferred_writes(self)
    }

    fn seen(&self, partition: Partition) -> VersionVector {
        Self::highest_received_seqs(self, partition)
    }

    fn gaps(&self) -> Vec<Gap> {
        Self::gaps(self)
    }

    fn holds_any(&self, gap: Gap) -> bool {
        Self::has_entry_in_gap(self, gap)
    }

    fn digest(&self, partition: Partition) -> u128 {
        Self::digest(self, partition).digest
    }

    fn is_kept(&self, partition: Partition) -> bool {
        Self::has_partition_data(self, partition)
    }
}

#[async_trait]
impl Replica for Engine {
    fn origin(&self) -> Origin {
        Self::origin(self)
    }

    fn pass_over(&self, gap: Gap) {
        Self::skip_gap(self, gap);
    }

    fn release(&self, partitions: Vec<Partition>) {
        Self::release_partitions(self, partitions);
    }

    fn clock_bounds(&self) -> ClockBounds {
        ClockBounds {
            offset_max_ms: self.config().clock_offset_max_ms,
            wall_ms_min: self.latest_wall_ms_before_startup(),
        }
    }

    fn set_clock(&self, verdict: ClockVerdict) {
        Self::set_clock_verdict(self, verdict);
    }

    fn commits(&self) -> Box<dyn LocalWriteSubscription> {
        Box::new(CommitFeedAdapter { feed: Self::subscribe_commits(self), last_skipped_entry_count: 0 })
    }

    fn partial_keys(&self) -> Box<dyn RecordKeySubscription> {
        Box::new(Self::subscribe_partial_record_keys(self))
    }

    fn idle_keys(&self) -> Box<dyn RecordKeySubscription> {
        Box::new(Self::subscribe_idle_session_keys(self))
    }

    async fn head(&self, key: Key) -> Result<Option<Bytes>, ReplicaError> {
        Ok(Self::read_session_metadata(self, key).await?)
    }

    async fn lapse(&self, key: Key, heads: Vec<Bytes>) -> Result<bool, ReplicaError> {
        Ok(Self::expire_session_if_idle(self, key, &heads).await?)
    }

    fn partials(&self, partition: Partition, items_max: usize) -> Vec<Key> {
        Self::list_partial_record_keys(self, partition, items_max)
    }

    fn seen_in_records(&self, partition: Partition) -> VersionVector {
        Self::writes_visible_in_partition(self, partition)
    }

    async fn apply(&self, entries: Vec<LogEntry>) -> Result<AppliedBatch, ReplicaError> {
        let applied = Self::apply_remote_entries(self, entries).await?;
        for refused in &applied.refused {
            let partition = refused.partition.0;
            let origin = refused.dot.origin.replica;
            let seq = refused.dot.seq;
            sojourn_base::warn!(partition, %origin, seq, reason = %refused.reason, "rejected a replicated entry");
        }
        Ok(AppliedBatch { present: applied.present, new: applied.new })
    }

    async fn forgo(&self, key: Key, vector: &VersionVector) -> Result<bool, ReplicaError> {
        Ok(Self::abandon_repair_if_deleted(self, key, vector).await?)
    }

    async fn synced(&self) -> Result<(), ReplicaError> {
        Ok(Self::wait_until_log_synced(self).await?)
    }

    async fn read_log(&self, ranges: &[LogRange], bytes_max: usize) -> LogPage {
        Self::read_log(self, ranges, bytes_max).await
    }

    fn set_serving_deadline(&self, until: Duration) {
        Self::set_caught_up_until(self, until);
    }

    fn retire_origins(&self, partition: Partition, floors: RetiredOrigins) {
        Self::retire_origins(self, partition, floors);
    }

    fn check_for_disk_rollback(&self, remembered: DiskWatermark) {
        Self::check_for_disk_rollback(self, remembered);
    }

    fn throttle_writes(&self, until: Duration) {
        Self::throttle_writes_until(self, until);
    }

    async fn merge_states(
        &self,
        partition: Partition,
        states: Vec<(Key, Bytes)>,
        covered: WriteCoverage,
    ) -> Result<(), ReplicaError> {
        Ok(Self::merge_states(self, partition, states, covered).await?)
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
            Err(EngineError::Refused(StepError::Partial)) => Ok(None),
            read => Ok(read?.map(|record| record.state)),
        }
    }

    async fn read(&self, key: Key) -> Result<FullState, ReplicaError> {
        let partition = self.partition(&key);
        // Read the vector before the record, so that the record contains every write that the vector
        // includes.
        let vector = Self::advertised_vector(self, partition);
        // A rejected or skipped entry may have been the record's only write, so a missing record proves
        // nothing.
        let may_have_missed = self.has_rejected_or_skipped_entries(partition);
        let (record, is_lost) = match Self::read(self, key).await {
            Err(EngineError::Refused(StepError::Partial)) => (None, true),
            read => (read?, false),
        };
        let held_in_part = is_lost || record.is_some() || may_have_missed;
        let limits = DecodeLimits::default();
        let is_complete = |state: &Bytes| {
            SessionView::open(state, &limits).is_ok_and(|view| view.liveness(0) != Liveness::Partial)
        };
        let Some(Record { state, vector: seen }) = record.filter(|record| is_complete(&record.state)) else {
            return Ok(FullState { state: None, seen: vector.clone(), vector, held_in_part });
        };
        Ok(FullState { state: Some(state), vector, seen, held_in_part: false })
    }

    async fn persist(&self) -> Result<(), ReplicaError> {
        Ok(Self::persist(self).await?)
    }
}

#[async_trait]
impl MembershipReporter for MembershipHandle {
    async fn report_synced(&self, layout_version: u64) -> Result<(), ReplicaError> {
        let change = Change::Synced { replica: self.replica_id(), layout_version };
        self.propose(&change).await.map(drop).map_err(|error| ReplicaError(error.to_string()))
    }

    fn link_lost(&self, peer: ReplicaId) {
        self.rediscover_peer(peer);
    }
}
