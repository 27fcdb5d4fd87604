//! Lists and counts the keys of a namespace, across all partitions of the region.

use std::sync::Arc;

use bytes::Bytes;
use futures::stream::{self, StreamExt, TryStreamExt};
use sojourn_base::status::Failure;
use sojourn_model::session::{Key, Partition, SessionView};
use sojourn_replication::GRPC_MESSAGE_TARGET_BYTES;

use super::owner_messages::{PartitionOwnerOperation, PartitionOwnerRequest, PartitionOwnerResponse};
use super::owner_messages::{ScanOptions, ScanResult};
use super::visibility::RecordSummary;
use super::{LiveRedisKey, RedisKeyService, RedisKeyStatus, wire};
use crate::access::Role;
use crate::coordinator::RedisKeyPolicy;
use crate::service::RequestPermit;

/// The maximum number of records that one scan operation examines.
const RECORDS_EXAMINED_PER_SCAN_MAX: usize = 1_024;
/// The number of records read from the engine at a time, which bounds a scan's memory use.
const RECORDS_PER_SCAN_PAGE: usize = 128;
/// The maximum number of partitions whose keys are counted concurrently.
const CONCURRENT_PARTITION_SCANS_MAX: usize = 16;

impl RedisKeyService {
    /// Returns one page of Redis key names, starting after the cursor `after`. The `records` argument is
    /// roughly how many stored records to examine, like `COUNT` in Redis's `SCAN`.
    pub async fn scan_keys(
        &self,
        permit: &RequestPermit<'_>,
        after: Option<Key>,
        records: usize,
    ) -> Result<ScanResult, Failure> {
        self.scan_keys_at(permit, after, records, None).await
    }

    pub(super) async fn scan_keys_at(
        &self,
        permit: &RequestPermit<'_>,
        after: Option<Key>,
        records: usize,
        at_ms: Option<u64>,
    ) -> Result<ScanResult, Failure> {
        // Listing needs the export role, because the name of a key that stores a session is that session's
        // ID.
        permit.require_role(Role::Export)?;
        self.check_ready()?;
        let namespace = permit.namespace().into();
        let partition_count = self.coordinator.partition_count;
        let first_partition = after.map_or(0, |key| key.partition(partition_count).0);
        let mut scanned = ScanResult::default();
        for partition in (first_partition..Partition::global(partition_count).0).map(Partition) {
            let remaining = records.saturating_sub(scanned.examined_record_count as usize).max(1);
            scanned.merge_page(
                self.scan_partition(
                    &namespace,
                    partition,
                    after.filter(|_| partition.0 == first_partition),
                    remaining,
                    ScanOptions { include_names: true, at_ms },
                )
                .await?,
            );
            if scanned.next_cursor.is_some() {
                break;
            }
        }
        Ok(scanned)
    }

    /// Counts all keys in the permit's namespace exactly. This reads every record in the region once.
    pub async fn count_keys(&self, permit: &RequestPermit<'_>) -> Result<ScanResult, Failure> {
        self.count_keys_at(permit, None).await
    }

    pub(super) async fn count_keys_at(
        &self,
        permit: &RequestPermit<'_>,
        at_ms: Option<u64>,
    ) -> Result<ScanResult, Failure> {
        permit.require_role(Role::Read)?;
        self.check_ready()?;
        let namespace: &Arc<str> = &permit.namespace().into();
        let count_one = |partition| self.count_keys_in_partition(namespace, Partition(partition), at_ms);
        let partitions = stream::iter(0..Partition::global(self.coordinator.partition_count).0);
        let add = |mut sum: ScanResult, scanned| async move {
            sum.merge_page(scanned);
            Ok(sum)
        };
        partitions
            .map(count_one)
            .buffer_unordered(CONCURRENT_PARTITION_SCANS_MAX)
            .try_fold(ScanResult::default(), add)
            .await
    }

    pub(super) async fn count_keys_in_partition(
        &self,
        namespace: &Arc<str>,
        partition: Partition,
        at_ms: Option<u64>,
    ) -> Result<ScanResult, Failure> {
        let mut scanned = ScanResult::default();
        loop {
            scanned.merge_page(
                self.scan_partition(
                    namespace,
                    partition,
                    scanned.next_cursor,
                    RECORDS_EXAMINED_PER_SCAN_MAX,
                    ScanOptions { include_names: false, at_ms },
                )
                .await?,
            );
            if scanned.next_cursor.is_none() {
                return Ok(scanned);
            }
        }
    }

    async fn scan_partition(
        &self,
        namespace: &Arc<str>,
        partition: Partition,
        after: Option<Key>,
        records_max: usize,
        options: ScanOptions,
    ) -> Result<ScanResult, Failure> {
        let operation = PartitionOwnerOperation::Scan { partition, records_max, options };
        let request = PartitionOwnerRequest {
            namespace: namespace.clone(),
            record_keys: after.into_iter().collect(),
            operation,
        };
        let scan = |deadline| self.read_locally_or_at_owner(partition, &request, false, deadline);
        match self.coordinator.run_with_deadline(None, scan).await? {
            PartitionOwnerResponse::ScanPage(scanned) => Ok(scanned),
            _ => Err(wire::malformed_message_error()),
        }
    }

    pub(super) async fn scan_local_partition(
        &self,
        namespace: &str,
        partition: Partition,
        after: Option<Key>,
        records_max: usize,
        ScanOptions { include_names, at_ms }: ScanOptions,
    ) -> Result<ScanResult, Failure> {
        let coordinator = &self.coordinator;
        let policy = coordinator.load_namespace_policy_for_redis(namespace).await?;
        let mut scanned = ScanResult { next_cursor: after, ..ScanResult::default() };
        let mut remaining = records_max.clamp(1, RECORDS_EXAMINED_PER_SCAN_MAX);
        let mut name_bytes = 0;
        while remaining > 0 {
            let page_size = remaining.min(RECORDS_PER_SCAN_PAGE);
            let page = coordinator
                .engine
                .scan_without_cold_tombstones(partition, u64::MAX, scanned.next_cursor, page_size)
                .await?;
            let now_ms = at_ms.map_or_else(|| coordinator.engine.trusted_wall_ms(), Ok)?;
            for (key, record) in &page {
                scanned.examined_record_count += 1;
                scanned.next_cursor = Some(*key);
                name_bytes += self
                    .scan_record((namespace, &policy), (*key, record), now_ms, include_names, &mut scanned)
                    .await?;
                if name_bytes >= GRPC_MESSAGE_TARGET_BYTES {
                    return Ok(scanned);
                }
            }
            if page.len() < page_size {
                scanned.next_cursor = None;
                break;
            }
            remaining -= page_size;
            // A scan of in-memory records never awaits I/O, so yield to avoid starving other requests on this
            // thread.
            tokio::task::yield_now().await;
        }
        Ok(scanned)
    }

    /// Adds a record to the counts in `scanned`, and also to the names if `include_names` is set. Ignores whatever is no
    /// visible key of the namespace. Returns the length of the added name, in bytes.
    pub(super) async fn scan_record(
        &self,
        (namespace, policy): (&str, &RedisKeyPolicy),
        (record_key, record): (Key, &Bytes),
        now_ms: u64,
        include_names: bool,
        scanned: &mut ScanResult,
    ) -> Result<usize, Failure> {
        let record_view = SessionView::open(record, &self.coordinator.decode_limits)?;
        if record_view.namespace() != namespace
            || record_key.is_list_shard()
            || !matches!(
                self.coordinator.load_key_status(record_key, record, policy, now_ms).await?,
                RedisKeyStatus::Live { .. }
            )
        {
            return Ok(0);
        }
        let mut key = LiveRedisKey { record_view, principal: "" };
        let summary = RecordSummary::read(&mut key.record_view)?;
        if !self.is_visible((namespace, policy), &summary, now_ms).await? {
            return Ok(0);
        }
        let name = summary.name;
        scanned.key_counts_by_after_delete_rule
            [usize::from(key.record_view.redis_after_delete_rule_code() & 3)] += 1;
        scanned.keys_with_ttl_count += u64::from(key.expires_at_ms().is_some());
        scanned.keys_without_stored_name += u64::from(name.is_none());
        scanned.record_keys.extend((name.is_some() || !include_names).then_some(record_key));
        let name = name.filter(|_| include_names);
        scanned.key_names.extend(name.map(Bytes::copy_from_slice));
        Ok(name.map_or(0, <[u8]>::len))
    }
}
