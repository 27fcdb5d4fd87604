//! Lists and counts the keys of a namespace, across all partitions of the region.

use std::sync::Arc;

use bytes::Bytes;
use futures::stream::{self, StreamExt, TryStreamExt};
use sojourn_base::status::Failure;
use sojourn_model::session::view::Entry;
use sojourn_model::session::{Key, Partition, SessionView};
use sojourn_replication::MESSAGE_BYTES;

use super::owner::{Operation, Request, Response};
use super::{KEY, KeyStatus, Keys, LiveKey, wire};
use crate::access::Role;
use crate::service::Permit;

/// The maximum number of records that one scan operation examines.
const RECORDS_MAX: usize = 1_024;
/// The number of records read from the engine at a time, which bounds a scan's memory use.
const PAGE_RECORDS: usize = 128;
/// The number of partitions that are counted concurrently.
const PARTITIONS_AT_ONCE: usize = 16;

/// The names and counts of a namespace's live keys in a range of records.
#[derive(Clone, Debug, Default)]
pub struct Scanned {
    /// The stored key names, if the scan requested them.
    pub names: Vec<Bytes>,
    /// The number of keys for each generation tag. Keys without a generation are counted under tag 0.
    pub keys_by_tag: [u64; 4],
    /// The number of keys that have no stored name.
    pub unnamed: u64,
    /// The number of keys that have a TTL.
    pub(crate) expiring: u64,
    /// The number of records examined, including those of other namespaces.
    pub(super) examined: u64,
    /// The record key after which to resume the scan, or `None` if the scan is complete.
    pub last: Option<Key>,
}

impl Scanned {
    pub fn keys(&self) -> u64 {
        self.keys_by_tag.iter().sum()
    }

    pub(super) fn extend(&mut self, next: Self) {
        self.names.extend(next.names);
        self.keys_by_tag.iter_mut().zip(next.keys_by_tag).for_each(|(sum, keys)| *sum += keys);
        self.unnamed += next.unnamed;
        self.expiring += next.expiring;
        self.examined += next.examined;
        self.last = next.last;
    }
}

impl Keys {
    /// Returns the names of the keys that follow the cursor `after`. Examines about `records` records, or
    /// fewer at the end of the scan.
    pub async fn scan(
        &self,
        permit: &Permit<'_>,
        after: Option<Key>,
        records: usize,
    ) -> Result<Scanned, Failure> {
        // Listing needs the export role, because the name of a key that stores a session is that session's
        // ID.
        permit.require(Role::Export)?;
        self.check_ready()?;
        let namespace = permit.namespace().into();
        let count = self.coordinator.partition_count;
        let first = after.map_or(0, |key| key.partition(count).0);
        let mut scanned = Scanned::default();
        for partition in (first..Partition::global(count).0).map(Partition) {
            let left = records.saturating_sub(scanned.examined as usize).max(1);
            scanned.extend(
                self.scan_partition(
                    &namespace,
                    partition,
                    after.filter(|_| partition.0 == first),
                    left,
                    true,
                )
                .await?,
            );
            if scanned.last.is_some() {
                break;
            }
        }
        Ok(scanned)
    }

    /// Counts all keys in the permit's namespace exactly. This reads every record in the region once.
    pub async fn count(&self, permit: &Permit<'_>) -> Result<Scanned, Failure> {
        permit.require(Role::Read)?;
        self.check_ready()?;
        let namespace: &Arc<str> = &permit.namespace().into();
        let count_one = |partition| self.count_partition(namespace, Partition(partition));
        let partitions = stream::iter(0..Partition::global(self.coordinator.partition_count).0);
        let add = |mut sum: Scanned, scanned| async move {
            sum.extend(scanned);
            Ok(sum)
        };
        partitions.map(count_one).buffer_unordered(PARTITIONS_AT_ONCE).try_fold(Scanned::default(), add).await
    }

    pub(super) async fn count_partition(
        &self,
        namespace: &Arc<str>,
        partition: Partition,
    ) -> Result<Scanned, Failure> {
        let mut scanned = Scanned::default();
        loop {
            scanned
                .extend(self.scan_partition(namespace, partition, scanned.last, RECORDS_MAX, false).await?);
            if scanned.last.is_none() {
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
        wants_names: bool,
    ) -> Result<Scanned, Failure> {
        let operation = Operation::Scan { partition, records_max, wants_names };
        let request = Request { namespace: namespace.clone(), keys: after.into_iter().collect(), operation };
        let scan = |deadline| self.read_anywhere(partition, &request, false, deadline);
        match self.coordinator.in_time(None, scan).await? {
            Response::Scanned(scanned) => Ok(scanned),
            _ => Err(wire::malformed()),
        }
    }

    pub(super) async fn scan_here(
        &self,
        namespace: &str,
        partition: Partition,
        after: Option<Key>,
        records_max: usize,
        wants_names: bool,
    ) -> Result<Scanned, Failure> {
        let coordinator = &self.coordinator;
        let policy = coordinator.key_policy(namespace).await?;
        let mut scanned = Scanned { last: after, ..Scanned::default() };
        let mut left = records_max.clamp(1, RECORDS_MAX);
        let mut name_bytes = 0;
        while left > 0 {
            let wanted = left.min(PAGE_RECORDS);
            let page = coordinator.engine.scan(partition, scanned.last, wanted).await?;
            let now_ms = coordinator.engine.trusted_wall_ms()?;
            for (key, record) in &page {
                scanned.examined += 1;
                scanned.last = Some(*key);
                let view = SessionView::open(record, &coordinator.decode_limits)?;
                if view.namespace() != namespace
                    || !matches!(
                        coordinator.judge_key(*key, record, &policy, now_ms).await?,
                        KeyStatus::Live { .. }
                    )
                {
                    continue;
                }
                name_bytes += add_key(&mut scanned, LiveKey { view, principal: "" }, wants_names)?;
                if name_bytes >= MESSAGE_BYTES {
                    return Ok(scanned);
                }
            }
            if page.len() < wanted {
                scanned.last = None;
                break;
            }
            left -= wanted;
            // A scan of in-memory records never awaits I/O, so yield to avoid starving other requests on this
            // thread.
            tokio::task::yield_now().await;
        }
        Ok(scanned)
    }
}

/// Counts a key in `scanned` unless it is empty, and adds its name if requested. Returns the length of the
/// added name in bytes.
fn add_key(scanned: &mut Scanned, mut key: LiveKey<'_>, wants_names: bool) -> Result<usize, Failure> {
    let mut name = None;
    let mut has_content = false;
    key.view.entries(&[""; 0], |entry| match entry {
        Entry::Attribute(KEY, value) => name = Some(value.bytes),
        Entry::Attribute(..) => has_content = true,
        Entry::Set(_, members) => has_content |= !members.is_empty(),
        Entry::Counter(..) => {}
    })?;
    if !has_content {
        return Ok(0);
    }
    scanned.keys_by_tag[usize::from(key.view.tag() & 3)] += 1;
    scanned.expiring += u64::from(key.expires_at_ms().is_some());
    scanned.unnamed += u64::from(name.is_none());
    let name = name.filter(|_| wants_names);
    scanned.names.extend(name.map(Bytes::copy_from_slice));
    Ok(name.map_or(0, <[u8]>::len))
}
