//! Estimates key statistics for monitoring, at a cost that does not grow with the number of keys.

use std::collections::BTreeSet;

use futures::future::try_join_all;
use sojourn_base::status::Failure;
use sojourn_model::session::{Partition, SessionView};

use super::{RedisKeyService, ScanResult};
use crate::access::Role;
use crate::service::RequestPermit;

/// The sample size for estimating the number of keys. The estimate scans whole partitions until it has
/// examined at least this many records.
const RECORDS_SAMPLED_FOR_KEY_COUNT: u64 = 10_000;
/// The maximum number of partitions that a key count estimate scans concurrently.
const CONCURRENT_SAMPLED_PARTITIONS_MAX: u16 = 16;
/// The number of records per local partition that are sampled to discover namespaces.
const RECORDS_SAMPLED_PER_PARTITION: usize = 32;

/// The number of live keys that a namespace has in this region.
#[derive(Clone, Copy, Debug)]
pub struct KeyCount {
    /// The number of live keys.
    pub total_keys: u64,
    /// The number of keys that have a TTL.
    pub keys_with_ttl: u64,
}

impl RedisKeyService {
    /// Estimates the number of keys in the permit's namespace. The result is exact for up to
    /// `RECORDS_SAMPLED_FOR_KEY_COUNT` records in the region, and is otherwise extrapolated from a sample of
    /// whole partitions.
    pub async fn estimate_key_count(&self, permit: &RequestPermit<'_>) -> Result<KeyCount, Failure> {
        permit.require_role(Role::Read)?;
        self.check_ready()?;
        let namespace = permit.namespace().into();
        let partitions = Partition::global(self.coordinator.partition_count).0;
        let mut sum = ScanResult::default();
        let mut counted = 0;
        while counted < partitions && sum.examined_record_count < RECORDS_SAMPLED_FOR_KEY_COUNT {
            // Start with one partition and then double the sample, so that a large database is not scanned
            // far beyond the sample size.
            let end =
                partitions.min(counted.saturating_add(counted.clamp(1, CONCURRENT_SAMPLED_PARTITIONS_MAX)));
            let counts = (counted..end)
                .map(|partition| self.count_keys_in_partition(&namespace, Partition(partition), None));
            try_join_all(counts).await?.into_iter().for_each(|scanned| sum.merge_page(scanned));
            counted = end;
        }
        let extrapolate = |count: u64| count * u64::from(partitions) / u64::from(counted.max(1));
        Ok(KeyCount {
            total_keys: extrapolate(sum.key_count()),
            keys_with_ttl: extrapolate(sum.keys_with_ttl_count),
        })
    }

    /// Returns the namespaces in a sample of this node's records. May miss a namespace that has very few of
    /// the records.
    pub async fn namespaces_in_sampled_records(&self) -> Result<BTreeSet<String>, Failure> {
        let coordinator = &self.coordinator;
        let partitions = (0..Partition::global(coordinator.partition_count).0).map(Partition);
        let mut namespaces = BTreeSet::new();
        for partition in partitions.filter(|partition| coordinator.router.serves_partition(*partition)) {
            for (_, record) in coordinator.engine.scan(partition, None, RECORDS_SAMPLED_PER_PARTITION).await?
            {
                let view = SessionView::open(&record, &coordinator.decode_limits)?;
                if !namespaces.contains(view.namespace()) {
                    namespaces.insert(view.namespace().to_owned());
                }
            }
        }
        Ok(namespaces)
    }

    /// Returns the memory used by this node's cached records, in bytes.
    pub fn record_cache_used_bytes(&self) -> u64 {
        self.coordinator.engine.monitor().stats().cache_bytes
    }
}
