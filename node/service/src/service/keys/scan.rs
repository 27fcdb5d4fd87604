//! Lists and counts the keys of a namespace, across all partitions of the region.

use std::sync::Arc;

use bytes::Bytes;
use futures::stream::{self, StreamExt, TryStreamExt};
use sojourn_base::status::Failure;
use sojourn_model::session::view::ContentEntry;
use sojourn_model::session::{Key, Partition, SessionView};
use sojourn_replication::MESSAGE_TARGET_BYTES;

use super::owner::{OwnerOperation, OwnerRequest, OwnerResponse};
use super::{KEY_NAME_ATTRIBUTE, KeyService, KeyStatus, LiveKey, wire};
use crate::access::Role;
use crate::service::Permit;

/// The maximum number of records that one scan operation examines.
const SCAN_RECORDS_MAX: usize = 1_024;
/// The number of records read from the engine at a time, which bounds a scan's memory use.
const RECORDS_PER_PAGE: usize = 128;
/// The maximum number of partitions whose keys are counted concurrently.
const CONCURRENT_PARTITIONS_MAX: usize = 16;

/// The names and counts of a namespace's live keys in a range of records.
#[derive(Clone, Debug, Default)]
pub struct ScanResult {
    /// The stored key names, if the scan requested them.
    pub names: Vec<Bytes>,
    /// The number of keys by the logout rule that applied when they were created, indexed by the rule's tag.
    /// Index 0 counts the keys that have no recorded rule.
    pub keys_by_tag: [u64; 4],
    /// The number of keys that have no stored name.
    pub unnamed_keys: u64,
    /// The number of keys that have a TTL.
    pub(crate) expiring_keys: u64,
    /// The number of records examined, including those of other namespaces.
    pub(super) records_examined: u64,
    /// The record key after which to resume the scan, or `None` if the scan is complete.
    pub cursor: Option<Key>,
}

impl ScanResult {
    pub fn key_count(&self) -> u64 {
        self.keys_by_tag.iter().sum()
    }

    pub(super) fn extend(&mut self, next: Self) {
        self.names.extend(next.names);
        self.keys_by_tag.iter_mut().zip(next.keys_by_tag).for_each(|(sum, keys)| *sum += keys);
        self.unnamed_keys += next.unnamed_keys;
        self.expiring_keys += next.expiring_keys;
        self.records_examined += next.records_examined;
        self.cursor = next.cursor;
    }
}

impl KeyService {
    /// Returns the names of the keys that follow the cursor `after`. Examines about `records` records, or
    /// fewer at the end of the scan.
    pub async fn scan(
        &self,
        permit: &Permit<'_>,
        after: Option<Key>,
        records: usize,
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
            let remaining = records.saturating_sub(scanned.records_examined as usize).max(1);
            scanned.extend(
                self.scan_partition(
                    &namespace,
                    partition,
                    after.filter(|_| partition.0 == first_partition),
                    remaining,
                    true,
                )
                .await?,
            );
            if scanned.cursor.is_some() {
                break;
            }
        }
        Ok(scanned)
    }

    /// Counts all keys in the permit's namespace exactly. This reads every record in the region once.
    pub async fn count_keys(&self, permit: &Permit<'_>) -> Result<ScanResult, Failure> {
        permit.require_role(Role::Read)?;
        self.check_ready()?;
        let namespace: &Arc<str> = &permit.namespace().into();
        let count_one = |partition| self.count_partition(namespace, Partition(partition));
        let partitions = stream::iter(0..Partition::global(self.coordinator.partition_count).0);
        let add = |mut sum: ScanResult, scanned| async move {
            sum.extend(scanned);
            Ok(sum)
        };
        partitions
            .map(count_one)
            .buffer_unordered(CONCURRENT_PARTITIONS_MAX)
            .try_fold(ScanResult::default(), add)
            .await
    }

    pub(super) async fn count_partition(
        &self,
        namespace: &Arc<str>,
        partition: Partition,
    ) -> Result<ScanResult, Failure> {
        let mut scanned = ScanResult::default();
        loop {
            scanned.extend(
                self.scan_partition(namespace, partition, scanned.cursor, SCAN_RECORDS_MAX, false).await?,
            );
            if scanned.cursor.is_none() {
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
        include_names: bool,
    ) -> Result<ScanResult, Failure> {
        let operation = OwnerOperation::Scan { partition, records_max, include_names };
        let request =
            OwnerRequest { namespace: namespace.clone(), keys: after.into_iter().collect(), operation };
        let scan = |deadline| self.read_locally_or_at_owner(partition, &request, false, deadline);
        match self.coordinator.run_with_deadline(None, scan).await? {
            OwnerResponse::ScanPage(scanned) => Ok(scanned),
            _ => Err(wire::malformed_message_error()),
        }
    }

    pub(super) async fn scan_local_partition(
        &self,
        namespace: &str,
        partition: Partition,
        after: Option<Key>,
        records_max: usize,
        include_names: bool,
    ) -> Result<ScanResult, Failure> {
        let coordinator = &self.coordinator;
        let policy = coordinator.key_policy(namespace).await?;
        let mut scanned = ScanResult { cursor: after, ..ScanResult::default() };
        let mut remaining = records_max.clamp(1, SCAN_RECORDS_MAX);
        let mut name_bytes = 0;
        while remaining > 0 {
            let page_size = remaining.min(RECORDS_PER_PAGE);
            let page = coordinator.engine.scan(partition, scanned.cursor, page_size).await?;
            let now_ms = coordinator.engine.trusted_wall_ms()?;
            for (key, record) in &page {
                scanned.records_examined += 1;
                scanned.cursor = Some(*key);
                let view = SessionView::open(record, &coordinator.decode_limits)?;
                if view.namespace() != namespace
                    || !matches!(
                        coordinator.load_key_status(*key, record, &policy, now_ms).await?,
                        KeyStatus::Live { .. }
                    )
                {
                    continue;
                }
                name_bytes += add_key(&mut scanned, LiveKey { view, principal: "" }, include_names)?;
                if name_bytes >= MESSAGE_TARGET_BYTES {
                    return Ok(scanned);
                }
            }
            if page.len() < page_size {
                scanned.cursor = None;
                break;
            }
            remaining -= page_size;
            // A scan of in-memory records never awaits I/O, so yield to avoid starving other requests on this
            // thread.
            tokio::task::yield_now().await;
        }
        Ok(scanned)
    }
}

/// Counts a key in `scanned` unless the key has no content, and adds its name if `include_names` is set.
/// Returns the length of the added name, in bytes.
fn add_key(scanned: &mut ScanResult, mut key: LiveKey<'_>, include_names: bool) -> Result<usize, Failure> {
    let mut name = None;
    let mut has_content = false;
    key.view.for_each_entry(&[""; 0], |entry| match entry {
        ContentEntry::Attribute(KEY_NAME_ATTRIBUTE, value) => name = Some(value.bytes),
        ContentEntry::Attribute(..) => has_content = true,
        ContentEntry::Set(_, members) => has_content |= !members.is_empty(),
        ContentEntry::Counter(..) => {}
    })?;
    if !has_content {
        return Ok(0);
    }
    scanned.keys_by_tag[usize::from(key.view.tag() & 3)] += 1;
    scanned.expiring_keys += u64::from(key.expires_at_ms().is_some());
    scanned.unnamed_keys += u64::from(name.is_none());
    let name = name.filter(|_| include_names);
    scanned.names.extend(name.map(Bytes::copy_from_slice));
    Ok(name.map_or(0, <[u8]>::len))
}
