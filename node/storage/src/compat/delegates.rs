//! The released methods of `Engine` that now belong to one of its components.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use sojourn_model::session::{Key, Partition, RetiredOrigins, VersionVector};
use tokio::sync::watch;

use crate::engine::{
    CommitFeed, DiskHighWaterMark, Engine, EngineError, EngineStats, LogEntry, LogPosition,
    RecordKeyReceiver, RollbackAction, UnreadEntries,
};
use crate::store::StoreError;

impl Engine {
    #[doc(hidden)]
    pub fn subscribe_commits(&self) -> CommitFeed {
        self.feeds().subscribe_commits()
    }

    #[doc(hidden)]
    pub fn last_live_state(&self, key: &Key) -> Option<Bytes> {
        self.feeds().last_live_state(key)
    }

    #[doc(hidden)]
    pub fn recently_expired_sessions(&self, partition: Partition) -> Vec<(Key, u64)> {
        self.feeds().recently_expired_sessions(partition)
    }

    #[doc(hidden)]
    pub fn subscribe_possible_endings(&self) -> RecordKeyReceiver {
        self.feeds().subscribe_possible_endings()
    }

    #[doc(hidden)]
    pub fn report_possible_ending(&self, key: Key) {
        self.feeds().report_possible_ending(key)
    }

    #[doc(hidden)]
    pub fn foreign_write_count(&self) -> u64 {
        self.feeds().foreign_write_count()
    }

    #[doc(hidden)]
    pub fn expirations_known_since_ms(&self) -> u64 {
        self.feeds().expirations_known_since_ms()
    }

    #[doc(hidden)]
    pub fn subscribe_incomplete_record_keys(&self) -> RecordKeyReceiver {
        self.feeds().subscribe_incomplete_record_keys()
    }

    #[doc(hidden)]
    pub fn list_incomplete_record_keys(&self, partition: Partition, items_max: usize) -> Vec<Key> {
        self.feeds().list_incomplete_record_keys(partition, items_max)
    }

    #[doc(hidden)]
    pub fn log_end(&self) -> LogPosition {
        self.feeds().log_end()
    }

    #[doc(hidden)]
    pub fn entries_after_position(
        &self,
        position: LogPosition,
        items_max: usize,
    ) -> Option<(Vec<Arc<LogEntry>>, LogPosition)> {
        self.feeds().entries_after_position(position, items_max)
    }

    #[doc(hidden)]
    pub async fn wait_for_log_change(&self, position: LogPosition, known_change_count: u64) {
        self.feeds().wait_for_log_change(position, known_change_count).await
    }

    #[doc(hidden)]
    pub fn unlogged_version_vector_change_count(&self) -> u64 {
        self.feeds().unlogged_version_vector_change_count()
    }

    #[doc(hidden)]
    pub async fn log_entries_after_version_vector(
        &self,
        partition: Partition,
        after: &VersionVector,
        retired: &RetiredOrigins,
    ) -> UnreadEntries {
        self.feeds().log_entries_after_version_vector(partition, after, retired).await
    }

    #[doc(hidden)]
    pub fn has_disk_backlog(&self) -> bool {
        self.monitor().has_disk_backlog()
    }

    #[doc(hidden)]
    pub fn allow_serving_until(&self, until: Duration) {
        self.monitor().allow_serving_until(until)
    }

    #[doc(hidden)]
    pub fn is_caught_up(&self) -> bool {
        self.monitor().is_caught_up()
    }

    #[doc(hidden)]
    pub async fn wait_until_caught_up_or_behind(&self, should_be_caught_up: bool) {
        self.monitor().wait_until_caught_up_or_behind(should_be_caught_up).await
    }

    #[doc(hidden)]
    pub fn stats(&self) -> EngineStats {
        self.monitor().stats()
    }

    #[doc(hidden)]
    pub fn check_writable(&self) -> Result<(), EngineError> {
        self.monitor().check_writable()
    }

    #[doc(hidden)]
    pub fn mark_disk_failed(&self, failure: &StoreError) {
        self.monitor().mark_disk_failed(failure)
    }

    #[doc(hidden)]
    pub fn writes_stalled_since(&self) -> Option<Duration> {
        self.monitor().writes_stalled_since()
    }

    #[doc(hidden)]
    pub async fn wait_for_failure(&self) {
        self.monitor().wait_for_failure().await
    }

    #[doc(hidden)]
    pub fn throttle_writes_until(&self, until: Duration) {
        self.monitor().throttle_writes_until(until)
    }

    #[doc(hidden)]
    pub fn disk_watermark(&self) -> DiskHighWaterMark {
        self.maintenance().disk_watermark()
    }

    #[doc(hidden)]
    pub fn check_for_disk_rollback(&self, remembered: DiskHighWaterMark) {
        self.maintenance().check_for_disk_rollback(remembered)
    }

    #[doc(hidden)]
    pub fn subscribe_disk_rollbacks(&self) -> watch::Receiver<Option<RollbackAction>> {
        self.maintenance().subscribe_disk_rollbacks()
    }

    #[doc(hidden)]
    pub async fn record_start_from_old_snapshot(&self, rollback: RollbackAction) -> Result<(), EngineError> {
        self.maintenance().record_start_from_old_snapshot(rollback).await
    }

    #[doc(hidden)]
    pub fn has_partition_data(&self, partition: Partition) -> bool {
        self.maintenance().has_partition_data(partition)
    }

    #[doc(hidden)]
    pub fn estimated_partition_bytes(&self, partition: Partition) -> Option<u64> {
        self.maintenance().estimated_partition_bytes(partition)
    }

    #[doc(hidden)]
    pub fn delete_reassigned_partitions(&self, partitions: Vec<Partition>) {
        self.maintenance().delete_reassigned_partitions(partitions)
    }

    #[doc(hidden)]
    pub fn retired_origins(&self, partition: Partition) -> RetiredOrigins {
        self.maintenance().retired_origins(partition)
    }

    #[doc(hidden)]
    pub fn retire_origins(&self, partition: Partition, origins_to_retire: RetiredOrigins) {
        self.maintenance().retire_origins(partition, origins_to_retire)
    }

    #[doc(hidden)]
    pub fn make_logout_vector_comparable(
        &self,
        partition: Partition,
        vector: VersionVector,
    ) -> VersionVector {
        self.maintenance().make_logout_vector_comparable(partition, vector)
    }

    #[doc(hidden)]
    pub fn cache_bytes(&self) -> usize {
        self.maintenance().cache_bytes()
    }

    #[doc(hidden)]
    pub fn cache_limit_bytes(&self) -> usize {
        self.maintenance().cache_limit_bytes()
    }

    #[doc(hidden)]
    pub fn set_cache_limit_bytes(&self, bytes: usize) {
        self.maintenance().set_cache_limit_bytes(bytes)
    }

    #[doc(hidden)]
    pub fn start_workers(&self) {
        self.maintenance().start_workers()
    }

    #[doc(hidden)]
    pub async fn persist(&self) -> Result<(), EngineError> {
        self.maintenance().persist().await
    }

    #[doc(hidden)]
    pub async fn shutdown(&self) {
        self.maintenance().shutdown().await
    }
}
