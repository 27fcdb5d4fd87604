//! Deprecated names from earlier releases. Each public module re-exports its namesake here.

#![allow(deprecated, reason = "deprecated items refer to each other")]

mod delegates;

pub(crate) mod engine {
    use std::sync::Arc;
    use std::time::Duration;

    use bytes::Bytes;
    use sojourn_model::command::Command;
    use sojourn_model::session::limits::SessionLimits;
    use sojourn_model::session::{Key, Origin, Partition, ReplicaId, RetiredOrigins, VersionVector};
    use tokio::sync::watch;

    use crate::engine::{
        AppliedEntries, ClockSkewCheckResult, CommitFeed, CommittedWrite, Engine, EngineConfig, EngineError,
        ExecuteOptions, LogEntry, LogGap, LogPosition, LogRange, LoggedWrite, NamespaceUsage,
        PartitionDigest, Record, RecordKeyReceiver, RejectedEntry, ReplicaBehindCausalToken, UnreadEntries,
        WritesInPeerRecords,
    };
    use crate::store::StoreError;

    #[doc(hidden)]
    pub use crate::engine::ReplicaBehindCausalToken as NotYet;
    #[doc(hidden)]
    pub use sojourn_model::command::Expectation;
    #[doc(hidden)]
    pub use sojourn_model::command::Rotate;
    #[doc(hidden)]
    pub use sojourn_model::command::SetChange;
    #[doc(hidden)]
    pub use sojourn_model::step::Step;
    #[doc(hidden)]
    pub use sojourn_model::step::StepError;

    #[deprecated(note = "renamed to `AppliedEntries`")]
    #[doc(hidden)]
    pub type Applied = AppliedEntries;

    #[deprecated(note = "renamed to `UnreadEntries`")]
    #[doc(hidden)]
    pub type Beyond = UnreadEntries;

    #[deprecated(note = "renamed to `ClockSkewCheckResult`")]
    #[doc(hidden)]
    pub type ClockVerdict = ClockSkewCheckResult;

    #[deprecated(note = "renamed to `CommittedWrite`")]
    #[doc(hidden)]
    pub type Committed = CommittedWrite;

    #[deprecated(note = "renamed to `WritesInPeerRecords`")]
    #[doc(hidden)]
    pub type Covered = WritesInPeerRecords;

    #[deprecated(note = "renamed to `LogGap`")]
    #[doc(hidden)]
    pub type Gap = LogGap;

    #[deprecated(note = "renamed to `RecordKeyReceiver`")]
    #[doc(hidden)]
    pub type KeyFeed = RecordKeyReceiver;

    #[deprecated(note = "renamed to `LogPosition`")]
    #[doc(hidden)]
    pub type LogPlace = LogPosition;

    #[deprecated(note = "renamed to `RejectedEntry`")]
    #[doc(hidden)]
    pub type Refused = RejectedEntry;

    #[deprecated(note = "renamed to `NamespaceUsage`")]
    #[doc(hidden)]
    pub type Tally = NamespaceUsage;

    #[deprecated(note = "use `LogPage::partitions_with_truncated_log`")]
    #[doc(hidden)]
    #[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
    #[error("the log of partition {} is truncated", partition.0)]
    pub struct Truncated {
        pub partition: Partition,
    }

    impl CommitFeed {
        #[deprecated(note = "renamed to `entries_missed_by_lagging`")]
        #[doc(hidden)]
        pub fn skipped(&self) -> u64 {
            self.entries_missed_by_lagging()
        }

        #[deprecated(note = "renamed to `wait_for_write_needing_confirmation`")]
        #[doc(hidden)]
        pub async fn urgent(&self) {
            self.wait_for_write_needing_confirmation().await
        }
    }

    impl CommittedWrite {
        #[deprecated(note = "renamed to `version_vector_covering_write`")]
        #[doc(hidden)]
        pub fn applied(&self) -> VersionVector {
            self.version_vector_covering_write()
        }
    }

    impl Engine {
        /// Applies a Redis write ([`Command::WriteRedisKey`]) if that needs no waiting. Returns `None`, with nothing
        /// changed, if the record is not cached or backpressure applies. The caller should then call
        /// [`Self::prepare_redis_write`] and try again.
        pub fn try_write_redis_key(
            &self,
            key: Key,
            command: &Command,
            options: &ExecuteOptions,
        ) -> Result<Option<LoggedWrite>, EngineError> {
            self.try_write_redis_key_under_lease(key, command, options, Duration::MAX)
        }

        #[deprecated(note = "renamed to `apply_remote_entries`")]
        #[doc(hidden)]
        pub async fn apply(&self, entries: Vec<LogEntry>) -> Result<AppliedEntries, EngineError> {
            self.apply_remote_entries(entries).await
        }

        #[deprecated(note = "renamed to `dry_run_command`")]
        #[doc(hidden)]
        pub async fn check(
            &self,
            key: Key,
            command: &Command,
            options: &ExecuteOptions,
        ) -> Result<(), EngineError> {
            self.dry_run_command(key, command, options).await
        }

        #[deprecated(note = "renamed to `subscribe_to_clock_skew_checks`")]
        #[doc(hidden)]
        pub fn clock_verdicts(&self) -> watch::Receiver<ClockSkewCheckResult> {
            self.subscribe_to_clock_skew_checks()
        }

        #[deprecated(note = "renamed to `subscribe_commits`")]
        #[doc(hidden)]
        pub fn commits(&self) -> CommitFeed {
            self.subscribe_commits()
        }

        #[deprecated(note = "renamed to `latest_wall_ms_before_startup`")]
        #[doc(hidden)]
        pub fn earlier_wall_ms(&self) -> u64 {
            self.latest_wall_ms_before_startup()
        }

        #[deprecated(note = "use `read_log`")]
        #[doc(hidden)]
        pub async fn entries_after(
            &self,
            partition: Partition,
            origin: Origin,
            seq: u64,
            bytes_max: usize,
        ) -> Result<Vec<LogEntry>, Truncated> {
            let range = LogRange { partition, origin, after_seq: seq, last_seq_inclusive: u64::MAX };
            let page = self.read_log(&[range], bytes_max).await;
            let is_truncated = page.entries.is_empty() && !page.partitions_with_truncated_log.is_empty();
            if is_truncated { Err(Truncated { partition }) } else { Ok(page.entries) }
        }

        #[deprecated(note = "renamed to `log_entries_after_version_vector`")]
        #[doc(hidden)]
        pub async fn entries_beyond(
            &self,
            partition: Partition,
            after: &VersionVector,
            retired: &RetiredOrigins,
        ) -> UnreadEntries {
            self.log_entries_after_version_vector(partition, after, retired).await
        }

        #[deprecated(note = "renamed to `try_execute`")]
        #[doc(hidden)]
        pub fn execute_now(
            &self,
            key: Key,
            command: &Command,
            options: &ExecuteOptions,
        ) -> Option<(CommittedWrite, Option<u64>)> {
            self.try_execute(key, command, options)
        }

        #[deprecated(note = "renamed to `mark_disk_failed`")]
        #[doc(hidden)]
        pub fn fail(&self, failure: &StoreError) {
            self.mark_disk_failed(failure)
        }

        #[deprecated(note = "renamed to `wait_for_failure`")]
        #[doc(hidden)]
        pub async fn failed(&self) {
            self.wait_for_failure().await
        }

        #[deprecated(note = "renamed to `last_live_state`")]
        #[doc(hidden)]
        pub fn final_state(&self, key: &Key) -> Option<Bytes> {
            self.last_live_state(key)
        }

        #[deprecated(note = "renamed to `abandon_repair_if_deleted_by_peer`")]
        #[doc(hidden)]
        pub async fn forgo(&self, key: Key, vector: &VersionVector) -> Result<bool, EngineError> {
            self.abandon_repair_if_deleted_by_peer(key, vector).await
        }

        #[deprecated(note = "renamed to `log_gaps`")]
        #[doc(hidden)]
        pub fn gaps(&self) -> Vec<LogGap> {
            self.log_gaps()
        }

        #[deprecated(note = "renamed to `is_duplicate_request`")]
        #[doc(hidden)]
        pub fn has_done(&self, key: &Key, idempotency_key: &[u8]) -> bool {
            self.is_duplicate_request(key, idempotency_key)
        }

        #[deprecated(note = "renamed to `read_session_metadata`")]
        #[doc(hidden)]
        pub async fn head(&self, key: Key) -> Result<Option<Bytes>, EngineError> {
            self.read_session_metadata(key).await
        }

        #[deprecated(note = "renamed to `check_writable`")]
        #[doc(hidden)]
        pub fn health(&self) -> Result<(), EngineError> {
            self.check_writable()
        }

        #[deprecated(note = "renamed to `gap_free_version_vector`")]
        #[doc(hidden)]
        pub fn held(&self, partition: Partition) -> (VersionVector, RetiredOrigins) {
            self.gap_free_version_vector(partition)
        }

        #[deprecated(note = "renamed to `has_any_log_entry_in_range`")]
        #[doc(hidden)]
        pub fn holds_any(&self, gap: LogGap) -> bool {
            self.has_any_log_entry_in_range(gap)
        }

        #[deprecated(note = "renamed to `subscribe_idle_session_keys`")]
        #[doc(hidden)]
        pub fn idle_keys(&self) -> RecordKeyReceiver {
            self.subscribe_idle_session_keys()
        }

        #[deprecated(note = "renamed to `has_partition_data`")]
        #[doc(hidden)]
        pub fn is_kept(&self, partition: Partition) -> bool {
            self.has_partition_data(partition)
        }

        #[deprecated(note = "renamed to `recent_log_entries_for_key`")]
        #[doc(hidden)]
        pub async fn journal(&self, key: Key) -> Vec<LogEntry> {
            self.recent_log_entries_for_key(key).await
        }

        #[deprecated(note = "renamed to `unlogged_version_vector_change_count`")]
        #[doc(hidden)]
        pub fn jumps(&self) -> u64 {
            self.unlogged_version_vector_change_count()
        }

        #[deprecated(note = "renamed to `has_rejected_or_skipped_entries`")]
        #[doc(hidden)]
        pub fn lacks_some(&self, partition: Partition) -> bool {
            self.has_rejected_or_skipped_entries(partition)
        }

        #[deprecated(note = "renamed to `expire_session_if_idle`")]
        #[doc(hidden)]
        pub async fn lapse(&self, key: Key, heads: &[Bytes]) -> Result<bool, EngineError> {
            self.expire_session_if_idle(key, heads).await
        }

        #[deprecated(note = "renamed to `highest_timestamp`")]
        #[doc(hidden)]
        pub fn last_stamp(&self) -> u64 {
            self.highest_timestamp()
        }

        #[deprecated(note = "renamed to `entries_after_position`")]
        #[doc(hidden)]
        pub fn log_after(
            &self,
            place: LogPosition,
            items_max: usize,
        ) -> Option<(Vec<Arc<LogEntry>>, LogPosition)> {
            self.entries_after_position(place, items_max)
        }

        #[deprecated(note = "renamed to `wait_for_log_change`")]
        #[doc(hidden)]
        pub async fn log_grown(&self, place: LogPosition, jumps: u64) {
            self.wait_for_log_change(place, jumps).await
        }

        #[deprecated(note = "renamed to `merge_peer_records`")]
        #[doc(hidden)]
        pub async fn merge_states(
            &self,
            partition: Partition,
            states: Vec<(Key, Bytes)>,
            covered: WritesInPeerRecords,
        ) -> Result<(), EngineError> {
            self.merge_peer_records(partition, states, covered).await
        }

        #[deprecated(note = "renamed to `subscribe_incomplete_record_keys`")]
        #[doc(hidden)]
        pub fn partial_keys(&self) -> RecordKeyReceiver {
            self.subscribe_incomplete_record_keys()
        }

        #[deprecated(note = "renamed to `list_incomplete_record_keys`")]
        #[doc(hidden)]
        pub fn partials(&self, partition: Partition, items_max: usize) -> Vec<Key> {
            self.list_incomplete_record_keys(partition, items_max)
        }

        #[deprecated(note = "renamed to `partition_for_key`")]
        #[doc(hidden)]
        pub fn partition(&self, key: &Key) -> Partition {
            self.partition_for_key(key)
        }

        #[deprecated(note = "renamed to `skip_lost_log_entries`")]
        #[doc(hidden)]
        pub fn pass_over(&self, gap: LogGap) {
            self.skip_lost_log_entries(gap)
        }

        #[deprecated(note = "renamed to `read_if_in_memory`")]
        #[doc(hidden)]
        pub fn read_now(&self, key: Key) -> Option<Option<Record>> {
            self.read_if_in_memory(key)
        }

        #[deprecated(note = "renamed to `estimated_partition_bytes`")]
        #[doc(hidden)]
        pub fn record_bytes(&self, partition: Partition) -> Option<u64> {
            self.estimated_partition_bytes(partition)
        }

        #[deprecated(note = "renamed to `record_count`")]
        #[doc(hidden)]
        pub fn records(&self, partition: Partition) -> u64 {
            self.record_count(partition)
        }

        #[deprecated(note = "renamed to `delete_reassigned_partitions`")]
        #[doc(hidden)]
        pub fn release(&self, partitions: Vec<Partition>) {
            self.delete_reassigned_partitions(partitions)
        }

        #[deprecated(note = "renamed to `recently_expired_sessions`")]
        #[doc(hidden)]
        pub fn removed(&self, partition: Partition) -> Vec<(Key, u64)> {
            self.recently_expired_sessions(partition)
        }

        #[deprecated(note = "renamed to `expirations_known_since_ms`")]
        #[doc(hidden)]
        pub fn removed_unknown_ms(&self) -> u64 {
            self.expirations_known_since_ms()
        }

        #[deprecated(note = "renamed to `highest_received_seqs`")]
        #[doc(hidden)]
        pub fn seen(&self, partition: Partition) -> VersionVector {
            self.highest_received_seqs(partition)
        }

        #[deprecated(note = "renamed to `writes_visible_in_partition`")]
        #[doc(hidden)]
        pub fn seen_in_records(&self, partition: Partition) -> VersionVector {
            self.writes_visible_in_partition(partition)
        }

        #[deprecated(note = "renamed to `set_clock_verdict`")]
        #[doc(hidden)]
        pub fn set_clock(&self, verdict: ClockSkewCheckResult) {
            self.set_clock_verdict(verdict)
        }

        #[deprecated(note = "renamed to `set_replica_id`")]
        #[doc(hidden)]
        pub fn set_replica(&self, replica: ReplicaId) {
            self.set_replica_id(replica)
        }

        #[deprecated(note = "renamed to `start_workers`")]
        #[doc(hidden)]
        pub fn start(&self) {
            self.start_workers()
        }

        #[deprecated(note = "renamed to `wait_until_log_synced`")]
        #[doc(hidden)]
        pub async fn synced(&self) -> Result<(), EngineError> {
            self.wait_until_log_synced().await
        }

        #[deprecated(note = "renamed to `wait_until_log_block_synced`")]
        #[doc(hidden)]
        pub async fn synced_block(&self, block: u64) -> Result<(), EngineError> {
            self.wait_until_log_block_synced(block).await
        }

        #[deprecated(note = "renamed to `namespace_usage`")]
        #[doc(hidden)]
        pub fn tally_of(&self, namespace: &str) -> NamespaceUsage {
            self.namespace_usage(namespace)
        }

        #[deprecated(note = "renamed to `version_vector_for_peers`")]
        #[doc(hidden)]
        pub fn vector(&self, partition: Partition) -> VersionVector {
            self.version_vector_for_peers(partition)
        }

        #[deprecated(note = "renamed to `wait_for_writes`")]
        #[doc(hidden)]
        pub async fn wait_for(
            &self,
            key: &Key,
            wanted: &VersionVector,
            timeout: Duration,
        ) -> Result<(), ReplicaBehindCausalToken> {
            self.wait_for_writes(key, wanted, timeout).await
        }
    }

    impl EngineConfig {
        #[deprecated(note = "renamed to `limits_for_partition`")]
        #[doc(hidden)]
        pub fn limits_of(&self, partition: Partition) -> &SessionLimits {
            self.limits_for_partition(partition)
        }
    }

    impl LogEntry {
        #[deprecated(note = "renamed to `memory_bytes`")]
        #[doc(hidden)]
        pub fn bytes(&self) -> usize {
            self.memory_bytes()
        }
    }

    impl PartitionDigest {
        #[deprecated(note = "renamed to `from_records`")]
        #[doc(hidden)]
        pub fn of<'a>(records: impl IntoIterator<Item = (&'a Key, &'a [u8])>) -> Self {
            Self::from_records(records)
        }
    }

    impl RecordKeyReceiver {
        #[deprecated(note = "renamed to `next_record_keys`")]
        #[doc(hidden)]
        pub async fn next(&mut self) -> Vec<Key> {
            self.next_record_keys().await
        }
    }

    #[deprecated(note = "every supported release has data format 8")]
    #[doc(hidden)]
    pub struct FormatSwitch;

    impl Engine {
        #[deprecated(note = "every supported release has data format 8")]
        #[doc(hidden)]
        pub fn format_switch(&self) -> &FormatSwitch {
            &FormatSwitch
        }
    }
}

pub(crate) mod store {
    use std::sync::Arc;

    use sojourn_base::env::{Environment, SharedRng};

    use crate::store::{
        DiskKeys, EncryptedStore, KeyValuePair, MaintenanceProgress, SimDisk, SledStore, Store, StoreError,
        Tree, check_and_upgrade_format_version,
    };

    #[deprecated(note = "renamed to `KeyValuePair`")]
    #[doc(hidden)]
    pub type Entry = KeyValuePair;

    #[deprecated(note = "renamed to `MaintenanceProgress`")]
    #[doc(hidden)]
    pub type Progress = MaintenanceProgress;

    #[deprecated(note = "renamed to `EncryptedStore`")]
    #[doc(hidden)]
    pub type SealedStore = EncryptedStore;

    #[deprecated(note = "renamed to `check_and_upgrade_format_version`")]
    #[doc(hidden)]
    pub fn claim_format(store: &dyn Store) -> Result<(), StoreError> {
        check_and_upgrade_format_version(store)
    }

    impl EncryptedStore {
        #[deprecated(note = "renamed to `derive_store_key`")]
        #[doc(hidden)]
        pub fn derive_key(cluster_key: &[u8; 32], store_id: &[u8; 16]) -> [u8; 32] {
            Self::derive_store_key(cluster_key, store_id)
        }

        #[deprecated(note = "renamed to `open_with_disk_keys`")]
        #[doc(hidden)]
        pub fn open_with(
            inner: Arc<dyn Store>,
            key: &[u8; 32],
            disk_keys: Option<&DiskKeys>,
            rng: &SharedRng,
        ) -> Result<Self, StoreError> {
            Self::open_with_disk_keys(inner, key, disk_keys, rng)
        }
    }

    impl SimDisk {
        #[deprecated(note = "renamed to `used_bytes`")]
        #[doc(hidden)]
        pub fn bytes(&self) -> u64 {
            self.used_bytes()
        }

        #[deprecated(note = "renamed to `copy_replacing_tree`")]
        #[doc(hidden)]
        pub fn copy_with(&self, tree: Tree, other: &Self) -> Self {
            self.copy_replacing_tree(tree, other)
        }

        #[deprecated(note = "renamed to `set_capacity_bytes`")]
        #[doc(hidden)]
        pub fn set_bytes_max(&self, bytes_max: Option<u64>) {
            self.set_capacity_bytes(bytes_max)
        }

        #[deprecated(note = "renamed to `unsynced_write_count`")]
        #[doc(hidden)]
        pub fn unsynced_batches(&self) -> usize {
            self.unsynced_write_count()
        }
    }

    impl SledStore {
        #[deprecated(note = "renamed to `start_maintenance`")]
        #[doc(hidden)]
        pub fn start_upkeep(self: &Arc<Self>, environment: &Environment) {
            self.start_maintenance(environment)
        }

        #[deprecated(note = "renamed to `run_maintenance_step`")]
        #[doc(hidden)]
        pub fn upkeep(&self) -> Result<MaintenanceProgress, StoreError> {
            self.run_maintenance_step()
        }
    }

    impl StoreError {
        #[deprecated(note = "renamed to `is_disk_failure`")]
        #[doc(hidden)]
        pub fn is_of_disk(&self) -> bool {
            self.is_disk_failure()
        }
    }
}

pub(crate) mod store_keys {
    use crate::store::StoreError;
    use crate::store::keys::{
        DISK_FORMAT_VERSION, KeyRange, LogBlockKey, PartitionKey, RaftKey, RecordKey, VALUE_FORMAT_VERSION,
        prepend_version_byte, strip_version_byte,
    };

    #[doc(hidden)]
    pub use crate::store::keys::ClusterKeyFingerprint as SealFingerprint;
    #[doc(hidden)]
    pub use crate::store::keys::ConfiguredNodeWeight as ConfiguredWeight;
    #[doc(hidden)]
    pub use crate::store::keys::DataKeySalts as SealSalts;
    #[doc(hidden)]
    pub use crate::store::keys::LatestStartupTime as LatestStart;
    #[doc(hidden)]
    pub use crate::store::keys::LogBlockKey as BlockKey;
    #[doc(hidden)]
    pub use crate::store::keys::SavedPeerAddresses as Contacts;
    #[doc(hidden)]
    pub use crate::store::keys::StoreMetadataValue as MetaValue;

    #[deprecated(note = "renamed to `DISK_FORMAT_VERSION`")]
    #[doc(hidden)]
    pub const FORMAT_VERSION: u32 = DISK_FORMAT_VERSION;

    #[deprecated(note = "renamed to `VALUE_FORMAT_VERSION`")]
    #[doc(hidden)]
    pub const VALUE_VERSION: u8 = VALUE_FORMAT_VERSION;

    #[deprecated(note = "renamed to `prepend_version_byte`")]
    #[doc(hidden)]
    pub fn frame(payload: &[u8]) -> Vec<u8> {
        prepend_version_byte(payload)
    }

    #[deprecated(note = "renamed to `strip_version_byte`")]
    #[doc(hidden)]
    pub fn unframe<'a>(place: &str, value: &'a [u8]) -> Result<&'a [u8], StoreError> {
        strip_version_byte(place, value)
    }

    impl LogBlockKey {
        #[deprecated(note = "renamed to `ENCODED_BYTES`")]
        #[doc(hidden)]
        pub const BYTES: usize = Self::ENCODED_BYTES;

        #[deprecated(note = "renamed to `upper_bound`")]
        #[doc(hidden)]
        pub fn end() -> Vec<u8> {
            Self::upper_bound()
        }
    }

    impl PartitionKey {
        #[deprecated(note = "renamed to `range_of_all_partitions`")]
        #[doc(hidden)]
        pub fn range() -> KeyRange {
            Self::range_of_all_partitions()
        }
    }

    impl RaftKey {
        #[deprecated(note = "renamed to `log_upper_bound`")]
        #[doc(hidden)]
        pub fn log_end() -> Vec<u8> {
            Self::log_upper_bound()
        }
    }

    impl RecordKey {
        #[deprecated(note = "renamed to `ENCODED_BYTES`")]
        #[doc(hidden)]
        pub const BYTES: usize = Self::ENCODED_BYTES;
    }
}
